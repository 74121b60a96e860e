//go:build linux

package randomapps

// This file finds the canaries of TestErasedCustomers in files and on routes.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
)

const routeReaders = 8

// A preview may cut a canary short, so its end is optional.
var canaryPattern = regexp.MustCompile(`canary-(\d+)-([a-z-]*)`)

// sighting is a canary without its source. Its place begins with the role.
type sighting struct {
	customer customer
	place    string
}

// canaries has one file or route for each sighting.
type canaries map[sighting]string

func (found canaries) add(source string, content []byte) {
	for _, match := range canaryPattern.FindAllSubmatch(content, -1) {
		number, _ := strconv.Atoi(string(match[1])) // it has only digits
		found[sighting{customer(number), string(match[2])}] = source
	}
}

func (s *shop) canariesInFiles() canaries {
	found := canaries{}
	s.check(filepath.WalkDir(s.path("data"), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var content []byte
			content, err = os.ReadFile(path)
			found.add(strings.TrimPrefix(path, s.dir+"/"), content)
		}
		if errors.Is(err, fs.ErrNotExist) { // the node has just removed it
			return nil
		}
		return err
	}))
	return found
}

// shopRoutes returns the paths that list a language's content.
func shopRoutes(language string) (paths []string) {
	events := language + "-events"
	for _, group := range []string{events + "/single", events + "/batch"} {
		paths = append(paths, "/v1/groups/"+url.PathEscape(group)+"/workers")
		for _, tail := range []string{"jobs", "jobs/search", "finished"} {
			paths = append(paths, fmt.Sprintf("/v1/queues/%s/%s?group=%s", events, tail, url.QueryEscape(group)))
		}
	}
	topics := []string{events}
	for _, queue := range shopQueues {
		queue = language + "-" + queue
		topics = append(topics, queue)
		for tail := range strings.FieldsSeq("jobs jobs/search finished tasks tasks/history workflows limits balances schedules group/workers") {
			paths = append(paths, "/v1/queues/"+queue+"/"+tail)
		}
	}
	paths = append(paths, "/v1/queues/"+language+"-main/group/keys")
	for _, topic := range topics {
		paths = append(paths, "/v1/tail?max=1000&back=1000&topic="+topic, "/v1/dlq?max=1000&values=true&topic="+topic, "/v1/dlq/errors?topic="+topic)
	}
	return paths
}

// canariesOnRoutes reads the lists, and all about each job that the erased ones
// among these customers have caused.
func (s *shop) canariesOnRoutes(among []customer) canaries {
	paths := strings.Fields("/v1/overview /v1/history /v1/workers /v1/schedules /v1/jobs/search /v1/erasures")
	for _, language := range shopLanguages {
		paths = append(paths, shopRoutes(language)...)
	}
	for id, e := range s.knownJobs() {
		if c, role := parseLabel(e.Label); c.isErased() && slices.Contains(among, c) {
			for _, tail := range []string{"", "/history", "/steps", "/status?key=at", "/stream/page"} {
				paths = append(paths, "/v1/queues/"+e.Text+"/jobs/"+id+tail)
			}
			for _, o := range shopRoles[role].Script {
				if o.Do == "call" || o.Do == "try" {
					paths = append(paths, "/v1/queues/"+e.Text+"/jobs/"+id+"/children?set="+o.Role)
				}
			}
		}
	}
	var addresses []string
	for _, n := range s.nodes {
		addresses = append(addresses, n.admin+"/metrics")
	}
	leader := s.nodes[s.leader()]
	for _, path := range paths {
		addresses = append(addresses, leader.admin+path)
	}

	var readers errgroup.Group
	readers.SetLimit(routeReaders)
	web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: routeReaders}}
	defer web.CloseIdleConnections()
	contents := make([][]byte, len(addresses))
	for i, address := range addresses {
		readers.Go(func() (err error) {
			contents[i], err = readPages(web, "http://"+address)
			return err
		})
	}
	if err := readers.Wait(); err != nil {
		s.Error(err)
	}
	found := canaries{}
	for i, content := range contents {
		found.add(addresses[i], content)
	}
	return found
}

// readPages returns all pages of a route. Only a job may be unknown.
func readPages(web *http.Client, address string) (content []byte, _ error) {
	request, err := http.NewRequest(http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	for {
		response, err := web.Do(request)
		if err != nil {
			return content, err
		}
		body, err := io.ReadAll(response.Body)
		if err := errors.Join(err, response.Body.Close()); err != nil {
			return content, err
		}
		content = append(content, body...)
		if response.StatusCode != http.StatusOK && !strings.Contains(string(body), "UNKNOWN_JOB") {
			return content, fmt.Errorf("%s responds with %s: %s", address, response.Status, body)
		}

		var page struct{ Next string }
		query := request.URL.Query()
		if json.Unmarshal(body, &page) != nil || page.Next == "" || page.Next == query.Get("after") {
			return content, nil
		}
		query.Set("after", page.Next)
		request.URL.RawQuery = query.Encode()
	}
}

// checkCanariesExist makes sure that the search would find what is left.
func (s *shop) checkCanariesExist() {
	const stored = "key order-argument order-header order-name order-result order-log order-status order-chunk order-result-step " +
		"order-signal part-result receipt-result letter-result reminder-argument survey-argument failure-error failure-hook-result " +
		"line-chunk check-error charge-error signup-argument shipped-argument poison-single-error schedule-argument schedule-name"
	inFiles, onRoutes := s.canariesInFiles(), s.canariesOnRoutes(s.customers[:9])
	for _, language := range shopLanguages {
		has := func(found canaries, place string) bool {
			return slices.ContainsFunc(s.customers, func(c customer) bool {
				return c.language() == language && c.isErased() && found[sighting{c, place}] != ""
			})
		}
		for place := range strings.FieldsSeq(stored) {
			if !has(inFiles, place) || !has(onRoutes, place) {
				s.Errorf("before the erasure, %s of %s is in a file: %t, and on a route: %t", place, language, has(inFiles, place), has(onRoutes, place))
			}
		}
		if !has(onRoutes, "slow-progress") { // no file has a running job's progress
			s.Errorf("before the erasure, no route has the progress of %s", language)
		}
	}
}

// checkNothingIsLeft reports each place that still has an erased customer.
func (s *shop) checkNothingIsLeft(when string, found canaries) {
	left, customers := map[string][]sighting{}, map[customer]bool{}
	for seen := range found {
		if seen.customer.isErased() {
			left[seen.place], customers[seen.customer] = append(left[seen.place], seen), true
		}
	}
	if len(left) == 0 {
		return
	}
	var lines strings.Builder
	for _, place := range slices.Sorted(maps.Keys(left)) {
		counts, example := map[string]int{}, left[place][0]
		for _, seen := range left[place] {
			counts[seen.customer.language()]++
		}
		fmt.Fprintf(&lines, "\n%s: %v, such as that of customer %d in %s", place, counts, example.customer, found[example])
	}
	s.Errorf("%s, %d erased customers have left data:%s", when, len(customers), &lines)
}

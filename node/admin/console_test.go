//go:build linux || darwin

package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/querier"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/sqsid"
)

// Goal: the topics come in the order of their trouble, the larger one first. A
// dead-letter queue does not stand still, and a rare failure is no trouble.
func TestAttention(t *testing.T) {
	c := &snapshot{}
	for second := range uint64(20) {
		s := &inspect.Stats{Broker: inspect.BrokerInfo{Serving: true}}
		for name, g := range map[string]inspect.GroupStats{
			"a-idle":      {},
			"b-sound":     {Delivered: 100 * second, Failures: second},
			"c-letters":   {Lag: 7},
			"d-paused":    {Lag: 900, Held: inspect.HoldPaused},
			"e-probation": {Workers: 2, OnProbation: 1},
			"f-still":     {Lag: 5},
			"g-still":     {Lag: 50},
			"h-failing":   {Delivered: second, Failures: second},
			"i-retrying":  {Lag: 30, Backlog: api.Backlog{Delayed: 30, Retrying: 30}},
		} {
			g.Name, g.Topic, g.Shared = wire.DefaultGroupName(name), name, true
			s.Groups = append(s.Groups, g)
			s.Topics = append(s.Topics, inspect.TopicStats{Name: name, Queue: true, DeadLetterTopic: map[string]string{"a-idle": "c-letters"}[name]})
		}
		c = c.next(s, time.Unix(int64(second), 0))
	}
	for i := range c.topics[1:] {
		if a, b := &c.topics[i], &c.topics[i+1]; attention(a) >= attention(b) {
			t.Errorf("%s comes before %s", a.Topic, b.Topic)
		}
	}
	if got := c.topic("h-failing").FailedPerSecond; got < 0.9 || got > 1.1 || c.topic("a-idle").LettersThere != 7 {
		t.Errorf("%+v", c.topics)
	}
}

// Goal: pages of the newest dead letters have each one once, also if one answer
// holds only a few of them.
func TestNewestDeadLetters(t *testing.T) {
	const total = 60
	b := newBroker(t, Options{}, "")
	b.publish("t", total)
	p, err := b.client.Producer(t.Context(), "t", client.ProducerOptions{})
	for i := 0; i < 8 && err == nil; i++ {
		_, err = p.Publish(t.Context(), client.Message{Key: []byte("k"), Value: make([]byte, 400<<10)})
	}
	if err != nil {
		t.Fatal(err)
	}
	b.consume("t", "g", total+8, func(*client.Delivery) error { return client.Reject(fmt.Errorf("no")) })
	for counted := (api.DeadLetterErrors{}); counted.Scanned < total+8; {
		b.get("/v1/dlq/errors?topic=t", &counted)
	}

	for _, cut := range []string{"&cut=0", ""} {
		found, below := 0, map[uint16]api.Uint64{}
		for page := (api.DeadLetterSearch{}); !page.Done; {
			b.get("/v1/dlq/search?topic=t&newest=true&max=7&from="+commas(page.Next)+cut, &page)
			for _, d := range page.Items {
				if last, ok := below[d.Partition]; ok && d.Sequence != last-1 {
					t.Fatalf("%d/%d follows %d", d.Partition, d.Sequence, last)
				}
				below[d.Partition] = d.Sequence
				found++
			}
		}
		if found != total+8 {
			t.Errorf("%d were found", found)
		}
	}
}

// Goal: a job is found by its id, its name and its MessageId, and the schedules
// of all queues come page by page.
func TestAcrossQueues(t *testing.T) {
	b := newBroker(t, Options{}, "")
	call := func(method, path, body string, answer any) {
		t.Helper()
		req, _ := http.NewRequest(method, b.server.URL+path, strings.NewReader(body))
		if status := b.do(req, answer); status != http.StatusOK {
			t.Fatal(path, status)
		}
	}
	var last client.Result
	for _, queue := range []string{"a", "b"} {
		call("PUT", "/v1/topics/"+queue, `{"queue": true}`, &api.Declared{})
		for _, name := range []string{"x", "y", "z"} {
			call("PUT", "/v1/queues/"+queue+"/schedules/"+name, `{"cron": "@yearly"}`, &api.ScheduleSet{})
		}
		p, err := b.client.Producer(t.Context(), queue, client.ProducerOptions{})
		if err == nil {
			last, err = p.Publish(t.Context(), client.Message{Name: "of-" + queue, Headers: client.Headers{{Name: sqsid.HeaderSeed, Value: queue}}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for sums := (api.Overview{}); sums.Ready < 2; time.Sleep(10 * time.Millisecond) {
		b.get("/v1/overview", &sums)
	}

	for _, text := range []string{last.JobID(), "of-b", strings.ToUpper(sqsid.New("b", 0, 1))} {
		var all []api.FoundJob
		for after, more := "", true; more; more = after != "" {
			var page api.FoundJobs
			b.get("/v1/jobs?find="+text+"&after="+url.QueryEscape(after), &page)
			all, after = append(all, page.Items...), page.Next
		}
		if !slices.Equal(all, []api.FoundJob{{Topic: "b", Job: last.JobID()}}) {
			t.Errorf("%s: %+v", text, all)
		}
	}
	for _, most := range []string{"2", "3", "9"} {
		names := ""
		for after, more := "", true; more; more = after != "" {
			var page api.AllSchedules
			b.get("/v1/schedules?max="+most+"&after="+url.QueryEscape(after), &page)
			for _, s := range page.Items {
				names += s.Topic + s.Name
			}
			after = page.Next
		}
		if names != "axayazbxbybz" {
			t.Errorf("pages of %s: %s", most, names)
		}
	}

	// A selection spares a job that is in another state.
	for i, state := range []string{"running", "ready"} {
		var answer api.JobsChanged
		if call("POST", "/v1/queues/b/jobs/cancel/selected?state="+state+"&jobs="+last.JobID(), "", &answer); answer.Changed != uint64(i) {
			t.Errorf("%s: %+v", state, answer)
		}
	}
	for _, bad := range []string{
		"GET /v1/jobs", "GET /v1/jobs?find=x&after=a%0Ab", "GET /v1/overview?kind=x", "GET /v1/workers?max=0",
		"POST /v1/queues/b/jobs/cancel/selected?state=ready", "POST /v1/queues/b/jobs/retry/selected?jobs=x",
	} {
		if method, path, _ := strings.Cut(bad, " "); b.call(method, path, "", &api.Error{}) != http.StatusBadRequest {
			t.Errorf("%s is not refused", bad)
		}
	}
}

// Goal: the oldest job of a queue is not the one that has overtaken it.
func TestOldestOvertaken(t *testing.T) {
	b := newBroker(t, Options{}, "")
	_, err := b.client.DeclareQueue(t.Context(), "q", client.QueueOptions{})
	if err != nil {
		t.Fatal(err)
	}
	p, err := b.client.Producer(t.Context(), "q", client.ProducerOptions{})
	for _, priority := range []wire.Priority{wire.PriorityLow, wire.PriorityHigh} {
		time.Sleep(5 * time.Millisecond) // so that their times differ
		if err == nil {
			_, err = p.Publish(t.Context(), client.Message{Priority: priority})
		}
	}
	if err == nil {
		_, err = b.client.Receive(t.Context(), "q", client.ReceiveOptions{Lease: time.Hour})
	}
	if err != nil {
		t.Fatal(err)
	}
	a, err := querier.Ask(t.Context(), b.driver, inspect.CollectStats{})
	if err != nil {
		t.Fatal(err)
	}
	if g := a.Groups[0]; g.InFlight != 1 || g.OldestMillis < g.OldestReadyMillis {
		t.Errorf("%+v", g)
	}
}

// largeNode is a leader that needs a second to count its partitions.
type largeNode struct{}

func (largeNode) Query(context.Context, query.Query) (query.Reply, error) {
	time.Sleep(time.Second)
	s := &inspect.Stats{Broker: inspect.BrokerInfo{Serving: true}, Topics: []inspect.TopicStats{{Name: "t"}}}
	s.Journal.Partitions = snapshotPartitions
	return query.Reply{Answer: s}, nil
}

// Goal: on a large broker only the first request waits for the count, and the
// numbers are renewed all the same. The time is virtual.
func TestLargeSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHandler(largeNode{}, Options{})
		for i := range 30 {
			began := time.Now()
			c, _ := h.snapshotFor(t.Context(), "")
			if i > 0 && time.Since(began) > 0 || time.Since(c.at) > c.maxAge+2*time.Second {
				t.Errorf("request %d took %v, and its numbers are %v old", i, time.Since(began), time.Since(c.at))
			}
			time.Sleep(700 * time.Millisecond)
		}
		time.Sleep(time.Second) // for the last count
	})
}

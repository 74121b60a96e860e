//go:build linux || darwin

package gateway_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

func TestMain(m *testing.M) {
	testtime.Overlap()
	goleak.VerifyTestMain(m)
}

// object is a JSON object.
type object = map[string]any

// caller sends requests to one HTTP port.
type caller struct {
	t     testing.TB
	url   string
	token string
	http  *http.Client

	tokenHeader string // if set, has the token in place of Authorization
}

func newCaller(t testing.TB, url string) caller {
	c := caller{t: t, url: url, http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}}
	t.Cleanup(c.http.CloseIdleConnections)
	return c
}

// start starts a broker in memory, for a test that runs beside others.
func start(t *testing.T, config ...string) caller {
	t.Parallel()
	return newCaller(t, brokertest.StartHTTP(t, config...).URL())
}

func (c caller) as(token string) caller {
	c.token = token
	return c
}

// answer is an answer that was read to its end.
type answer struct {
	t      testing.TB
	status int
	header http.Header
	body   string
}

// try sends a request. headers are names and values by turns.
func (c caller) try(ctx context.Context, method, path, body string, headers ...string) (answer, error) {
	r, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return answer{}, err
	}
	if c.tokenHeader != "" {
		r.Header.Set(c.tokenHeader, c.token)
	} else if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	r.Host = r.Header.Get("Host")
	resp, err := c.http.Do(r)
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close()
	a := answer{t: c.t, status: resp.StatusCode, header: resp.Header}
	if resp.Header.Get("Content-Type") == "text/event-stream" {
		return a, nil
	}
	data, err := io.ReadAll(resp.Body)
	a.body = string(data)
	return a, err
}

func (c caller) do(method, path, body string, headers ...string) answer {
	c.t.Helper()
	a, err := c.try(c.t.Context(), method, path, body, headers...)
	if err != nil {
		c.t.Fatalf("%s %.100s: %v", method, path, err)
	}
	return a
}

// post sends a request below /v1/topics/ that must succeed.
func (c caller) post(path, body string, headers ...string) answer {
	c.t.Helper()
	return c.do("POST", "/v1/topics/"+path, body, headers...).ok()
}

func (c caller) makeQueue(name string) {
	c.t.Helper()
	c.do("PUT", "/v1/topics/"+name, `{"queue": true}`).ok()
}

// sqsHeaders returns what an SDK sends.
func (c caller) sqsHeaders(action string) []string {
	return []string{
		"X-Amz-Target", "AmazonSQS." + action, "Content-Type", "application/x-amz-json-1.0",
		"Authorization", "AWS4-HMAC-SHA256 Credential=" + c.token + "/20260101/eu-west-1/sqs/aws4_request, SignedHeaders=host, Signature=00",
	}
}

// sqs calls an action. A queue that is not "" is added to the input.
func (c caller) sqs(action, queue string, in object, headers ...string) answer {
	c.t.Helper()
	return c.do("POST", "/", sqsBody(queue, in), append(c.sqsHeaders(action), headers...)...)
}

func sqsBody(queue string, in object) string {
	all := object{}
	for name, value := range in {
		all[name] = value
	}
	if queue != "" {
		all["QueueUrl"] = "http://elsewhere.invalid/123/" + queue
	}
	return toJSON(all)
}

func (c caller) createQueue(name string, attributes object) {
	c.t.Helper()
	c.sqs("CreateQueue", "", object{"QueueName": name, "Attributes": attributes}).ok()
}

func arn(queue string) string { return "arn:aws:sqs:eu-west-1:000000000000:" + queue }

func toJSON(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(b)
}

func (a answer) ok() answer {
	a.t.Helper()
	if a.status/100 != 2 {
		a.t.Fatalf("status %d: %.500s", a.status, a.body)
	}
	return a
}

// get returns the part of the body at a path such as items.0.value. A last #
// stands for the length. What is missing is "".
func (a answer) get(path string) string {
	a.t.Helper()
	var v any
	dec := json.NewDecoder(strings.NewReader(a.body))
	dec.UseNumber()
	if err := dec.Decode(&v); err != nil {
		a.t.Fatalf("status %d: %v in %.500s", a.status, err, a.body)
	}
	for name := range strings.SplitSeq(path, ".") {
		list, _ := v.([]any)
		fields, _ := v.(object)
		if name == "#" {
			return strconv.Itoa(len(list) + len(fields))
		}
		if v = fields[name]; list != nil {
			if i, _ := strconv.Atoi(name); i < len(list) {
				v = list[i]
			}
		}
	}
	if v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

// has checks parts of the body: paths and values by turns.
func (a answer) has(pairs ...string) answer {
	a.t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if got := a.get(pairs[i]); got != pairs[i+1] {
			a.t.Errorf("%s is %.200q, not %.200q, in %.1000s", pairs[i], got, pairs[i+1], a.body)
		}
	}
	return a
}

// refused checks an error of our own API.
func (a answer) refused(status int, name, words string) {
	a.t.Helper()
	if a.status != status || a.get("name") != name || !strings.Contains(a.get("message"), words) {
		a.t.Errorf("want %d %s %q, got %d %.500s", status, name, words, a.status, a.body)
	}
}

// fault checks an error of SQS.
func (a answer) fault(code, words string) {
	a.t.Helper()
	got, _, _ := strings.Cut(a.header.Get("x-amzn-query-error"), ";")
	if a.status < 400 || strings.TrimPrefix(got, "AWS.SimpleQueueService.") != code || !strings.Contains(a.get("message"), words) ||
		!strings.HasPrefix(a.get("__type"), "com.amazonaws.sqs#") {
		a.t.Errorf("want %s %q, got %d %s %.500s", code, words, a.status, got, a.body)
	}
}

// eventually waits for something that takes the broker a moment.
func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for until := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("never: %s", what)
		}
	}
}

// awaitReceives waits until so many receives wait at a queue.
func (c caller) awaitReceives(queue string, n int) {
	c.t.Helper()
	eventually(c.t, "receives wait", func() bool { return c.do("GET", "/v1/topics/"+queue, "").get("receives") == strconv.Itoa(n) })
}

func writeFile(t testing.TB, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// user returns an entry of users_file whose token is its name. It has the
// rights on "*": whoever operates ">" may do more than that.
func user(name string, rights ...string) object {
	u := object{"name": name, "digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte(name)))}}
	for _, right := range rights {
		u[right] = []string{"*"}
	}
	return u
}

var allRights = []string{"publish", "consume", "create", "delete", "operate"}

func usersFile(t testing.TB, users ...object) string {
	return writeFile(t, toJSON(object{"users": users}))
}

// node is a broker on a real disk, with options that package broker lacks.
type node struct {
	*server.Server
	caller
	log  testkit.Buffer
	stop func() // drains it, and waits
}

func startNode(t testing.TB, o server.Options, values map[string]string) *node {
	t.Helper()
	all := map[string]string{
		"data_dir": t.TempDir(), "storage_reserve": "0%", "disk_timeout_ms": "60000", // other tests use the disk too
		"listen_client": "127.0.0.1:0", "listen_admin": "127.0.0.1:0", "listen_http": "127.0.0.1:0",
	}
	for name, value := range values {
		all[name] = value
	}
	c, err := config.FromValues(all)
	if err != nil {
		t.Fatal(err)
	}
	n := &node{}
	o.Log = slog.New(slog.NewTextHandler(&n.log, nil))
	o.HTTPHold = cmp.Or(o.HTTPHold, time.Minute)
	o.Limits.Segments, o.Limits.Clients, o.Limits.Strangers = 64, 100, 16
	if n.Server, err = server.Open(c, o); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = n.Run(context.Background()) // a test may end it at once
		n.Close()
	}()
	n.stop = sync.OnceFunc(func() {
		n.Stop()
		<-ended
	})
	t.Cleanup(func() {
		n.Stop()
		n.stop()
		if t.Failed() {
			t.Log(n.log.String())
		}
	})
	n.caller = newCaller(t, "http://"+n.HTTPAddr())
	return n
}

//go:build linux || darwin

package gateway_test

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testbroker"
	"github.com/mortarmq/mortarmq/node/access/signing"
	"github.com/mortarmq/mortarmq/node/access/streamurl"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/querier"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/wire/api"
)

// writer holds a job of the queue q.
type writer struct {
	caller
	id, path, receipt string // path is that of its stream
	written           int
}

func (c caller) newWriter() *writer {
	c.makeQueue("q")
	w := &writer{caller: c, id: c.post("q/messages", "x").get("job")}
	w.path = "/v1/topics/q/jobs/" + w.id + "/stream"
	w.receive()
	return w
}

func (w *writer) receive() {
	w.receipt, w.written = w.post("q/receive?wait=60s&lease=1h", "", "Mortarmq-Workflows", "5").get("items.0.receipt"), 0
}

func (w *writer) write(values ...any) {
	w.t.Helper()
	var chunks []object
	for _, value := range values {
		chunks = append(chunks, object{"value": value})
	}
	w.post("q/write", toJSON(object{"items": []object{{"receipt": w.receipt, "first": w.written, "chunks": chunks}}})).has("failed", "0")
	w.written += len(values)
}

func (w *writer) settle(verb, more string) {
	w.post("q/"+verb, fmt.Sprintf(`{"receipts": [%q]%s}`, w.receipt, more)).has("failed", "0")
}

// sign returns the path of an address that a token has asked for.
func (w *writer) sign(token, spec string) string {
	w.t.Helper()
	return w.as(token).do("POST", w.path+"/url", spec).ok().get("path")
}

// follower reads a job's stream as an EventSource does.
type follower struct {
	t      testing.TB
	lines  *bufio.Scanner
	lastID string
	close  func()
}

func (c caller) follow(path, lastID string) *follower {
	c.t.Helper()
	r, _ := http.NewRequestWithContext(c.t.Context(), "GET", c.url+path, nil)
	r.Header.Set("Last-Event-ID", lastID)
	r.Header.Set("Authorization", "Bearer "+c.token)
	resp, err := c.http.Do(r)
	if err != nil || resp.StatusCode != http.StatusOK {
		c.t.Fatal(resp, err)
	}
	f := &follower{t: c.t, lines: bufio.NewScanner(resp.Body), close: func() { resp.Body.Close() }}
	f.lines.Buffer(nil, 1<<20)
	c.t.Cleanup(f.close)
	return f
}

// next returns the next event in short, or "closed".
func (f *follower) next() string {
	name := ""
	for f.lines.Scan() {
		switch field, value, _ := strings.Cut(f.lines.Text(), ": "); field {
		case "id":
			f.lastID = value
		case "event":
			name = value
		case "data":
			var e struct {
				api.StreamEvent
				Name   string // of a failure
				Budget api.BudgetWait
			}
			if err := json.Unmarshal([]byte(value), &e); err != nil {
				f.t.Fatal(err)
			}
			return strings.TrimSpace(name + " " + e.Key + string(e.Value) + e.State + e.Name + e.Budget.Scope)
		}
	}
	return "closed"
}

func (f *follower) want(events ...string) *follower {
	f.t.Helper()
	for _, want := range events {
		if got := f.next(); got != want {
			f.t.Fatalf("got %.200s, want %.200s", got, want)
		}
	}
	return f
}

// Goal: a reader gets each event once, also after Last-Event-ID. After the end
// it gets 204, until the job is retried. A chunk cannot forge an event.
func TestStream(t *testing.T) {
	c := start(t)
	w := c.newWriter()
	live, leaving := c.follow(w.path, ""), c.follow(w.path, "")
	leaving.close() // it has shared its read
	w.write("a\n\nevent: end\r", nil)
	afterFirst := live.want(`chunk "a\n\nevent: end\r"`).lastID
	w.settle("nack", `, "reject": true`)
	live.want("chunk null", "end dead", "closed")
	c.follow(w.path+"?after="+live.lastID, afterFirst).want("chunk null", "end dead", "closed")
	c.do("GET", w.path+"/page?after="+afterFirst, "").has("events.#", "2", "ended", "true")
	if a := c.do("GET", w.path+"?after="+live.lastID, ""); a.status != http.StatusNoContent {
		t.Errorf("after the end: %d", a.status)
	}

	c.post("q/jobs/"+w.id+"/retry", "")
	resumed := c.follow(w.path, live.lastID)
	w.receive()
	w.write("b")
	w.settle("ack", "")
	resumed.want("reset", `chunk "b"`, "end done", "closed")
	c.follow(w.path, "").want(`chunk "b"`, "end done", "closed")

	c.do("GET", w.path+"?after=x", "").refused(400, "MALFORMED_PAYLOAD", "cursor")
	c.makeQueue("other")
	c.do("GET", strings.Replace(w.path, "/q/", "/other/", 1), "").refused(404, "UNKNOWN_JOB", "")
	c.do("POST", "/v1/topics/q/write", "{}").refused(400, "MALFORMED_PAYLOAD", "items")
}

// Goal: readers have a limit of their own, and leave http_max_connections to
// other requests. The streams of topics have another.
func TestStreamLimits(t *testing.T) {
	c := start(t, "http_max_connections=4", "http_max_stream_readers=6", "http_max_event_streams=1")
	w := c.newWriter()
	var readers []*follower
	for range 6 {
		readers = append(readers, c.follow(w.path, ""))
	}
	c.do("GET", w.path, "").refused(503, "BACKPRESSURE", "http_max_stream_readers")
	c.events("q/events", "")
	c.do("GET", "/v1/topics/q/events", "").refused(503, "BACKPRESSURE", "http_max_event_streams")
	w.write(1)
	for _, r := range readers {
		r.want("chunk 1")
	}
	readers[0].close()
	eventually(t, "room for a reader", func() bool { return c.do("GET", w.path, "").status == http.StatusOK })
}

// Goal: events forbid a proxy to compress them, which would hold them back.
func TestEventsAreNotTransformed(t *testing.T) {
	w := start(t).newWriter()
	for _, path := range []string{w.path, w.sign("", "{}"), "/v1/topics/q/events"} {
		if got := w.do("GET", path, "").header.Get("Cache-Control"); got != "no-store, no-transform" {
			t.Errorf("%s has the Cache-Control %q", path, got)
		}
	}
}

// Goal: the metrics and the log report a node that is full of readers, and a
// user whose chunks are dropped while most memory of workflows is free.
func TestStreamLimitsAreWatched(t *testing.T) {
	t.Parallel()
	all := user("all", allRights...)
	all["monitor"] = true
	n := startNode(t, server.Options{}, map[string]string{
		"users_file": usersFile(t, all), "workflows_max_bytes": "1MiB", "http_max_stream_readers": "1",
	})
	n.caller = n.as("all")
	w := n.newWriter()
	w.follow(w.path, "")
	for strings.Contains(n.metrics(), "mortarmq_stream_chunks_dropped_total 0\n") {
		w.post("q/batch", strings.Repeat(`{"value": "x"}`+"\n", 100))
		jobs := w.post("q/receive?max=100&lease=1h", "").has("items.#", "100")
		var items []object
		for i := range 100 {
			items = append(items, object{"receipt": jobs.get(fmt.Sprint("items.", i, ".receipt")), "chunks": []object{{"value": 1}}})
		}
		w.post("q/write", toJSON(object{"items": items})).has("failed", "0")
	}
	for _, want := range []string{"chunks of a stream in q are dropped", "of the limit streams_bytes", "100% of the limit http_max_stream_readers"} {
		eventually(t, want, func() bool {
			w.write(1) // the log is written in a turn
			return strings.Contains(n.log.String(), want)
		})
	}
	if want := `mortarmq_limit_used{limit="http_max_stream_readers"} 1`; !strings.Contains(n.metrics(), want) {
		t.Errorf("the metrics lack %s", want)
	}
}

// Goal: a reader that reads nothing holds up neither the writer nor another
// reader, and later gets all that it has missed.
func TestStalledReader(t *testing.T) {
	w := startSmall(t).newWriter()
	stalled, live := w.follow(w.path, ""), w.follow(w.path, "")
	var events []string
	for i := range 8 { // more than the sockets hold
		value := fmt.Sprint(i, strings.Repeat("x", 60_000))
		w.write(value, value, value, value)
		written := slices.Repeat([]string{`chunk "` + value + `"`}, 4)
		live.want(written...)
		events = append(events, written...)
	}
	stalled.want(events...)
}

// Goal: a signed address opens one stream to any page, with only the keys that
// it names and for 16 readers. It opens nothing else, and is never logged.
func TestSignedAddress(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, map[string]string{"users_file": usersFile(t, user("root", allRights...))})
	w, other := n.as("root").newWriter(), n.as("root").newWriter()
	address := w.sign("root", `{"status": ["shown"]}`)
	var readers []*follower
	for range 16 {
		readers = append(readers, n.follow(address, ""))
	}
	n.do("GET", address, "").refused(429, "BACKPRESSURE", "16 readers")
	other.write("other")
	for _, key := range []string{"hidden", "shown"} {
		w.post("q/step", toJSON(object{"receipt": w.receipt, "action": "status", "name": key, "value": 1}))
	}
	w.write("a")
	w.settle("ack", "")
	for _, r := range readers {
		r.want("status shown1", `chunk "a"`, "end done", "closed")
	}
	w.follow(w.path, "").want("status hidden1")

	page := []string{"Origin", "https://app.example", "Sec-Fetch-Site", "cross-site"}
	for _, method := range []string{"GET", "OPTIONS"} {
		if a := n.do(method, address, "", page...).ok(); a.header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("%s: %v", method, a.header)
		}
	}
	w.do("GET", w.path, "", page...).refused(403, "NOT_PERMITTED", "origin")
	n.do("POST", address, "{}", w.sqsHeaders("ListQueues")...).refused(405, "MALFORMED_PAYLOAD", "GET")
	n.do("GET", address+"?job="+other.id, "").refused(400, "MALFORMED_PAYLOAD", "unknown parameter")
	for _, path := range []string{address[:len(address)-1], address + "/page", "/v1/streams/../topics/q", "/x/../v1/streams/"} {
		n.do("POST", path, "{}", w.sqsHeaders("ListQueues")...).refused(403, "NOT_PERMITTED", "not valid")
	}
	sealed := strings.TrimPrefix(address, "/v1/streams/")
	n.as(sealed).do("GET", w.path, "").refused(401, "AUTH_FAILED", "")
	if log := n.log.String(); strings.Contains(log, sealed[:40]) || !strings.Contains(log, "a signed address was refused") {
		t.Error("the log has the address, or lacks the refusal")
	}

	named := w.do("POST", w.path+"/url", `{"expires": "7d", "base_url": "https://app.example/mq/"}`)
	named.has("url", "https://app.example/mq"+named.get("path"))
	for field, value := range map[string]any{"expires": "169h", "base_url": "app.example", "status": slices.Repeat([]string{strings.Repeat("k", 255)}, 20)} {
		w.do("POST", w.path+"/url", toJSON(object{field: value})).refused(400, "MALFORMED_PAYLOAD", field)
	}
}

// Goal: an address ends with its time, its issuer, its issuer's right and its
// key. Each closes the readers of a quiet stream, and spares other addresses.
func TestSignedAddressEnds(t *testing.T) {
	t.Parallel()
	root, publisher := user("root", allRights...), user("publisher", "publish")
	root["operate"] = ">"
	file, hangUp := usersFile(t, root, publisher, user("removed", "read"), user("demoted", "read")), make(chan os.Signal)
	n := startNode(t, server.Options{Reload: hangUp}, map[string]string{"users_file": file})
	w := n.as("root").newWriter()
	w.do("PATCH", "/v1/topics/q", `{"settings": {"shared_results": true}}`).ok()
	addresses, readers := map[string]string{}, map[string]*follower{}
	for _, name := range []string{"root", "publisher", "removed", "demoted"} {
		addresses[name] = w.sign(name, "")
		readers[name] = n.follow(addresses[name], "")
	}
	wantEnded := func(names ...string) {
		t.Helper()
		for _, name := range names {
			readers[name].want("failure NOT_PERMITTED", "closed")
			n.do("GET", addresses[name], "").refused(403, "NOT_PERMITTED", "ask the application")
			delete(readers, name)
		}
		w.write(1)
		for _, r := range readers {
			r.want("chunk 1")
		}
	}

	addresses["brief"] = w.sign("root", `{"expires": "3s"}`)
	readers["brief"] = n.follow(addresses["brief"], "")
	if err := os.WriteFile(file, []byte(toJSON(object{"users": []object{root, publisher, user("demoted", "create")}})), 0o600); err != nil {
		t.Fatal(err)
	}
	hangUp <- syscall.SIGHUP
	wantEnded("brief", "removed", "demoted")
	w.do("PATCH", "/v1/topics/q", `{"settings": {"private_results": true}}`).ok()
	wantEnded("publisher")
	w.as("publisher").do("POST", w.path+"/url", "").refused(403, "NOT_PERMITTED", "private_results")
	newCaller(t, "http://"+n.AdminAddr()).as("root").do("POST", "/v1/signing-key/rotate", "").has("number", "2")
	wantEnded("root")
	n.follow(w.sign("root", ""), "").want("chunk 1")
}

// Goal: the key outlasts a restart. Without users an address ends with its
// token, and the port's token for it only reads streams.
func TestSignedAddressWithTokens(t *testing.T) {
	t.Parallel()
	kept, removed := sha256.Sum256([]byte("kept")), sha256.Sum256([]byte("removed"))
	config := map[string]string{"data_dir": t.TempDir(), "token_digest_file": writeFile(t, fmt.Sprintf("%x\n%x\n", kept, removed))}
	n := startNode(t, server.Options{}, config)
	w := n.as("kept").newWriter()
	w.write(1)
	ofRemoved := w.sign("removed", "")
	issuer := testbroker.Dial(t, n.ClientAddr(), "kept")
	url, err := issuer.StreamURL(t.Context(), "q", w.id, client.StreamURLOptions{})
	ofKept, ok := strings.CutPrefix(url, n.url)
	if err != nil || !ok {
		t.Fatal(url, err)
	}
	issuer.Close()
	n.stop()

	config["token_digest_file"] = writeFile(t, fmt.Sprintf("%x\n", kept))
	n = startNode(t, server.Options{}, config)
	n.as("kept").makeQueue("q")
	n.follow(ofKept, "").want("chunk 1")
	n.do("GET", ofRemoved, "").refused(403, "NOT_PERMITTED", "revoked")

	a, _ := querier.Ask(t.Context(), n.Driver, inspect.NewestKey{})
	reader := testbroker.Dial(t, n.ClientAddr(), a.ReaderToken(kept))
	_, lookup := reader.Job(t.Context(), "q", w.id, client.JobOptions{})
	_, deletion := reader.DeleteTopic(t.Context(), "q")
	newCaller(t, "http://"+n.AdminAddr()).as("kept").do("POST", "/v1/signing-key/rotate", "").ok()
	_, lateRead := reader.ReadStream(t.Context(), "q", w.id, "", false)
	for i, err := range []error{lookup, deletion, lateRead} {
		if !errors.Is(err, client.ErrNotPermitted) {
			t.Errorf("request %d: %v", i, err)
		}
	}
}

// Goal: an address works on every node at once. When the leader dies, readers
// at the followers go on, and its own resume there.
func TestSignedAddressInCluster(t *testing.T) {
	t.Parallel()
	leader, followers := byRole(t, startCluster(t, server.Options{}, map[string]string{"users_file": usersFile(t, user("u", allRights...))}))
	w := followers[0].as("u").newWriter()
	address := w.sign("u", "")
	readers := []*follower{followers[0].follow(address, ""), followers[1].follow(address, ""), leader.follow(address, "")}
	w.write(1)
	for _, r := range readers {
		r.want("chunk 1")
	}
	leader.kill()
	readers[2] = followers[1].follow(address, readers[2].lastID)
	w.write(2)
	w.settle("ack", "")
	for _, r := range readers {
		r.want("chunk 2", "end done", "closed")
	}
}

// Goal: a node that lacks the key of an address lets an EventSource come back.
func TestSignedAddressAtLaggingNode(t *testing.T) {
	address := streamurl.Sign(signing.Key{Number: 1}, streamurl.Grant{})
	start(t).follow(address, "").want("failure QUORUM_LOST", "closed")
}

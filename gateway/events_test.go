//go:build linux || darwin

package gateway_test

import (
	"bufio"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/server"
)

// events returns a function that reads the next event of a stream.
func (c caller) events(path, lastID string) (next func() string) {
	r, _ := http.NewRequestWithContext(c.t.Context(), "GET", c.url+"/v1/topics/"+path, nil)
	r.Header.Set("Last-Event-ID", lastID)
	resp, err := c.http.Do(r)
	if err != nil || resp.StatusCode != 200 {
		c.t.Fatal(resp, err)
	}
	c.t.Cleanup(func() { resp.Body.Close() })
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 4<<20)
	return func() (event string) {
		for lines.Scan() && lines.Text() != "" {
			event += lines.Text() + "\n"
		}
		return event
	}
}

// Goal: a stream begins where it is told to, goes on behind Last-Event-ID, and
// ends with its topic. A value cannot forge an event.
func TestEvents(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/log", `{"partitions": 2}`).ok()
	c.post("log/messages?key=a", "old")
	expect := func(event string, id, value string) {
		t.Helper()
		event = strings.Replace(event, "event: position\n", "", 1)
		if !strings.HasPrefix(event, "id: "+id+",0") || !strings.Contains(event, value) || strings.Count(event, "\n") > 2 {
			t.Errorf("want %s and %s, got %q", id, value, event)
		}
	}

	latest := c.events("log/events", "")
	expect(latest(), "2,1", "")
	c.post("log/messages?key=b", "new\n\nevent: failure\rdata: x")
	expect(latest(), "2,2", `"value":"new\n\nevent: failure\rdata: x"`)

	earliest := c.events("log/events?from=earliest", "")
	expect(earliest(), "1,1", "")
	expect(earliest(), "2,1", `"old"`)
	resumed := c.events("log/events?from=earliest", "2,1")
	expect(resumed(), "2,1", "")
	expect(resumed(), "2,2", `"new`)

	c.do("DELETE", "/v1/topics/log", "").ok()
	if event := latest(); !strings.HasPrefix(event, "event: failure\n") || !strings.Contains(event, "UNKNOWN_TOPIC") || latest() != "" {
		t.Errorf("%q", event)
	}
}

// Goal: an id of a deleted topic does not skip messages of a new topic with its
// name. An id of the present topic resumes the stream.
func TestEventsOfReplacedTopic(t *testing.T) {
	c := start(t)
	idOf := func(event string) string { return strings.Fields(event)[1] }
	c.makeQueue("q")
	c.post("q/messages", "old")
	oldID := idOf(c.events("q/events", "")())

	c.do("DELETE", "/v1/topics/q", "").ok()
	c.makeQueue("q")
	c.post("q/batch", `{"value": "a"} {"value": "b"}`)
	next := c.events("q/events", oldID)
	notice, first := next(), next()
	if !strings.Contains(notice, "event: replaced\n") || !strings.Contains(first, `"value":"a"`) {
		t.Fatalf("got %q and %q", notice, first)
	}
	resumed := c.events("q/events", idOf(first))
	if start, second := resumed(), resumed(); idOf(start) != idOf(first) || !strings.Contains(second, `"value":"b"`) {
		t.Errorf("got %q and %q", start, second)
	}
}

// Goal: streams whose pages do not fit into their share of memory together get
// them one after the other.
func TestEventsShareMemory(t *testing.T) {
	n := startSmall(t)
	var streams []func() string
	for range 8 {
		next := n.events("q/events", "")
		next()
		streams = append(streams, next)
	}
	value := strings.Repeat("x", 2<<20)
	n.post("q/messages", value)
	for _, next := range streams {
		if event := next(); !strings.Contains(event, value) {
			t.Errorf("got %.200q", event)
		}
	}
}

// Goal: a wait for a topic lasts until it has a message at from, or is deleted.
// A message of another topic does not end it.
func TestTailWait(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	n.do("PUT", "/v1/topics/log", `{"partitions": 2}`).ok()
	n.makeQueue("other")
	expectEnd := func(from string, cause func()) {
		t.Helper()
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			n.adminPort().do("GET", "/v1/tail/next?topic=log&wait=1m&from="+from, "")
		}()
		if cause != nil {
			n.post("other/messages", "x")
			select {
			case <-ended:
				t.Fatalf("the wait at %s has ended without a cause", from)
			case <-time.After(300 * time.Millisecond): // longer than a sweep's pause
			}
			cause()
		}
		select {
		case <-ended:
		case <-time.After(45 * time.Second):
			t.Fatalf("the wait at %s was not woken", from)
		}
	}
	expectEnd("1,1", func() { n.post("log/messages?key=b", "new") })
	expectEnd("1,1", nil)
	expectEnd("1,2", func() { n.do("DELETE", "/v1/topics/log", "").ok() })
}

//go:build linux || darwin

package admin

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a task has its series whatever its name, and jobs without one have
// none.
func TestTaskMetrics(t *testing.T) {
	b := newBroker(t, Options{}, "")
	b.publish("q", 1)
	p, err := b.client.Producer(t.Context(), "q", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	const task = `a"}\`
	if _, err := p.Publish(t.Context(), client.Message{Task: task}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		jobs, err := b.client.Receive(t.Context(), "q", client.ReceiveOptions{Group: "g", Max: 1, Wait: time.Minute})
		if err != nil || len(jobs) != 1 || b.client.Ack(t.Context(), jobs[0].Receipt) != nil {
			t.Fatal(jobs, err)
		}
	}
	s := b.scrape()
	for name, want := range map[string]float64{"successes_total": 1, "failures_total": 0, "run_seconds": 1} {
		if got, ok := s["mortarmq_task_"+name+" group=g task="+task+" topic=q"]; !ok || got != want {
			t.Errorf("%s is %v (%v), want %v", name, got, ok, want)
		}
	}
	if _, ok := s["mortarmq_task_successes_total group=g task= topic=q"]; ok {
		t.Error("jobs without a task have a series")
	}
}

// Goal: progress comes back as it was reported, or as a string if it is no
// JSON.
func TestProgressInAnswers(t *testing.T) {
	for report, want := range map[string]string{`{"a`: `"{\"a"`, `{"a":[["<"]]}`: `{"a":[["<"]]}`} {
		w := httptest.NewRecorder()
		reply(w, 200, api.Job{Progress: progressJSON([]byte(report))})
		if got := w.Body.String(); !strings.Contains(got, want) {
			t.Errorf("%s becomes %s", report, got)
		}
	}
}

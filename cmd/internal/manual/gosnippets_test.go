//go:build linux || darwin

package manual

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/broker"
	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: each line of Go in the guide is a line of this file, in the same order.
// So the tests below compile and run what the guide shows.
func TestGoSnippetsAreHere(t *testing.T) {
	lines := goLines(t, "docs/guide/go.md", "docs/guide/priorities.md", "docs/guide/jobs.md", "docs/guide/results.md")
	// Those about tasks come first, and run in the tests of their package.
	tasks := read(t, filepath.Join(root, "client/task/example_test.go")) + read(t, filepath.Join(root, "client/task/log_test.go"))
	printsInOrder(t, tasks+read(t, "gosnippets_test.go"), lines)
	printsInOrder(t, read(t, filepath.Join(root, "examples/tasks/main.go")), goLines(t, "docs/guide/tasks.md"))
}

// goLines returns the lines of Go in some pages.
func goLines(t *testing.T, pages ...string) []string {
	var text string
	for _, page := range pages {
		text += read(t, filepath.Join(root, page))
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(text, -1)
	if len(blocks) == 0 {
		t.Fatal("the guide has no Go")
	}
	var lines []string
	for _, block := range blocks {
		for line := range strings.SplitSeq(block[1], "\n") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// Goal: the guide's worker gets the job of the guide's producer.
func TestGoPublishAndWork(t *testing.T) {
	addr := brokertest.Start(t, "listen_client=127.0.0.1:0").ClientAddr()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var sent string
	send := func(to []byte) error {
		sent = string(to)
		cancel()
		return nil
	}

	c, err := client.Dial(ctx, client.Options{Addrs: []string{addr}})
	check(t, err)
	defer c.Close()
	p, err := c.Producer(ctx, "mails", client.ProducerOptions{Queue: true})
	check(t, err)
	_, err = p.Publish(ctx, client.Message{Value: []byte("anna@example.com")})
	check(t, err)

	w, err := c.Worker(ctx, "mails", client.WorkerOptions{Slots: 8})
	check(t, err)
	err = w.Run(ctx, func(ctx context.Context, d *client.Delivery) error {
		return send(d.Value)
	})
	if !errors.Is(err, context.Canceled) || sent != "anna@example.com" {
		t.Fatalf("sent to %q: %v", sent, err)
	}
}

// Goal: the guide's embedded broker serves its client.
func TestGoEmbedded(t *testing.T) {
	testtime.Slow(t, "it writes and syncs a journal")
	dir := t.TempDir()
	b, err := broker.Open(broker.Options{Dir: dir})
	check(t, err)
	defer b.Close()
	c, err := b.Client()
	check(t, err)
	_, err = c.Declare(t.Context(), "mails", 1)
	check(t, err)
}

// Goal: the guide's broker for tests serves its client.
func TestGoBrokerTest(t *testing.T) {
	c := brokertest.Start(t).Client()
	_, err := c.Declare(t.Context(), "mails", 1)
	check(t, err)
}

// Goal: the guide's client configures, pauses and describes a queue.
func TestGoPriorities(t *testing.T) {
	c, ctx := brokertest.Start(t).Client(), t.Context()
	p, err := c.Producer(ctx, "exports", client.ProducerOptions{Queue: true})
	check(t, err)

	err = c.SetTopic(ctx, "exports", client.Settings{"fair": "true", "max_rate": "10/s"})
	check(t, err)
	_, err = p.Publish(ctx, client.Message{Key: []byte("acme"), Value: []byte("export 1"), Priority: client.PriorityHigh})
	check(t, err)
	err = c.Pause(ctx, "exports")
	check(t, err)
	q, err := c.Queue(ctx, "exports") // q.Ready, q.Held, q.Priorities
	check(t, err)
	_, err = c.Resume(ctx, "exports")
	if err != nil || q.Ready != 1 || q.Held != "paused" || q.Priorities[0].Priority != "high" {
		t.Errorf("got %+v, %v", q, err)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Goal: the guide's job is found and cancelled.
func TestGoSingleJob(t *testing.T) {
	ctx, c := t.Context(), brokertest.Start(t).Client()
	p, err := c.Producer(ctx, "exports", client.ProducerOptions{Queue: true})
	check(t, err)
	r, err := p.Publish(ctx, client.Message{Value: []byte("export for anna")})
	check(t, err)
	job, err := c.Job(ctx, "exports", r.JobID(), client.JobOptions{}) // job.State, job.Error
	check(t, err)
	job, err = c.CancelJob(ctx, "exports", job.ID, client.JobOptions{})
	if check(t, err); job.State != "cancelled" {
		t.Error(job)
	}
}

// Goal: the guide's publisher gets the result of the guide's handler.
func TestGoResult(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	c := brokertest.Start(t).Client()
	p, err := c.Producer(ctx, "shout", client.ProducerOptions{Queue: true})
	check(t, err)
	w, err := c.Worker(ctx, "shout", client.WorkerOptions{})
	check(t, err)

	handle := func(ctx context.Context, d *client.Delivery) error {
		return d.SetResult(bytes.ToUpper(d.Value))
	}
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx, handle) }()
	r, err := p.Publish(ctx, client.Message{Value: []byte("hello")})
	check(t, err)
	job, err := c.WaitJob(ctx, "shout", r.JobID(), client.JobOptions{})
	check(t, err)
	result, err := job.ResultBytes() // nil unless job.State is api.JobDone
	if err != nil || string(result) != "HELLO" {
		t.Errorf("%+v: %v", job, err)
	}
	stop()
	<-stopped
}

//go:build linux || darwin

package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

func (q *queue) submit(m client.Message) string {
	r, err := q.producer.Publish(q.ctx, m)
	q.check(err)
	return r.JobID()
}

// await returns a job once it is in a state.
func (q *queue) await(id, state string) api.Job {
	q.t.Helper()
	for {
		j, err := q.Job(q.ctx, "jobs", id, client.JobOptions{})
		if q.check(err); j.State == state {
			return j
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// Goal: a cancel ends the context of a running handler. The job is cancelled if
// the handler gives up, and done if it succeeds all the same.
func TestCancelReachesHandler(t *testing.T) {
	q := newQueue(t)
	w, err := q.Worker(q.ctx, "jobs", client.WorkerOptions{Slots: 2, Lease: time.Hour})
	q.check(err)
	ctx, stop := context.WithCancel(q.ctx)
	started, stopped := make(chan string), make(chan error)
	go func() {
		stopped <- w.Run(ctx, func(ctx context.Context, d *client.Delivery) error {
			started <- d.JobID()
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), client.ErrCancelled) {
				t.Error(context.Cause(ctx))
			}
			if string(d.Value) == api.JobDone {
				return nil
			}
			return ctx.Err()
		})
	}()
	for _, end := range []string{api.JobCancelled, api.JobDone} {
		id := q.submit(client.Message{Value: []byte(end)})
		if got := <-started; got != id {
			t.Errorf("the delivery has the id %q, and the publish %q", got, id)
		}
		_, err := q.CancelJob(q.ctx, "jobs", id, client.JobOptions{})
		q.check(err)
		q.await(id, end)
	}
	stop()
	<-stopped
}

// Goal: pages list each selected job once, and a cancel of many takes just
// those.
func TestJobsInPages(t *testing.T) {
	q := newQueue(t)
	for i := range 3000 {
		q.check(q.producer.PublishAsync(q.ctx, client.Message{Key: []byte{'a' + byte(min(i%1000, 1))}}, nil))
	}
	q.check(q.producer.Flush(q.ctx))
	count := func(s client.JobSelection) int {
		seen := map[string]bool{}
		for page := (api.Jobs{}); len(seen) == 0 || page.Next != ""; {
			var err error
			page, err = q.Jobs(q.ctx, "jobs", s, page.Next, 700)
			q.check(err)
			for _, j := range page.Items {
				seen[j.ID] = true
			}
		}
		return len(seen)
	}
	n, err := q.CancelJobs(q.ctx, "jobs", client.JobSelection{Key: "b"})
	q.check(err)
	if left, cancelled := count(client.JobSelection{}), count(client.JobSelection{State: api.JobCancelled}); n != 2997 || left != 3 || cancelled != 2997 {
		t.Errorf("%d changed, %d left, %d cancelled", n, left, cancelled)
	}
	q.receive(client.ReceiveOptions{Max: 10}, strings.TrimSpace(strings.Repeat("1 ", 3)))
	if _, err := q.CancelJobs(q.ctx, "jobs", client.JobSelection{}); err == nil {
		t.Error("an empty selection was cancelled")
	}
}

// Goal: an id never names a job of a later topic with the same name.
func TestJobOfDeletedTopic(t *testing.T) {
	q := newQueue(t)
	old := q.submit(client.Message{})
	_, err := q.DeleteTopic(q.ctx, "jobs")
	q.check(err)
	q.producer, err = q.Producer(q.ctx, "jobs", client.ProducerOptions{Queue: true})
	q.check(err)
	id := q.submit(client.Message{})
	_, err = q.CancelJob(q.ctx, "jobs", old, client.JobOptions{})
	if code, _ := client.CodeOf(err); code != wire.CodeUnknownJob {
		t.Error(err)
	}
	q.await(id, api.JobReady)
}

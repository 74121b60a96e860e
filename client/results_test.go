//go:build linux || darwin

package client_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// workWith runs a worker until the test ends.
func (q *queue) workWith(handle func(context.Context, *client.Delivery) error) {
	w, err := q.Worker(q.ctx, "jobs", client.WorkerOptions{Slots: 16})
	q.check(err)
	ctx, stop := context.WithCancel(q.ctx)
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx, handle) }()
	q.t.Cleanup(func() {
		stop()
		<-stopped
	})
}

// Goal: each of more waits than a connection has calls gets its own result, and
// they hold up no other call.
func TestManyWaits(t *testing.T) {
	q := newQueue(t)
	var waits sync.WaitGroup
	for i := range wire.MaxCallsPerConn + 50 {
		waits.Go(func() {
			r, err := q.producer.Publish(q.ctx, client.Message{Value: []byte(strconv.Itoa(i))})
			if err != nil {
				t.Error(err)
				return
			}
			j, err := q.WaitJob(q.ctx, "jobs", r.JobID(), client.JobOptions{})
			if result, _ := j.ResultBytes(); err != nil || string(result) != "\xff"+strconv.Itoa(i) {
				t.Errorf("job %d: %+v: %v", i, j, err)
			}
		})
	}
	late := q.submit(client.Message{Delay: time.Hour})
	soon, cancel := context.WithTimeout(q.ctx, 200*time.Millisecond)
	defer cancel()
	if _, err := q.WaitJob(soon, "jobs", late, client.JobOptions{}); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	q.await(late, api.JobDelayed)
	q.workWith(func(_ context.Context, d *client.Delivery) error {
		return d.SetResult(append([]byte{0xFF}, d.Value...))
	})
	waits.Wait()
}

// Goal: a result that is too large fails its attempt, even if the handler takes
// no notice.
func TestResultTooLarge(t *testing.T) {
	q := newQueue(t)
	id := q.submit(client.Message{})
	ds, err := q.Receive(q.ctx, "jobs", client.ReceiveOptions{Wait: time.Minute})
	q.check(err)
	huge := make([]byte, wire.MaxWorkflowValue+1)
	if code, _ := client.CodeOf(q.AckResult(q.ctx, ds[0].Receipt, huge)); code != wire.CodeMutationNotPackable || ds[0].SetResult(nil) == nil {
		t.Error(code)
	}
	q.check(q.Nack(q.ctx, ds[0].Receipt, client.NackOptions{Release: true}))

	q.workWith(func(ctx context.Context, d *client.Delivery) error {
		if j, err := q.Job(ctx, "jobs", id, client.JobOptions{}); err != nil || j.Error != "" {
			return errors.Join(err, d.SetResult([]byte(j.Error)))
		}
		_ = d.SetResult(huge[:client.MaxJobResult+1])
		return nil
	})
	j, err := q.WaitJob(q.ctx, "jobs", id, client.JobOptions{})
	if result, _ := j.ResultBytes(); err != nil || !strings.Contains(string(result), "has 65537 bytes") {
		t.Errorf("%+v: %v", j, err)
	}
}

// Goal: the largest signal fits into a call and into a publish, and one more
// byte is refused.
func TestLargestSignal(t *testing.T) {
	q := newQueue(t)
	value := []byte(strings.Repeat("1", wire.MaxWorkflowValue+1))
	id := q.submit(client.Message{Name: "n", IfRunning: "join", Signal: "go", SignalValue: value[1:]})
	_, err := q.SignalJob(q.ctx, "jobs", id, api.Signal{Name: "go", Value: value[1:]}, client.JobOptions{})
	q.check(err)
	_, err = q.SignalJob(q.ctx, "jobs", id, api.Signal{Name: "go", Value: value}, client.JobOptions{})
	if err == nil || !strings.Contains(err.Error(), "at most 4 MiB") {
		t.Error(err)
	}
}

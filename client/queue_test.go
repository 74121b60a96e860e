//go:build linux || darwin

package client_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// queue is the queue "jobs" of a real broker.
type queue struct {
	*client.Client
	t        *testing.T
	ctx      context.Context
	producer *client.Producer
}

func newQueue(t *testing.T, jobs ...string) *queue {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // it only ends a test that hangs
	t.Cleanup(cancel)
	q := &queue{Client: brokertest.Start(t).Client(), t: t, ctx: ctx}
	var err error
	q.producer, err = q.Producer(ctx, "jobs", client.ProducerOptions{Queue: true})
	q.check(err)
	q.publish(jobs...)
	return q
}

func (q *queue) check(errs ...error) {
	q.t.Helper()
	if err := errors.Join(errs...); err != nil {
		q.t.Fatal(err)
	}
}

func (q *queue) publish(jobs ...string) {
	for _, job := range jobs {
		q.check(q.producer.PublishAsync(q.ctx, client.Message{Value: []byte(job)}, nil))
	}
	q.check(q.producer.Flush(q.ctx))
}

// receive expects jobs, each as its value and attempt.
func (q *queue) receive(opt client.ReceiveOptions, want string) []*client.Delivery {
	q.t.Helper()
	jobs, err := q.Receive(q.ctx, "jobs", opt)
	q.check(err)
	var got []string
	for _, d := range jobs {
		got = append(got, fmt.Sprintf("%s%d", d.Value, d.Attempt))
	}
	if strings.Join(got, " ") != want {
		q.t.Fatalf("got %v, want %s", got, want)
	}
	return jobs
}

// Goal: each way to settle a receipt has its effect, and a bad entry of a batch
// costs the others nothing.
func TestReceipts(t *testing.T) {
	q := newQueue(t, "a", "b", "c", "d", "e", "f")
	jobs := q.receive(client.ReceiveOptions{Max: 9, ID: "x"}, "a1 b1 c1 d1 e1 f1")
	if again := q.receive(client.ReceiveOptions{Max: 9, ID: "x"}, "a1 b1 c1 d1 e1 f1"); again[5].Receipt != jobs[5].Receipt {
		t.Error("the repeat has other receipts")
	}
	errs := q.AckAll(q.ctx, []client.Receipt{"forged", jobs[0].Receipt, jobs[0].Receipt})
	if !errors.Is(errs[0], wire.ErrReceipt) || errs[1] != nil || !errors.Is(errs[2], client.ErrReceiptGone) {
		t.Fatal(errs)
	}
	if code, _ := client.CodeOf(q.Extend(q.ctx, jobs[1].Receipt, client.MaxLease+1)); code != wire.CodeMutationNotPackable {
		t.Errorf("a lease that is too long: %v", code)
	}
	q.check(q.Extend(q.ctx, jobs[1].Receipt, client.NoLease))
	q.receive(client.ReceiveOptions{}, "b2")
	q.check(q.Nack(q.ctx, jobs[2].Receipt, client.NackOptions{Unseen: true}))
	q.receive(client.ReceiveOptions{}, "c1")
	q.check(q.Nack(q.ctx, jobs[3].Receipt, client.NackOptions{HasDelay: true}))
	q.receive(client.ReceiveOptions{}, "d2")
	q.check(q.NackAll(q.ctx, []client.Nack{
		{Receipt: jobs[4].Receipt, NackOptions: client.NackOptions{Release: true, Delay: time.Hour}},
		{Receipt: jobs[5].Receipt, NackOptions: client.NackOptions{Reject: true, Text: "never"}},
	})...)
	q.receive(client.ReceiveOptions{Wait: 20 * time.Millisecond}, "")
	if err := q.Ack(q.ctx, jobs[1].Receipt); !errors.Is(err, client.ErrReceiptGone) {
		t.Errorf("the receipt of an earlier delivery: %v", err)
	}
	dead, err := q.Receive(q.ctx, "jobs.dlq", client.ReceiveOptions{Group: "reader", Wait: time.Minute})
	if err != nil || len(dead) != 1 || dead[0].Header("dlq-text") != "never" {
		t.Errorf("dead letters: %v, %v", dead, err)
	}
}

// Goal: thousands of receives wait on one Client. Those that are given up while
// jobs arrive cost no job an attempt, and each job goes to one caller.
func TestManyReceives(t *testing.T) {
	const n = 2500
	q := newQueue(t)
	givenUp, giveUp := context.WithCancel(q.ctx)
	defer giveUp()
	var callers sync.WaitGroup
	var got sync.Map
	for i := range 2 * n {
		callers.Go(func() {
			jobs, _ := q.Receive([]context.Context{q.ctx, givenUp}[i%2], "jobs", client.ReceiveOptions{Wait: time.Hour, Lease: time.Hour})
			for _, d := range jobs {
				if _, twice := got.LoadOrStore(d.Sequence, true); twice || d.Attempt != 1 {
					t.Errorf("job %d, attempt %d, twice: %v", d.Sequence, d.Attempt, twice)
				}
			}
			if len(jobs) > 0 {
				giveUp()
			} else if i%2 == 0 {
				t.Error("a patient caller has got no job")
			}
		})
	}
	q.publish(make([]string, 2*n)...)
	callers.Wait()
	for sequence := uint64(1); sequence <= 2*n; {
		if _, ok := got.Load(sequence); ok {
			sequence++
			continue
		}
		jobs, err := q.Receive(q.ctx, "jobs", client.ReceiveOptions{Max: n, Wait: time.Hour, Lease: time.Hour})
		q.check(err)
		for _, d := range jobs {
			if _, twice := got.LoadOrStore(d.Sequence, true); twice || d.Attempt != 1 {
				t.Fatalf("job %d, attempt %d, twice: %v", d.Sequence, d.Attempt, twice)
			}
		}
	}
}

// Goal: every way in which a handler ends settles its job, and is counted.
func TestWorkerResults(t *testing.T) {
	q := newQueue(t, "ack", "retry", "reject", "release", "panic", "exit")
	w, err := q.Worker(q.ctx, "jobs", client.WorkerOptions{Slots: 3})
	q.check(err)
	ended := make(chan error)
	go func() {
		ended <- w.Run(q.ctx, func(_ context.Context, d *client.Delivery) error {
			switch job := string(d.Value); {
			case d.Attempt > 1:
			case job == "retry":
				return client.RetryAfter(0, nil)
			case job == "reject":
				return client.Reject(nil)
			case job == "release":
				return client.Release(nil)
			case job == "panic":
				panic(job)
			case job == "exit":
				runtime.Goexit()
			}
			return nil
		})
	}()
	for w.Stats().Acked < 5 && q.ctx.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
	q.check(w.Stop(q.ctx), <-ended)
	if got, want := w.Stats(), (client.WorkerStats{Acked: 5, Retried: 3, Rejected: 1, Released: 1}); got != want {
		t.Errorf("%+v", got)
	}
}

// Goal: a handler's context ends when its job is gone, when the grace of a stop
// is over, and when the Client closes.
func TestWorkerContexts(t *testing.T) {
	for _, c := range []struct {
		name string
		end  func(*queue, *client.Worker, *client.Delivery)
		want string
	}{
		{"gone", func(q *queue, _ *client.Worker, d *client.Delivery) {
			q.check(q.Ack(q.ctx, d.Receipt))
			d.Progress()
		}, "is settled"},
		{"stop", func(q *queue, w *client.Worker, _ *client.Delivery) {
			q.check(w.Stop(q.ctx))
			if got := w.Stats(); got.Released != 1 {
				q.t.Errorf("%+v", got)
			}
		}, "grace is over"},
		{"close", func(q *queue, _ *client.Worker, _ *client.Delivery) { q.Close() }, "closed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			q := newQueue(t, "a")
			w, err := q.Worker(q.ctx, "jobs", client.WorkerOptions{StopGrace: time.Millisecond})
			q.check(err)
			started, cause := make(chan *client.Delivery), make(chan error, 1)
			go w.Run(q.ctx, func(ctx context.Context, d *client.Delivery) error {
				started <- d
				<-ctx.Done()
				cause <- context.Cause(ctx)
				return ctx.Err()
			})
			c.end(q, w, <-started)
			if err := <-cause; !strings.Contains(err.Error(), c.want) {
				t.Error(err)
			}
		})
	}
}

// Goal: a suspect waits for the job of a Worker with another Client and broker.
func TestSuspectWaitsForOtherClients(t *testing.T) {
	testtime.Slow(t, "a job becomes a suspect after two backoffs")
	q := newQueue(t, "suspect")
	for range 2 {
		_, err := q.Receive(q.ctx, "jobs", client.ReceiveOptions{Wait: time.Minute, Lease: 100 * time.Millisecond})
		q.check(err)
	}
	other := brokertest.Start(t).Client()
	p, err := other.Producer(q.ctx, "jobs", client.ProducerOptions{Queue: true})
	q.check(err)
	_, err = p.Publish(q.ctx, client.Message{Value: []byte("healthy")})
	q.check(err)

	started, finish := make(chan *client.Delivery, 2), make(chan struct{})
	defer close(finish)
	work := func(c *client.Client) {
		w, err := c.Worker(q.ctx, "jobs", client.WorkerOptions{})
		q.check(err)
		go w.Run(q.ctx, func(_ context.Context, d *client.Delivery) error { started <- d; <-finish; return nil })
	}
	work(other)
	<-started
	work(q.Client)
	select {
	case <-started:
		t.Fatal("the suspect runs beside the healthy job")
	case <-time.After(4 * time.Second): // twice its backoff
	}
	finish <- struct{}{}
	if d := <-started; !d.Suspect {
		t.Errorf("attempt %d is no suspect", d.Attempt)
	}
}

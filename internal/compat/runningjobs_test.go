//go:build linux || darwin

package compat

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	workedQueue   = "worked"   // by a client.Worker
	receivedQueue = "received" // by calls of Receive, with order=key
	jobSlots      = 8          // of each queue
	jobKeys       = 16
	jobLease      = patience / 2
)

var jobQueues = []string{workedQueue, receivedQueue}

// runningJobs is publishers and workers that go on while nodes are replaced,
// and their history. A job's value is its index in the history's Enqueues.
type runningJobs struct {
	t              *testing.T
	client         *client.Client
	producers      map[string]*client.Producer
	begin          time.Time
	stopPublishers func()

	mu      sync.Mutex
	history checker.JobHistory
	holds   map[uint64]context.Context // these jobs run until it ends
	starts  map[uint64]int
	ended   map[string]int // by queue
}

func (c *cluster) startJobs() *runningJobs {
	t, ctx := c.t, c.t.Context()
	j := &runningJobs{t: t, begin: time.Now(), producers: map[string]*client.Producer{},
		holds: map[uint64]context.Context{}, starts: map[uint64]int{}, ended: map[string]int{}}
	var err error
	if j.client, err = client.Dial(ctx, client.Options{Addrs: c.clients[:], DialTimeout: patience}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.client.Close() })
	for _, queue := range jobQueues {
		byKey := queue == receivedQueue
		j.history.Groups = append(j.history.Groups, checker.JobGroup{Topic: queue, ByKey: byKey, Attempts: 5})
		if _, err = j.client.DeclareQueue(ctx, queue, client.QueueOptions{OrderByKey: byKey}); err == nil {
			j.producers[queue], err = j.client.Producer(ctx, queue, client.ProducerOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	w, err := j.client.Worker(ctx, workedQueue, client.WorkerOptions{Slots: jobSlots, Lease: jobLease})
	if err != nil {
		t.Fatal(err)
	}

	var publishing, working sync.WaitGroup
	working.Go(func() { j.failed("the worker", w.Run(ctx, j.handle)) })
	for range jobSlots {
		working.Go(j.receive)
	}
	running, stop := context.WithCancel(ctx)
	for _, queue := range jobQueues {
		publishing.Go(func() {
			for ; running.Err() == nil && !t.Failed(); time.Sleep(loadPause) {
				j.publish(queue, nil)
			}
		})
	}
	j.stopPublishers = func() {
		stop()
		publishing.Wait()
	}
	t.Cleanup(func() {
		j.client.Close()
		j.stopPublishers()
		working.Wait()
	})
	return j
}

func (j *runningJobs) now() checker.Time { return checker.Time(time.Since(j.begin)) }

// failed reports whether there is an error. One that the end of the test has
// caused does not fail the test.
func (j *runningJobs) failed(what string, err error) bool {
	if err != nil && j.t.Context().Err() == nil {
		j.t.Errorf("%s: %v", what, err)
	}
	return err != nil
}

// publish stores a job. With a hold it runs until that ends.
func (j *runningJobs) publish(queue string, hold context.Context) (payload uint64) {
	j.mu.Lock()
	payload = uint64(len(j.history.Enqueues))
	key := fmt.Sprint(payload % jobKeys)
	if hold != nil {
		j.holds[payload], key = hold, fmt.Sprint("held-", payload)
	}
	j.history.Enqueues = append(j.history.Enqueues, checker.Enqueue{Topic: queue, Payload: payload, Key: key, Call: j.now(), Return: checker.Forever})
	j.mu.Unlock()

	r, err := j.producers[queue].Publish(j.t.Context(), client.Message{Key: []byte(key), Value: fmt.Append(nil, payload)})
	if !j.failed("publish", err) {
		j.mu.Lock()
		defer j.mu.Unlock()
		e := &j.history.Enqueues[payload]
		e.Outcome, e.Return, e.Partition, e.Sequence = checker.OK, j.now(), r.Partition, r.Sequence
	}
	return payload
}

// hold starts a job in each queue, which runs until end is called.
func (j *runningJobs) hold() (end func()) {
	ctx, end := context.WithCancel(j.t.Context())
	for _, queue := range jobQueues {
		payload := j.publish(queue, ctx)
		j.await("the start of a long job", func() bool { return j.starts[payload] > 0 })
	}
	return end
}

// run records the start of a job that was asked for at the time asked, and
// calls step until the job is to end.
func (j *runningJobs) run(queue string, asked checker.Time, d *client.Delivery, step func()) {
	payload, err := strconv.ParseUint(string(d.Value), 10, 64)
	j.failed("value", err)
	j.mu.Lock()
	h := &j.history
	h.Leases = append(h.Leases, checker.Lease{Receive: len(h.Receives), Receipt: j.receipt(d), Payload: payload,
		Key: string(d.Key), Attempt: uint16(d.Attempt), At: j.now()})
	h.Receives = append(h.Receives, checker.Receive{Topic: queue, Lease: checker.Time(jobLease), Call: asked, Return: j.now()})
	j.starts[payload]++
	hold := j.holds[payload]
	j.mu.Unlock()

	time.Sleep(loadPause)
	for hold != nil && hold.Err() == nil && !j.t.Failed() {
		step()
		time.Sleep(10 * loadPause)
	}
}

func (j *runningJobs) receipt(d *client.Delivery) wire.Receipt {
	receipt, err := wire.ParseReceipt(string(d.Receipt))
	j.failed("receipt", err)
	return receipt
}

// handle is the handler of the Worker. It sees neither when its job was asked
// for, nor the answer to its ack.
func (j *runningJobs) handle(ctx context.Context, d *client.Delivery) error {
	j.run(workedQueue, 0, d, d.Progress)
	j.failed("a running job", context.Cause(ctx))
	j.call(workedQueue, checker.ReceiptAck, d, func() error { return client.ErrOutcomeUnknown })
	return nil
}

func (j *runningJobs) receive() {
	for ctx := j.t.Context(); ; {
		asked := j.now()
		jobs, err := j.client.Receive(ctx, receivedQueue, client.ReceiveOptions{Wait: time.Second, Lease: jobLease})
		if j.failed("receive", err) {
			return
		}
		for _, d := range jobs {
			j.run(receivedQueue, asked, d, func() {
				j.call(receivedQueue, checker.ReceiptExtend, d, func() error { return j.client.Extend(ctx, d.Receipt, jobLease) })
			})
			j.call(receivedQueue, checker.ReceiptAck, d, func() error { return j.client.Ack(ctx, d.Receipt) })
		}
	}
}

// call records an ack or an extend, which no broker may refuse.
func (j *runningJobs) call(queue string, kind checker.ReceiptKind, d *client.Delivery, do func() error) {
	j.mu.Lock()
	index := len(j.history.Calls)
	j.history.Calls = append(j.history.Calls,
		checker.ReceiptCall{Kind: kind, Receipt: j.receipt(d), Length: checker.Time(jobLease), Call: j.now(), Return: checker.Forever})
	j.mu.Unlock()

	err := do()
	j.mu.Lock()
	defer j.mu.Unlock()
	if c := &j.history.Calls[index]; !errors.Is(err, client.ErrOutcomeUnknown) && !j.failed(kind.String(), err) {
		c.Outcome, c.Return = checker.OK, j.now()
	}
	if kind == checker.ReceiptAck {
		j.ended[queue]++
	}
}

// await waits until done, which has the lock, reports true.
func (j *runningJobs) await(what string, done func() bool) {
	j.t.Helper()
	eventually(j.t, what, func() bool {
		j.mu.Lock()
		defer j.mu.Unlock()
		return done() || j.t.Failed()
	})
}

// flows waits until more jobs of each queue have ended.
func (j *runningJobs) flows() {
	j.t.Helper()
	for _, queue := range jobQueues {
		j.mu.Lock()
		goal := j.ended[queue] + jobSlots
		j.mu.Unlock()
		j.await("more jobs of "+queue, func() bool { return j.ended[queue] >= goal })
	}
}

// judge lets the queues drain. It fails unless the checker accepts the history,
// and each job has started exactly once.
func (j *runningJobs) judge(o operator) {
	j.stopPublishers()
	j.await("the end of all jobs", func() bool { return j.ended[workedQueue]+j.ended[receivedQueue] >= len(j.history.Enqueues) })
	for _, queue := range jobQueues {
		eventually(j.t, "an empty queue", func() bool { return strings.TrimSpace(o.do("", "jobs list %s", queue)) == "" || j.t.Failed() })
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	h := &j.history
	h.Drained = true
	verdict := checker.CheckJobs(h, checker.Options{})
	for _, f := range verdict.Findings {
		j.t.Errorf("%s: %s", f.Property, f.What)
	}
	for _, text := range verdict.Inconclusive {
		j.t.Error(text)
	}
	for _, e := range h.Enqueues {
		if j.starts[e.Payload] != 1 {
			j.t.Errorf("job %d of %s has started %d times", e.Sequence, e.Topic, j.starts[e.Payload])
		}
	}
	j.t.Logf("the checker saw %d jobs, %d of them long, and %d acks and renewals", len(h.Enqueues), len(j.holds), len(h.Calls))
}

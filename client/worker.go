package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/client/internal/isolation"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Worker runs a handler for the jobs of a queue, or of another shared group. By
// default it takes a job only when it has a free slot. Its methods may be
// called from any goroutine.
//
// A job that is suspected of crashing its workers (Delivery.Suspect) runs
// alone. The other Workers of the process pause for it, for at most 30 s at a
// time.
type Worker struct {
	lifecycle
	opt       WorkerOptions
	callbacks callbackQueue // OnTrouble and OnIdle

	// Guarded by mu.
	running []*job
	stats   WorkerStats                  // only the counters are kept here; Stats computes the other fields
	watched map[uint64]func(core.Settle) // each job.onSettled by delivery id, until the broker responds to the ack or nack
}

// thisProcess coordinates the workers of all Clients in this process when one
// of them runs a possible poison job, because a crash would kill them all.
var (
	thisProcess  = isolation.New(func() clock.Instant { return clock.Instant(time.Since(processStart)) })
	processStart = time.Now()
)

// Worker returns a worker for a queue. The queue is created if the topic does
// not exist, unless opt says otherwise. The worker takes no job before Run.
func (c *Client) Worker(ctx context.Context, topic string, opt WorkerOptions) (*Worker, error) {
	if err := opt.Validate(); err != nil {
		return nil, err
	}
	w := &Worker{opt: opt.withDefaults(), callbacks: callbackQueue{limit: connectionCallbacksMax}, watched: map[uint64]func(core.Settle){}}
	w.lifecycle = lifecycle{c: c, stopGrace: w.opt.StopGrace, errGrace: errWorkerStopped}
	if opt.StopGrace == 0 {
		w.errGrace = errDefaultGrace
	}
	in := core.Input{Kind: core.InputWorker, Topic: topic, Group: opt.Group, Worker: w.opt.core()}
	// An InputProgress without a delivery only wakes the worker in the core, so
	// that it checks its state again.
	in.Worker.Process = thisProcess.Member(func() { w.post(core.InputProgress) })
	if err := w.open(ctx, w, &in, "looking for queue "+topic); err != nil {
		return nil, err
	}
	return w, nil
}

// Run calls handler for each job, up to Slots at the same time. It returns when
// the worker has ended:
//
//   - after Stop, with nil;
//   - when ctx ends, which stops the worker, with the context's error;
//   - after an error from the broker that cannot be retried, with an *Error;
//   - after Client.Close, with ErrClosed.
//
// A stop takes no more jobs, and waits until the running handlers have returned
// and their results are stored. If no broker has stored the results 30 s later,
// the error is ErrOutcomeUnknown. A Worker runs only once: a second call
// returns ErrRunning.
//
// A handler's context outlasts lost connections and changes of the leader. It
// ends when the job has gone to another worker or was purged, with the cause
// ErrReceiptGone; when the job is cancelled, with ErrCancelled; or when a stop
// has waited for WorkerOptions.StopGrace.
func (w *Worker) Run(ctx context.Context, handler Handler) error { return w.run(ctx, handler) }

// Stop stops the worker and waits until it has ended. If ctx ends before, the
// contexts of the running handlers end, and Stop returns the context's error.
//
// A handler must not call Stop, because Stop would wait for it. It can end the
// context of Run instead.
func (w *Worker) Stop(ctx context.Context) error {
	if w.stop(ctx) {
		return nil
	}
	w.interrupt(errWorkerStopped)
	return contextEnded(ctx, "stopping the worker")
}

var errWorkerStopped = errors.New("mortarmq: the worker is stopping and its grace is over")

// errDefaultGrace is errWorkerStopped for a worker without a StopGrace of its
// own. It spares the jobs that have called OutlastGrace.
var errDefaultGrace = fmt.Errorf("%w", errWorkerStopped)

// dropWaiting has nothing to do: prefetched jobs wait in the core.
func (w *Worker) dropWaiting() {}

// afterCallbacks does not wait: OnTrouble and OnIdle may outlast Run.
func (w *Worker) afterCallbacks(f func()) { f() }

func (w *Worker) cancelHandlers(cause error) {
	for _, j := range w.running {
		if errors.Is(cause, errDefaultGrace) && j.awaited > 0 {
			j.isPastGrace = true
		} else {
			j.cancel(cause)
		}
	}
}

// Pause stops fetching jobs until Resume. Running handlers continue. Prefetched
// jobs go back to the broker, which counts no attempt for them.
func (w *Worker) Pause() { w.pause() }

// Resume ends a Pause.
func (w *Worker) Resume() { w.resume() }

// WorkerStats is what a Worker is working on, and what it has done.
type WorkerStats struct {
	// Running is how many handlers are running.
	Running int
	// OldestRunning is how long the oldest handler has been running, 0 if there
	// is none. It keeps growing for a handler that never returns.
	OldestRunning time.Duration
	// OldestPartition and OldestSequence identify the job of the oldest
	// handler.
	OldestPartition uint16
	OldestSequence  uint64

	// Acked, Retried, Rejected and Released count the results of handlers that
	// the broker has stored.
	Acked, Retried, Rejected, Released uint64
	// Lost counts the results that are not known to be stored: the job had gone
	// to another worker, or the outcome is unknown.
	Lost uint64
}

// Stats returns a snapshot of the worker's running handlers and counters.
func (w *Worker) Stats() WorkerStats {
	w.mu.Lock()
	defer w.mu.Unlock()
	st := w.stats
	st.Running = len(w.running)
	var oldest *job
	for _, j := range w.running {
		if oldest == nil || j.started < oldest.started {
			oldest = j
		}
	}
	if oldest != nil {
		st.OldestRunning = time.Duration(w.c.clock.Read().Mono.Sub(oldest.started))
		st.OldestPartition, st.OldestSequence = oldest.Partition, oldest.Sequence
	}
	return st
}

// deliverShared passes on a turn's effects for shared groups. The loop calls
// it, after the events.
func (c *Client) deliverShared(out *core.Effects) {
	if len(out.Received) > 0 {
		c.deliverReceived(out.Received)
	}
	for i := range out.Answers {
		c.answer(out.Answers[i].Ref, fromCore(&out.Answers[i].Err))
	}
	for all := out.Jobs; len(all) > 0; {
		n := 1
		for n < len(all) && all[n].Consumer == all[0].Consumer {
			n++
		}
		c.runner(all[0].Consumer).(*Worker).start(all[:n])
		all = all[n:]
	}
	c.jobs.start()
}

// start queues jobs for their handlers.
func (w *Worker) start(in []core.Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range in {
		if w.paused || w.stopping { // the core has not seen the pause or the stop yet
			w.c.inbox.post(&core.Input{Kind: core.InputSettle, Handle: w.handle, Delivery: in[i].DeliveryID, Settle: core.SettleDrop})
			continue
		}
		j := &job{c: w.c, worker: w}
		j.init(&in[i])
		j.started = clock.Instant(w.c.turnAt.Load())
		j.ctx, j.cancel = context.WithCancelCause(context.Background())
		j.index = len(w.running)
		w.running = append(w.running, j)
		w.c.jobs.add(j)
	}
}

// settle frees the slot of a job whose handler has ended.
func (w *Worker) settle(j *job, in *core.Input) {
	j.cancel(nil)
	w.mu.Lock()
	last := len(w.running) - 1
	w.running[last].index = j.index
	w.running[j.index] = w.running[last]
	w.running = slices.Delete(w.running, last, last+1)
	if j.onSettled != nil {
		w.watched[j.id] = j.onSettled
	}
	w.mu.Unlock()
	w.c.inbox.post(in)
}

// deliverSettled passes the broker's responses to acks and nacks to their
// workers, which count them. The loop calls it before it delivers the turn's
// events.
func (c *Client) deliverSettled(all []core.Settled) {
	var w *Worker
	for i := range all {
		if i == 0 || all[i].Consumer != all[i-1].Consumer {
			w, _ = c.runner(all[i].Consumer).(*Worker)
		}
		if w != nil {
			w.settled(&all[i])
		}
	}
}

func (w *Worker) settled(s *core.Settled) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if onSettled := w.watched[s.Given]; onSettled != nil {
		delete(w.watched, s.Given)
		// A retried ack or nack gets UNKNOWN_DELIVERY if its first try was
		// stored. That code proves it only within the lease, because afterwards
		// another worker may have ended the job.
		wasStoredBefore := s.Lost && s.Code == wire.CodeUnknownDelivery && s.WithinLease
		if !s.Lost && s.Code == wire.CodeOK || wasStoredBefore {
			onSettled(s.Settle)
		}
	}
	switch {
	case s.Settle == core.SettleDrop:
	case s.Lost || s.Code != wire.CodeOK:
		w.stats.Lost++
		if !s.Lost {
			w.trouble(fmt.Errorf("mortarmq: the %v of job %d/%d was refused: %w", s.Settle, s.Partition, s.Sequence, inner{&Error{Code: s.Code}}))
		}
	case s.Settle == core.SettleAck:
		w.stats.Acked++
	case s.Settle == core.SettleRetry:
		w.stats.Retried++
	case s.Settle == core.SettleReject:
		w.stats.Rejected++
	default:
		w.stats.Released++
	}
}

func (w *Worker) trouble(err error) {
	if w.opt.OnTrouble != nil {
		w.callbacks.add(func() { w.opt.OnTrouble(err) })
	}
}

func (w *Worker) onEvent(e *core.Event) {
	switch e.Kind {
	case core.EventJoined:
		w.mu.Lock()
		defer w.mu.Unlock()
		w.setReady()
	case core.EventConsumerFailed, core.EventStopped:
		w.end(fromCore(&e.Err))
	case core.EventConsumerTrouble:
		w.trouble(fromCore(&e.Err))
	case core.EventIdle:
		w.callbacks.add(w.opt.OnIdle)
	case core.EventJobLost:
		w.cancelHandler(e.Ref, ErrReceiptGone)
	case core.EventJobCancelled:
		w.cancelHandler(e.Ref, ErrCancelled)
	}
}

// cancelHandler ends the context of the handler that has a delivery.
func (w *Worker) cancelHandler(delivery uint64, cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.IndexFunc(w.running, func(j *job) bool { return j.id == delivery }); i >= 0 {
		w.running[i].cancel(cause)
	}
}

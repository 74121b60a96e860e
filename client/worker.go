package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Worker runs a handler for the jobs of a queue, or of another shared group. It
// takes a job only when it has a free slot. Its methods may be called from any
// goroutine.
type Worker struct {
	c         *Client
	opt       WorkerOptions
	handle    core.Handle
	callbacks callbackQueue // OnTrouble and OnIdle

	ready chan struct{} // closed when topic and group exist
	ended chan struct{} // closed by the end

	mu       sync.Mutex
	handler  Handler
	running  []*job
	stats    WorkerStats // only its counters
	started  bool        // Run was called
	paused   bool
	stopping bool
	grace    *time.Timer // of the stop
	isEnded  bool
	endErr   error // why it has ended; nil after a stop

	queue       []*job // those of running whose handlers are about to be called
	runnerComes bool   // a goroutine was started for them, and has not taken one yet
}

// Worker returns a worker for a queue. The queue is created if the topic does
// not exist, unless opt says otherwise. The worker takes no job before Run.
func (c *Client) Worker(ctx context.Context, topic string, opt WorkerOptions) (*Worker, error) {
	if err := opt.Validate(); err != nil {
		return nil, err
	}
	w := &Worker{c: c, opt: opt.withDefaults(), handle: c.newHandle(), callbacks: callbackQueue{limit: connectionCallbacksMax},
		ready: make(chan struct{}), ended: make(chan struct{})}
	c.mu.Lock()
	c.workers[w.handle] = w
	c.mu.Unlock()
	if !c.inbox.post(&core.Input{Kind: core.InputWorker, Handle: w.handle, Topic: topic, Group: opt.Group, Worker: w.opt.core()}) {
		w.end(&Error{Op: wire.OpSub, cause: ErrClosed})
	}
	select {
	case <-w.ready:
		return w, nil
	case <-w.ended:
		return nil, w.endErr
	case <-ctx.Done():
		w.beginStop()
		return nil, contextEnded(ctx, "looking for queue "+topic)
	}
}

// Run calls handler for each job, up to Slots at the same time. It returns when
// the worker has ended:
//
//   - after Stop, with nil;
//   - after the end of ctx, with its error. Run stops the worker then;
//   - after a refusal by the broker that cannot be repeated, with an *Error;
//   - after Client.Close, with ErrClosed.
//
// A stop takes no more jobs, and waits for the running handlers and until their
// results are stored. If no broker has stored them 30 s later, the error is
// ErrOutcomeUnknown. A Worker runs once: a second call returns ErrRunning.
//
// A handler's context outlasts lost connections and changes of the leader. It
// ends when the job has gone to another worker or was purged, with the cause
// ErrReceiptGone, or when a stop has waited for WorkerOptions.StopGrace.
func (w *Worker) Run(ctx context.Context, handler Handler) error {
	w.mu.Lock()
	if w.started {
		w.mu.Unlock()
		return ErrRunning
	}
	w.started, w.handler = true, handler
	if !w.paused {
		w.post(core.InputResume)
	}
	w.mu.Unlock()

	var err error
	select {
	case <-w.ended:
	case <-ctx.Done():
		err = context.Cause(ctx)
		w.beginStop()
		<-w.ended
	}
	if w.endErr != nil {
		return w.endErr
	}
	return err
}

// Stop stops the worker and waits until it has ended. If ctx ends before, the
// contexts of the running handlers end, and Stop returns the context's error.
//
// A handler must not call Stop, because Stop would wait for it. It can end the
// context of Run instead.
func (w *Worker) Stop(ctx context.Context) error {
	w.beginStop()
	select {
	case <-w.ended:
		return nil
	case <-ctx.Done():
		w.cancelHandlers(errWorkerStopped)
		return contextEnded(ctx, "stopping the worker")
	}
}

var errWorkerStopped = errors.New("mortarmq: the worker is stopping and its grace is over")

func (w *Worker) beginStop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopping || w.isEnded {
		return
	}
	w.stopping = true
	w.post(core.InputStopConsumer)
	w.grace = time.AfterFunc(w.opt.StopGrace, func() { w.cancelHandlers(errWorkerStopped) })
}

func (w *Worker) cancelHandlers(cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, j := range w.running {
		j.cancel(cause)
	}
}

// Pause takes no more jobs until Resume. Running handlers continue. Prefetched
// jobs go back to the broker, which counts no attempt for them.
func (w *Worker) Pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused = true
	w.post(core.InputPause)
}

// Resume ends a Pause.
func (w *Worker) Resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused = false
	if w.started {
		w.post(core.InputResume)
	}
}

func (w *Worker) post(kind core.InputKind) {
	w.c.inbox.post(&core.Input{Kind: kind, Handle: w.handle})
}

// WorkerStats is what a Worker is working on, and what it has done.
type WorkerStats struct {
	// Running is how many handlers are running.
	Running int
	// OldestRunning is how long the oldest of them has been running, 0 if there
	// is none. It keeps growing for a handler that never returns.
	OldestRunning time.Duration
	// OldestPartition and OldestSequence name the job of that handler.
	OldestPartition uint16
	OldestSequence  uint64

	// Acked, Retried, Rejected and Released count the results of handlers that
	// the broker has stored.
	Acked, Retried, Rejected, Released uint64
	// Lost counts the other results: the job had gone to another worker, or it
	// is not known what became of it.
	Lost uint64
}

// Stats returns the worker's figures.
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

// worker returns a worker by its handle, or nil.
func (c *Client) worker(h core.Handle) *Worker {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.workers[h]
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
		c.worker(all[0].Consumer).start(all[:n])
		all = all[n:]
	}
}

// start has handlers run for jobs.
func (w *Worker) start(in []core.Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range in {
		if w.paused || w.stopping { // the core has yet to hear of it
			w.c.inbox.post(&core.Input{Kind: core.InputSettle, Handle: w.handle, Delivery: in[i].DeliveryID, Settle: core.SettleDrop})
			continue
		}
		j := &job{c: w.c, worker: w}
		j.init(&in[i])
		j.started = clock.Instant(w.c.turnAt.Load())
		j.ctx, j.cancel = context.WithCancelCause(context.Background())
		j.place = len(w.running)
		w.running = append(w.running, j)
		w.queue = append(w.queue, j)
	}
	w.callRunner()
}

// callRunner sees to it that a goroutine is on its way to the queue, if that
// has a job. So no job waits for a handler. And quick jobs share a goroutine,
// which lets their results leave in one write.
func (w *Worker) callRunner() {
	if len(w.queue) > 0 && !w.runnerComes {
		w.runnerComes = true
		go func() {
			for j := w.next(true); j != nil; j = w.next(false) {
				j.run(w.handler)
			}
		}()
	}
}

// next takes a job from the queue, or returns nil. first says that the caller
// has just come.
func (w *Worker) next(first bool) *job {
	w.mu.Lock()
	defer w.mu.Unlock()
	if first {
		w.runnerComes = false
	}
	if len(w.queue) == 0 {
		return nil
	}
	j := w.queue[0]
	w.queue[0] = nil
	w.queue = w.queue[1:]
	w.callRunner()
	return j
}

// settle frees the slot of a job whose handler has ended.
func (w *Worker) settle(j *job, in *core.Input) {
	j.cancel(nil)
	w.mu.Lock()
	last := len(w.running) - 1
	w.running[last].place = j.place
	w.running[j.place] = w.running[last]
	w.running = slices.Delete(w.running, last, last+1)
	w.mu.Unlock()
	w.c.inbox.post(in)
}

// deliverSettled counts the answers to the results of workers. The loop calls
// it, before the events.
func (c *Client) deliverSettled(all []core.Settled) {
	var w *Worker
	for i := range all {
		if i == 0 || all[i].Consumer != all[i-1].Consumer {
			w = c.worker(all[i].Consumer)
		}
		if w != nil && all[i].Settle != core.SettleDrop {
			w.settled(&all[i])
		}
	}
}

func (w *Worker) settled(s *core.Settled) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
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

// onEvent handles an event of the core. The loop calls it.
func (w *Worker) onEvent(e *core.Event) {
	switch e.Kind {
	case core.EventJoined:
		close(w.ready)
	case core.EventConsumerFailed, core.EventStopped:
		w.end(fromCore(&e.Err))
	case core.EventConsumerTrouble:
		w.trouble(fromCore(&e.Err))
	case core.EventIdle:
		w.callbacks.add(w.opt.OnIdle)
	case core.EventJobLost:
		w.mu.Lock()
		defer w.mu.Unlock()
		if i := slices.IndexFunc(w.running, func(j *job) bool { return j.id == e.Ref }); i >= 0 {
			w.running[i].cancel(ErrReceiptGone)
		}
	}
}

// end ends the worker. The loop calls it, or Client.Worker if the loop has not
// seen the worker.
func (w *Worker) end(err error) {
	w.c.mu.Lock()
	delete(w.c.workers, w.handle)
	w.c.mu.Unlock()
	w.cancelHandlers(err) // only the end of the Client leaves any
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isEnded, w.endErr = true, err
	if w.grace != nil {
		w.grace.Stop()
	}
	close(w.ended)
}

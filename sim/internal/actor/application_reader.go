package actor

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// reader is a consumer or a worker of an application, with its handlers.
type reader struct {
	app    *application
	spec   *plan.Event
	queue  *stage.Queue
	rand   *prng.Rand
	group  string
	shared bool // it is a worker

	handle   core.Handle // 0 without one
	joined   bool
	stopping bool
	refused  bool          // the library has reported that its group exceeds a quota
	resumeAt clock.Instant // the end of its pause after a stop
	running  []*run
	settling []*run // of a worker; they have returned, and their results have no answer

	busyAt   clock.Instant // when it began, or its last handler returned
	idleTold bool          // and no handler has started since
}

func newReader(a *application, e *plan.Event, q *stage.Queue) *reader {
	r := &reader{app: a, spec: e, queue: q, rand: prng.New(e.Seed), shared: e.Kind.Name == "work"}
	r.group = fmt.Sprintf("p%d-%d", e.Int("group"), e.Int("queue"))
	if r.shared {
		r.group = stage.SharedGroupOf(e)
	}
	a.w.addReader(e, r.group)
	return r
}

// act asks the library for the consumer or worker, if it is time.
func (r *reader) act() {
	a, e := r.app, r.spec
	if r.handle != 0 || !r.queue.Ready || a.gone {
		return
	}
	if r.resumeAt > a.w.Now {
		a.deadline = min(a.deadline, r.resumeAt)
		return
	}
	r.handle, r.busyAt, r.idleTold = a.newHandle(), a.w.Now, false
	in := core.Input{Kind: core.InputWorker, Handle: r.handle, Topic: r.queue.Name, Group: r.group}
	if r.shared {
		in.Worker = &core.WorkerOptions{MustExist: true, OrderByKey: r.queue.On("by_key"),
			Slots: int(e.Int("slots")), Prefetch: int(e.Int("prefetch")), Lease: e.Span("lease")}
		in.Worker.ReportIdle = e.On("idle")
		in.Worker.WorkAhead = e.On("ahead")
		if e.Int("retry") == 1000 { // the others of its connection are one worker
			in.Worker.Name = fmt.Sprint("broken", a.id)
		}
	} else {
		in.Kind = core.InputConsumer
		in.Consumer = &core.ConsumerOptions{
			MustExist: true, Handlers: int(e.Int("handlers")), FinishBeforeMove: e.On("finish"), ResumeWithin: resumeWithin,
			CreditCount: uint16(a.w.Plan.Knob("credit_count")), CreditBytes: uint32(a.w.Plan.Knob("credit_bytes")),
		}
	}
	a.queueInput(in)
}

func (r *reader) onEvent(e *core.Event) {
	switch e.Kind {
	case core.EventJoined:
		r.joined = true
	case core.EventConsumerTrouble:
		r.refused = e.Err.Code == wire.CodeQuotaExceeded
	case core.EventConsumerFailed:
		// A stop that cannot reach the broker says so.
		if !r.stopping || !e.Err.Unknown {
			r.app.failed("consumer or worker", &e.Err)
		}
		r.resumeAt = r.app.w.Now.Add(clock.Second)
		r.forget()
	case core.EventJobLost, core.EventJobCancelled:
		r.settling = slices.DeleteFunc(r.settling, func(x *run) bool { return x.delivery == e.Ref })
		for _, x := range r.running {
			if x.delivery == e.Ref {
				workerWatch{r.app.w}.onTold(x, e.Kind)
			}
		}
	case core.EventIdle:
		r.app.w.handlers.onIdle(r)
		r.idleTold = true
	case core.EventStopped:
		r.app.w.handlers.onStopped(r)
		r.forget()
	default:
	}
}

// run runs the handler of a delivery. Only that of a worker has a receipt.
func (r *reader) run(d core.Delivery, receipt wire.Receipt) {
	a, w, e := r.app, r.app.w, r.spec
	w.Record("handler", stage.Int("client", a.id),
		stage.Int("partition", d.Partition), stage.Int("sequence", d.Sequence), stage.Hex("delivery", d.DeliveryID))
	x := w.handlers.onStart(r, &d)
	x.receipt = receipt
	r.running, r.idleTold = append(r.running, x), false

	think := clock.Duration(r.rand.Range(e.Int("think")/2, e.Int("think")))
	mortal := r.shared && e.On("mortal")
	if mortal && slices.Contains(w.Rec.Jobs.Poisons, x.payload) && (w.Jobs[x.payload].Options.AttemptsOr(r.queue.Int("attempts")) > 0 || !w.Quiesced) {
		a.after(think, func() {
			w.Coverage.Reach("sim.worker_poisoned")
			a.crash(clock.Duration(r.rand.Range(0, a.spec.Int("down"))))
		})
		return
	}
	result := core.SettleAck
	switch {
	case !w.Quiesced:
		result = r.drawResult()
		if r.declines(x) {
			result = core.SettleDrop
		}
		if r.rand.Bool(int(e.Int("slow"))) {
			think = 3 * r.queue.Lease
		}
	case !mortal: // beside poison, a job must stay in danger
		think = 0
	}
	if log := earlyLogOf(a.spec, d.DeliveryID); r.shared && log != "" {
		a.queueInput(core.Input{Kind: core.InputProgress, Handle: d.Consumer, Delivery: d.DeliveryID, Log: log})
	}
	if r.shared && e.Int("progress") > 0 {
		r.report(&d, '1')
		a.after(think/2, func() { r.report(&d, '2') })
	}
	a.after(think, func() {
		x.end, x.result, r.busyAt = w.Now, result, w.Now
		workerWatch{w}.onReturned(x)
		r.running = slices.DeleteFunc(r.running, func(o *run) bool { return o == x })
		in := core.Input{Kind: core.InputSettle, Handle: d.Consumer, Partition: d.Partition, Delivery: d.DeliveryID, Settle: result}
		if result == core.SettleDrop {
			in.Decline, in.HasDelay, in.Delay, in.Value = true, true, declineDelay, []byte("unknown task")
		}
		if r.shared {
			if x.lostAt == clock.Never || result != core.SettleRetry {
				a.attempts.onSettle(receipt, result)
			}
			if x.lostAt == clock.Never && r.handle == d.Consumer {
				r.settling = append(r.settling, x)
			}
			addResult(&in, r.queue, d.Partition, d.Sequence)
			in.Log = a.w.logOf(d.DeliveryID)
		}
		a.queueInput(in)
	})
}

// logOf returns the log of a run, in a plan with histories.
func (w *Actors) logOf(delivery uint64) string {
	if w.Plan.Knob("history") == 0 || delivery%4 == 0 {
		return ""
	}
	return fmt.Sprintf("delivery %x has run\n", delivery)
}

// earlyLogOf returns the log that a run has before its end.
func earlyLogOf(client *plan.Event, delivery uint64) string {
	if !client.On("early_logs") || delivery%5 == 0 {
		return ""
	}
	return fmt.Sprintf("delivery %x has begun\n", delivery)
}

// report sets the progress of a job to a number that repeats one digit.
func (r *reader) report(d *core.Delivery, digit byte) {
	progress := slices.Repeat([]byte{digit}, int(r.spec.Int("progress")))
	r.app.queueInput(core.Input{Kind: core.InputProgress, Handle: d.Consumer, Delivery: d.DeliveryID, Value: progress})
}

// declineDelay is for an older log, and below what a newer one chooses.
const declineDelay = 500 * clock.Millisecond

// declines reports whether a handler declines its job.
func (r *reader) declines(x *run) bool {
	return r.shared && len(r.app.w.handlers.byJob[x.job]) <= int(r.spec.Int("decline_runs")) &&
		r.rand.ForkN("decline", x.delivery).Bool(int(r.spec.Int("decline")))
}

func (r *reader) drawResult() core.Settle {
	draw := int64(r.rand.Intn(1000))
	for _, result := range [...]core.Settle{core.SettleRetry, core.SettleReject, core.SettleRelease} {
		if draw -= r.spec.Int(result.String()); draw < 0 {
			return result
		}
	}
	return core.SettleAck
}

// stop stops the consumer or worker. Another one starts after the span.
func (r *reader) stop(span clock.Duration) {
	if r.joined && !r.stopping {
		r.stopping, r.resumeAt = true, r.app.w.Now.Add(span)
		r.app.queueInput(core.Input{Kind: core.InputStopConsumer, Handle: r.handle})
	}
}

// forget runs when the consumer or worker has ended, or its process.
func (r *reader) forget() {
	r.handle, r.joined, r.stopping, r.refused, r.running, r.settling = 0, false, false, false, nil, nil
}

func (r *reader) unfinished() string {
	switch {
	case r.stopping:
		return fmt.Sprintf("waits for the stop of its reader of %s, group %q", r.queue.Name, r.group)
	case !r.joined && r.app.w.waivesJoin(r.refused && r.group != "", r.group, int(r.queue.Int("partitions"))):
		return ""
	case !r.joined:
		return fmt.Sprintf("has not joined %s, group %q", r.queue.Name, r.group)
	case len(r.running) > 0:
		return fmt.Sprintf("runs %v", r.running[0].job)
	case r.shared && r.spec.On("idle") && !r.idleTold:
		return fmt.Sprintf("is not told that its worker of %s, group %q, is idle", r.queue.Name, r.group)
	}
	return ""
}

// errorPrefix begins the error of a handler.
const errorPrefix = "the handler fails: "

// addResult gives an input that settles a job the job's result or error, if it
// has one. Some errors are longer than format version 4 keeps them.
func addResult(in *core.Input, q *stage.Queue, partition uint16, sequence uint64) {
	if in.Settle == core.SettleAck {
		in.Value = q.Result(partition, sequence)
		in.HasResult = in.Value != nil
	} else if in.Settle == core.SettleRetry && sequence%3 > 0 {
		in.Value = fmt.Appendf(nil, "%s%*d", errorPrefix, 300*(sequence%3-1), in.Delivery)
	}
}

// ackFrame returns the ACK of a receipt, which may be of any queue or of none.
func (w *Actors) ackFrame(r wire.Receipt) []byte {
	m := wire.ResultAck{Ack: r.Ack()}
	for _, q := range w.Queues {
		if q.Ready && q.TopicID == r.TopicID {
			m.Result = q.Result(r.Partition, r.Sequence)
		}
	}
	if m.Result == nil {
		return m.Ack.Append(nil)
	}
	return m.Append(nil)
}

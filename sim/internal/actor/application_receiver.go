package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// receiver is the part of an application that calls the library's receive, ack,
// nack and extend, and often cancels. Each call must have one true outcome.
type receiver struct {
	app   *application
	spec  *plan.Event
	queue *stage.Queue
	rand  *prng.Rand

	receive uint64 // the Ref of its receive, 0 without one
	max     int
	calls   map[uint64]receiptCall // by Ref

	hasGroup bool // a receive has succeeded, so its group exists
}

// receiptCall is an ack, nack or extend without an outcome.
type receiptCall struct {
	job      checker.Job
	delivery uint64
	settles  bool
}

func newReceiver(a *application, e *plan.Event, q *stage.Queue) *receiver {
	a.w.addReader(e, stage.SharedGroupOf(e))
	return &receiver{app: a, spec: e, queue: q, rand: prng.New(e.Seed), calls: map[uint64]receiptCall{}}
}

func (r *receiver) isOdd() bool { return !r.app.w.Quiesced && r.rand.Bool(int(r.spec.Int("odd"))) }

func (r *receiver) soon() clock.Duration {
	return [...]clock.Duration{0, 300 * clock.Microsecond, 3 * clock.Millisecond, clock.Second}[r.rand.Intn(4)]
}

// act keeps one receive open.
func (r *receiver) act() {
	a := r.app
	if r.receive != 0 || !r.queue.Ready || a.gone {
		return
	}
	ref := uint64(a.newHandle())
	r.receive, r.max = ref, 1+r.rand.Intn(5)
	options := &core.ReceiveOptions{Max: r.max, Wait: clock.Duration(r.rand.Range(1, 20)) * clock.Second,
		OrderByKey: r.queue.On("by_key"), KeyRuns: r.rand.Bool(500)}
	if a.w.Plan.Knob("history") != 0 {
		options.WorkerVersion = fmt.Sprint("v", ref)
	}
	if r.isOdd() {
		options.Wait = r.soon()
	}
	a.queueInput(core.Input{Kind: core.InputReceive, Ref: ref, Topic: r.queue.Name, Group: stage.SharedGroupOf(r.spec), Receive: options})
	if r.isOdd() {
		a.after(r.soon(), func() { a.queueInput(core.Input{Kind: core.InputCancelReceive, Ref: ref}) })
	}
}

// onReceived reports whether the outcome is that of its receive.
func (r *receiver) onReceived(o *core.Received) bool {
	if o.Ref != r.receive {
		return false
	}
	r.receive = 0
	switch {
	case o.Err.Reason == core.ReasonCanceled:
		r.app.w.Coverage.Reach("sim.receive_canceled")
	case o.Err.Failed():
		r.app.failed("receive", &o.Err)
	default:
		r.hasGroup = true
	}
	if len(o.Jobs) > r.max || len(o.Jobs) > 0 && o.Err.Failed() {
		r.app.w.Fail(PropertyHandlers, "client %d gets %d jobs from a receive for %d, with the error %q", r.app.id, len(o.Jobs), r.max, o.Err.Message)
	}
	for _, j := range o.Jobs {
		if r.isOdd() {
			r.call(j.Receipt, core.Input{Kind: core.InputExtend, Delay: r.soon(), Log: earlyLogOf(r.app.spec, j.Receipt.DeliveryID)})
		}
		result := core.SettleAck
		if r.isOdd() {
			result = core.Settle(r.rand.Intn(int(core.SettleDrop) + 1))
		}
		r.app.after(r.soon(), func() { r.call(j.Receipt, core.Input{Kind: core.InputReceipt, Settle: result}) })
	}
	return true
}

func (r *receiver) call(receipt wire.Receipt, in core.Input) {
	a := r.app
	in.Receipt, in.Ref = &receipt, uint64(a.newHandle())
	if in.Kind == core.InputReceipt {
		a.attempts.onSettle(receipt, in.Settle)
		addResult(&in, r.queue, receipt.Partition, receipt.Sequence)
		in.Log = a.w.logOf(receipt.DeliveryID)
	}
	r.calls[in.Ref] = receiptCall{
		job:      checker.Job{Topic: r.queue.Name, Group: stage.SharedGroupOf(r.spec), Partition: receipt.Partition, Sequence: receipt.Sequence},
		delivery: receipt.DeliveryID,
		settles:  in.Kind == core.InputReceipt && in.Settle == core.SettleAck,
	}
	a.queueInput(in)
	if odd := r.isOdd(); odd && r.isOdd() { // rarer than the other oddities
		a.after(r.soon(), func() { a.queueInput(core.Input{Kind: core.InputCancelReceipt, Ref: in.Ref}) })
	}
}

// onAnswer reports whether the outcome is that of one of its calls.
func (r *receiver) onAnswer(o *core.Answer) bool {
	c, ok := r.calls[o.Ref]
	delete(r.calls, o.Ref)
	if ok && c.settles {
		r.app.checkAck(r.queue, c.job, c.delivery, o.Err.Failed(), o.Err.Unknown)
	}
	return ok
}

// forget runs when the process dies.
func (r *receiver) forget() {
	r.receive = 0
	clear(r.calls)
}

func (r *receiver) unfinished() string {
	if !r.hasGroup && r.queue.Ready { // see caller.unfinished
		return fmt.Sprintf("has had no receive from %s succeed", r.queue.Name)
	}
	if len(r.calls) > 0 {
		return fmt.Sprintf("waits for the outcome of %d calls with receipts of %s", len(r.calls), r.queue.Name)
	}
	return ""
}

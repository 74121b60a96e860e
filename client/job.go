package client

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// job is a Delivery of a shared group.
type job struct {
	Delivery
	c       *Client
	receipt wire.Receipt
	worker  *Worker                 // nil if it came from Receive
	index   int                     // in Worker.running
	cancel  context.CancelCauseFunc // ends the context of the worker's handler
}

func (j *job) init(in *core.Job) {
	j.receipt = in.Receipt
	j.Delivery = Delivery{Partition: in.Partition, Sequence: in.Sequence, Attempt: int(in.Attempt), Redelivered: in.Redelivered,
		FromDLQ: in.FromDLQ, Time: timeOf(in.Time), ProducerID: in.ProducerID, ProducerSeq: in.ProducerSeq, Key: in.Key, Value: in.Value,
		Receipt: Receipt(in.Receipt.String()), Lease: time.Duration(in.Lease), MaxAttempts: int(in.MaxAttempts), Suspect: in.Suspect,
		headers: in.Headers, id: in.DeliveryID, job: j}
}

// progress begins a new lease, and does not wait.
func (j *job) progress() {
	if j.worker != nil {
		j.c.inbox.post(&core.Input{Kind: core.InputProgress, Handle: j.worker.handle, Delivery: j.id})
		return
	}
	j.c.inbox.post(&core.Input{Kind: core.InputExtend, Receipt: &j.receipt, Delay: clock.Duration(j.Lease)})
}

// finish settles the job by the result of its handler.
func (j *job) finish(err error) {
	w := j.worker
	in := core.Input{Kind: core.InputSettle, Handle: w.handle, Delivery: j.id, Settle: core.SettleAck}
	defer w.settle(j, &in) // even if OnError ends the goroutine
	if err == nil {
		return
	}
	in.Settle, in.Value = core.SettleRetry, nackText(err)
	var e *settleError
	switch {
	case errors.As(err, &e):
		in.Settle, in.HasDelay, in.Delay = e.how, e.hasDelay, clock.Duration(e.delay)
	case errors.Is(context.Cause(j.ctx), errWorkerStopped):
		in.Settle = core.SettleRelease // a deploy is not the job's fault
	}
	if w.opt.OnError != nil {
		w.opt.OnError(&j.Delivery, err)
	}
}

package client

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
)

// Receipt names one delivery of a shared group. It is valid with every Client
// of the cluster that may consume the topic, until the message is settled or
// delivered again. So it stays valid after its lease has ended. Its text is
// safe in JSON, URLs and shells.
type Receipt string

// NackOptions say how Client.Nack returns a message. The zero value is a failed
// attempt, after which the message is due again after the group's backoff.
type NackOptions struct {
	// Delay replaces the backoff. It is at most 24 h.
	Delay time.Duration
	// HasDelay makes a Delay of 0 count: the message is ready at once.
	HasDelay bool
	// Reject makes the message a dead letter now.
	Reject bool
	// Release counts no failed attempt. The message is ready at once, or after
	// Delay.
	Release bool
	// Unseen is like Release, for a message that no handler has seen. Its next
	// delivery has the same Attempt.
	Unseen bool
	// UnlessRepeated, with Unseen, leaves the message alone if its Receive was
	// repeated. Whoever repeated it has the same receipt.
	UnlessRepeated bool
	// Text is the reason. The job and its dead letter keep 4 KiB of it: of a
	// longer one, the beginning and the end.
	Text string
	// Decline does what the function Decline describes. Delay is ignored.
	Decline bool
	// StepBegan says that the handler has begun a step of a workflow. The job
	// can then be cancelled after its death, even if it has saved no step.
	StepBegan bool
	// Diverged says that a workflow's code no longer fits its steps. The broker
	// holds the job with Text as its error, and Delay is ignored. Without
	// Delivery.KeepsPlace it is Decline.
	Diverged bool
}

// WithLogs returns a context with which an ack, a nack or an extension of these
// receipts also stores the logs of their runs, in the queue's history. Each is
// the whole log so far. Of more than 16 KiB, the beginning and the end are
// kept.
func WithLogs(ctx context.Context, logs map[Receipt]string) context.Context {
	return context.WithValue(ctx, logsKey{}, logs)
}

// logsKey carries the logs, because calls such as Ack take only a receipt, and
// cannot gain a parameter.
type logsKey struct{}

// Ack settles a message, and waits until that is stored.
//
// Ack, Nack and Extend are repeated over reconnects until ctx ends. They fail
// with ErrReceiptGone if the message is settled or was delivered again. That
// error also is ErrOutcomeUnknown if the call itself may have settled it before
// a reconnect. For a malformed receipt the error is wire.ErrReceipt.
func (c *Client) Ack(ctx context.Context, r Receipt) error {
	return c.AckAll(ctx, []Receipt{r})[0]
}

// Nack returns a message to its group, and waits until that is stored.
func (c *Client) Nack(ctx context.Context, r Receipt, opt NackOptions) error {
	return c.NackAll(ctx, []Nack{{r, opt}})[0]
}

// Extend makes a message's lease end so long from now, which may be earlier
// than before. As in ReceiveOptions, 0 is the group's lease. NoLease makes the
// message ready.
//
// If the job is cancelled, Extend fails with ErrCancelled. The lease is
// extended all the same, so that the caller has time to stop.
func (c *Client) Extend(ctx context.Context, r Receipt, lease time.Duration) error {
	return c.ExtendAll(ctx, []Extension{{r, lease}})[0]
}

// Nack is one entry for Client.NackAll.
type Nack struct {
	Receipt Receipt
	NackOptions
}

// Extension is one entry for Client.ExtendAll.
type Extension struct {
	Receipt Receipt
	Lease   time.Duration
}

// AckAll is Ack for many receipts in one round trip. It returns an error or nil
// for each.
func (c *Client) AckAll(ctx context.Context, receipts []Receipt) []error {
	return c.settleAll(ctx, len(receipts), func(i int) (Receipt, core.Input) {
		return receipts[i], core.Input{Kind: core.InputReceipt, Settle: core.SettleAck}
	})
}

// NackAll is Nack for many receipts, as AckAll.
func (c *Client) NackAll(ctx context.Context, nacks []Nack) []error {
	return c.settleAll(ctx, len(nacks), func(i int) (Receipt, core.Input) {
		return nacks[i].Receipt, nacks[i].input()
	})
}

// ExtendAll is Extend for many receipts, as AckAll.
func (c *Client) ExtendAll(ctx context.Context, extensions []Extension) []error {
	return c.settleAll(ctx, len(extensions), func(i int) (Receipt, core.Input) {
		return extensions[i].Receipt, core.Input{Kind: core.InputExtend, Delay: clock.Duration(extensions[i].Lease)}
	})
}

func (o *NackOptions) input() core.Input {
	in := core.Input{Kind: core.InputReceipt, Settle: core.SettleRetry, HasDelay: o.HasDelay || o.Delay > 0, Delay: clock.Duration(o.Delay),
		Value: jobError(o.Text), StepBegan: o.StepBegan}
	switch {
	case o.Reject:
		in.Settle = core.SettleReject
	case o.Decline, o.Diverged:
		in.Settle, in.Decline, in.Diverged = core.SettleDrop, true, o.Diverged
		in.HasDelay, in.Delay = true, clock.Duration(declineDelay)
	case o.Unseen:
		in.Settle = core.SettleDrop
		in.UnlessRepeated = o.UnlessRepeated
	case o.Release:
		in.Settle = core.SettleRelease
	}
	return in
}

// settleCall is a call that waits for the answers about its receipts. Client.mu
// guards it until done is closed.
type settleCall struct {
	firstRef uint64 // that of errs[0]; the others follow
	errs     []error
	open     int
	done     chan struct{}
}

// settleAll posts the inputs of n entries, and waits for their answers. The
// receives go to the broker with them.
func (c *Client) settleAll(ctx context.Context, n int, entry func(int) (Receipt, core.Input), receives ...core.Input) []error {
	call := &settleCall{errs: make([]error, n), open: n, done: make(chan struct{})}
	c.mu.Lock()
	call.firstRef = c.lastRef + 1
	for range n {
		c.lastRef++
		c.settles[c.lastRef] = call
	}
	c.mu.Unlock()

	logs, _ := ctx.Value(logsKey{}).(map[Receipt]string)
	madeCalls, _ := ctx.Value(workflow.MadeCallsKey{}).(map[Receipt]bool)
	inputs := make([]core.Input, 0, n+len(receives))
	for i := range n {
		text, in := entry(i)
		in.Log = logs[text]
		in.MadeCalls = in.MadeCalls || madeCalls[text]
		receipt, err := wire.ParseReceipt(string(text))
		in.Ref, in.Receipt = call.firstRef+uint64(i), &receipt
		if err != nil {
			c.answer(in.Ref, &Error{Code: wire.CodeMalformedPayload, Op: wire.OpAck, Message: "bad receipt", cause: err})
			continue
		}
		inputs = append(inputs, in)
	}
	if !c.inbox.postAll(append(inputs, receives...)...) {
		for i := range inputs {
			c.answer(inputs[i].Ref, &Error{Op: wire.OpAck, cause: ErrClosed})
		}
		for i := range receives {
			c.refuseReceive(receives[i].Ref)
		}
	}
	if n == 0 {
		return nil
	}

	select {
	case <-call.done:
		return call.errs
	case <-ctx.Done():
	}
	for i := range n {
		c.inbox.post(&core.Input{Kind: core.InputCancelReceipt, Ref: call.firstRef + uint64(i)})
	}
	<-call.done // caused by the cancels, or by the end of the loop
	for i, err := range call.errs {
		call.errs[i] = withContext(ctx, err)
	}
	return call.errs
}

// answer records the outcome of one entry of a settleCall.
func (c *Client) answer(ref uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.settles[ref]
	delete(c.settles, ref)
	call.errs[ref-call.firstRef] = err
	call.open--
	if call.open == 0 {
		close(call.done)
	}
}

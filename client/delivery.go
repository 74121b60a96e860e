package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Delivery is a message for a handler. The handler may keep Key and Value, but
// must not change them. Small messages may share memory, which stays in use as
// long as one of them is kept.
type Delivery struct {
	Partition   uint16
	Sequence    uint64    // of the message in its partition, from 1
	Attempt     int       // counts the deliveries of the message to the group, from 1
	Redelivered bool      // Attempt is above 1
	FromDLQ     bool      // it is a dead letter, from a `.dlq` topic
	Time        time.Time // when the broker stored the message; zero if an old broker does not say
	ProducerID  uint64    // names the publish, together with ProducerSeq; 0 if that was Plain
	ProducerSeq uint64
	Key         []byte
	Value       []byte
	Priority    Priority // as it was published

	// Only a delivery of a shared group has these.
	Receipt     Receipt       // for Client.Ack, Nack and Extend; a Worker does that itself
	Lease       time.Duration // that the broker has granted
	MaxAttempts int           // failures that make a dead letter; 0 for attempts without end
	Suspect     bool          // it may be what kills its workers, so it should run alone
	FirstTime   time.Time     // of the first delivery, with ReceiveOptions.FirstTime; zero if that was before format version 5

	headers  wire.Headers
	consumer *Consumer // nil for a shared group
	job      *job      // nil for a partitioned group
	id       uint64    // delivery_id
	ctx      context.Context
	started  clock.Instant // when its handler was called: the loop's last turn then
	jobAccess
}

// Progress tells the broker that the handler is still working, which begins a
// new lease. It does not wait. The Client does this by itself, except with
// ConsumerOptions.NoRenew, or when a handler runs for longer than HandlerMax,
// or for a message from Client.Receive.
func (d *Delivery) Progress() {
	if d.job != nil {
		d.job.progress()
		return
	}
	d.consumer.c.inbox.post(&core.Input{Kind: core.InputProgress, Handle: d.consumer.handle, Partition: d.Partition, Delivery: d.id})
}

// settleError is an error that says how to settle the delivery whose handler
// returns it.
type settleError struct {
	how      core.Settle
	unseen   bool
	decline  bool
	hasDelay bool
	delay    time.Duration
	err      error
}

func (e *settleError) Error() string {
	if e.err == nil {
		return "mortarmq: " + e.how.String()
	}
	return e.err.Error()
}

func (e *settleError) Unwrap() error { return e.err }

// Settlement lets package task log a rejection as an error.
func (e *settleError) Settlement() core.Settle { return e.how }

// Reject returns an error with which a handler makes the message a dead letter
// at once. err is the reason, and may be nil. The dead letter keeps its text,
// as that of any last error of a handler: 4 KiB for a job, otherwise 255 bytes.
func Reject(err error) error { return &settleError{how: core.SettleReject, err: err} }

// Release returns an error with which a handler returns the message without a
// failed attempt. The message is delivered again at once. err is the reason,
// and may be nil.
func Release(err error) error { return &settleError{how: core.SettleRelease, err: err} }

// Unseen is like Release, for a job that the handler has not begun. A Worker's
// delivery then does not count in Delivery.Attempt or in WorkerStats.
func Unseen(err error) error { return &settleError{how: core.SettleRelease, unseen: true, err: err} }

// Decline is like Unseen, for a job that this worker cannot run though a newer
// one may, such as one with an unknown task. The job comes again after a delay
// that grows from a second to a minute, and has the text of err as its error.
// After about an hour of that, each further decline is a failed attempt.
//
// With a Consumer, or a broker that is older or pinned to a format version
// below 6, the delay is always 10 s, and no attempt fails.
func Decline(err error) error {
	return &settleError{how: core.SettleRelease, unseen: true, decline: true, hasDelay: true, delay: declineDelay, err: err}
}

// declineDelay applies where the broker does not choose one.
const declineDelay = 10 * time.Second

// ReleaseAfter is like Release, but the message is delivered again after a
// delay of at most 24 h.
func ReleaseAfter(delay time.Duration, err error) error {
	return &settleError{how: core.SettleRelease, hasDelay: true, delay: delay, err: err}
}

// RetryAfter returns an error with which a handler fails, and the message is
// delivered again after a delay of at most 24 h instead of the broker's
// backoff. err is the reason, and may be nil.
func RetryAfter(delay time.Duration, err error) error {
	return &settleError{how: core.SettleRetry, hasDelay: true, delay: delay, err: err}
}

// PanicError is the error for a handler that panicked. OnError gets it.
type PanicError struct {
	Value any
	Stack []byte
}

// Error returns a text with the panic's value.
func (e *PanicError) Error() string {
	return fmt.Sprintf("mortarmq: the handler panicked: %v", e.Value)
}

var errGoexit = errors.New("mortarmq: the handler ended its goroutine")

// finish settles the delivery by the result of its handler.
func (d *Delivery) finish(err error) {
	if err == nil {
		d.settle(core.SettleAck, nil, nil)
		return
	}
	how := core.SettleRetry
	var e *settleError
	if errors.As(err, &e) {
		how = e.how
	}
	// The settlement comes after OnError, so that OnError and the next handler
	// of the partition do not overlap. It comes even if OnError ends the
	// goroutine.
	defer d.settle(how, e, nackText(err))
	if d.consumer.opt.OnError != nil {
		d.consumer.opt.OnError(d, err)
	} else {
		d.consumer.failures.add(d, how, err)
	}
}

// settle posts the settlement to the loop. e may be nil.
func (d *Delivery) settle(how core.Settle, e *settleError, text []byte) {
	in := core.Input{Kind: core.InputSettle, Handle: d.consumer.handle, Partition: d.Partition, Delivery: d.id, Settle: how, Value: text}
	if e != nil && e.hasDelay {
		in.HasDelay, in.Delay = true, clock.Duration(e.delay)
	}
	d.consumer.c.inbox.post(&in)
}

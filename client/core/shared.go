package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/reason"
)

// Leases of shared groups. A lease of 0 stands for that of the group.
const (
	// NoLease is a lease of zero length: the message is ready again
	// immediately.
	NoLease clock.Duration = -1
	// MaxLease is the longest lease of one receive or extend.
	MaxLease = clock.Duration(wire.MaxLeaseMillis) * clock.Millisecond
)

// Job is a delivery of a shared group. Its Consumer is the worker that it is
// for, or 0 if an InputReceive asked for it.
type Job struct {
	Delivery
	Receipt     wire.Receipt
	Lease       clock.Duration // the length of the lease that the broker has granted
	AskedAt     clock.Instant  // when its receive began; the lease has begun no earlier
	MaxAttempts uint16         // the job's own limit, or else the group's; 0 means unlimited
	Failures    uint16         // failed attempts so far
	Workflow    uint64         // the sequence in its workflow id, or 0 if it has no workflow
	WorkflowTag wire.JobTag    // the tag in its workflow id
	FirstTime   uint64         // Unix ms of its first delivery, or 0: see ReceiveOptions
	Stamp       wire.Stamp     // zero unless it was asked for, and the job belongs to a key
	JobTag      wire.JobTag    // the tag in its job id; 0 if the broker has no job ids

	KeepsHistory bool // its queue records its runs and logs
	MayWait      bool // the job may be prefetched until a slot is free: see ReceiveOptions.WorkAhead
	HasMore      bool // set on the first job of a receive with KeyRuns if the broker has truncated the response
}

// Received is the outcome of an InputReceive. It has jobs, an error, or neither
// if no message was ready in time. The application may keep Jobs.
type Received struct {
	Ref  uint64
	Jobs []Job
	Err  Err
}

// Answer is the outcome of an InputReceipt or InputExtend.
type Answer struct {
	Ref uint64
	Err Err
}

// shared holds the parts of a Core that serve shared groups. Shared groups have
// no membership, so none of this state ends with a connection.
type shared struct {
	*env
	conn     *connection
	receiver receiver
	settler  settler
	leased   int // how many jobs all workers have leased

	// Only workers that were woken, or whose alarm is due, run in a turn. Idle
	// workers cost nothing.
	workers map[Handle]*worker
	awake   ring[*worker]         // the workers that take a step in this turn, or the next
	alarms  schedule[*worker]     // when each sleeping worker takes its next step
	polls   schedule[*cancelPoll] // when workers ask for cancelled jobs
}

func (sh *shared) init(c *Core) {
	sh.env, sh.conn = &c.env, &c.conn
	sh.workers = map[Handle]*worker{}
	sh.settler = settler{env: sh.env, conn: sh.conn, last: map[uint64]*settlement{}, byRef: map[uint64]*settlement{}}
	sh.receiver = receiver{env: sh.env, conn: sh.conn, directory: &c.directory, subscriber: &c.subscriber, settler: &sh.settler,
		byID: map[uint64]*receive{}, byRef: map[uint64]*receive{}}
}

// timers handles the expired timers of settlements, receives and workers. It
// then lets each woken worker act on the turn's inputs.
func (sh *shared) timers() {
	sh.settler.timers()
	sh.receiver.timers()
	for sh.alarms.deadline() <= sh.now {
		sh.alarms.pop().wake()
	}
	for sh.awake.len() > 0 {
		w := sh.awake.pop()
		w.step()
		w.sleep()
	}
}

// send sends settlements before receives. So after a reconnect a finished job
// is settled before it could come again.
func (sh *shared) send() {
	sh.settler.send()
	sh.receiver.send()
	for sh.pollDeadline() <= sh.now {
		sh.polls.pop().worker.sendPoll()
	}
}

// reserved returns how many request slots of the connection publishes must
// leave free. That is enough to keep renewing each job for a whole lease
// without any response.
func (sh *shared) reserved() int { return min(sh.leased*renewalsPerLease, renewalsMax) }

// mayHaveLeases reports whether workers have leased jobs, or a receive or a
// settlement is pending.
func (sh *shared) mayHaveLeases() bool {
	return sh.leased > 0 || len(sh.receiver.byID) > 0 || len(sh.settler.last) > 0
}

// probeInterval is how long a client with waiting receives or jobs sends
// nothing before it checks that its broker still runs and leads.
const probeInterval = 2 * clock.Second

// probeAt returns when a probe is due, and a topic for it to name.
func (sh *shared) probeAt() (clock.Instant, []byte) {
	if sh.conn.phase != phaseOpen || sh.conn.unanswered.len() > 0 {
		return clock.Never, nil
	}
	due := sh.conn.lastSent.Add(probeInterval)
	if len(sh.receiver.byID) > 0 {
		return due, sh.receiver.lastTopic
	}
	var first *worker
	for _, w := range sh.workers { // order-free: a minimum
		if len(w.jobs) > 0 && (first == nil || w.handle < first.handle) {
			first = w
		}
	}
	if first == nil {
		return clock.Never, nil
	}
	return due, first.topic
}

// sendProbe checks that the broker still runs and leads, by cancelling a
// receive that does not exist. That has no effect. But unlike a PING, it is
// rejected by a node that is no longer the leader.
func (sh *shared) sendProbe() {
	if due, topic := sh.probeAt(); sh.now >= due {
		m := wire.Receive{Topic: topic, ID: sh.rng.producerID(), Flags: wire.FlagReceiveCancel}
		sh.conn.buf = m.Append(sh.conn.buf)
		sh.conn.request(request{op: wire.OpSub, shared: true})
	}
}

func (sh *shared) deadline() clock.Instant {
	if sh.awake.len() > 0 {
		return sh.now
	}
	d, _ := sh.probeAt()
	return min(d, sh.receiver.alarms.deadline(), sh.settler.deadline(), sh.alarms.deadline(), sh.pollDeadline())
}

// onOK handles the OK of a request. The OK of a receive is ignored: the NOTICE
// that ends it has the outcome.
func (sh *shared) onOK(r *request, result []byte) error {
	switch {
	case r.settlement != nil:
		sh.conn.leaderRefusals = 0
		sh.settler.finish(r.settlement, Err{})
	case r.poller != nil:
		var cancelled wire.PollResult
		err := cancelled.Decode(result)
		r.poller.pollEnded(cancelled)
		return err
	}
	return nil
}

func (sh *shared) onErr(r *request, err Err) {
	switch {
	case r.settlement != nil:
		sh.settler.refused(r.settlement, err)
	case r.receive != nil:
		sh.receiver.onErr(r, err)
	case r.poller != nil:
		r.poller.pollEnded(nil)
	}
}

func (sh *shared) answerLost(r *request) {
	if r.settlement != nil {
		sh.settler.lost(r.settlement)
	}
	if r.poller != nil {
		r.poller.pollAt(sh.now, 0)
	}
}

func (sh *shared) connectionLost() {
	sh.settler.connectionLost()
	sh.receiver.connectionLost()
}

// end reports an outcome for everything, because the Core ends.
func (sh *shared) end(err Err) {
	var handles []Handle
	for h := range sh.workers { // order-free: sorted below
		handles = append(handles, h)
	}
	slices.Sort(handles)
	for _, h := range handles {
		sh.workers[h].end(err)
	}
	sh.awake = ring[*worker]{}
	sh.receiver.end(err)
	sh.settler.end(err)
}

// leaseMillis converts a lease to its wire format, in milliseconds. It returns
// false if the lease is out of range.
func leaseMillis(lease clock.Duration) (uint32, bool) {
	switch {
	case lease == 0:
		return wire.LeaseOfGroup, true
	case lease == NoLease:
		return 0, true
	case lease < 0 || lease > MaxLease:
		return 0, false
	}
	return uint32((lease + clock.Millisecond - 1).Millis()), true
}

func errLease(op wire.Op) Err {
	return Err{Reason: ReasonRefused, Op: op, Code: wire.CodeMutationNotPackable, Message: "a lease is from 0 to 12 hours: extend it for a longer job"}
}

// isTransient reports whether a request that failed with code is to be retried.
func isTransient(code wire.Code) bool {
	info, known := code.Info()
	return known && (info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader)
}

// mayHaveWorked reports whether a request that failed with code may still have
// taken effect.
func mayHaveWorked(code wire.Code) bool {
	info, known := code.Info()
	return !known || info.Outcome == wire.OutcomeUnknown
}

// formatStaysOld reports whether to give up a request because the log's format
// version is too old for it. The broker's error code says to retry, but a
// pinned version lasts until an operator acts. The first few failures are still
// retried, to cover the moment in which a new cluster raises its version.
func formatStaysOld(err *Err, failures int) bool {
	return failures >= quietFailures && reason.Of(err.Code, err.Message) == reason.FormatVersion
}

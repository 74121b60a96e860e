package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// env is what every part of Sessions works with: the configuration, the node,
// the applied state, and the time of the turn.
//
// Invariants:
//
//  1. now never decreases. It is the same for a whole turn.
//  2. Ops are proposed only while this node leads. Broker.Propose may still
//     refuse one.
type env struct {
	cfg    Config
	view   machine.View
	broker Broker
	reads  readIndex

	now        clock.Instant
	wall       clock.WallMillis
	leaseClock leaseClock
	leader     leadership
	ids        idCounter
	quota      quota
	delays     delays
	stopping   bool          // Stop was called
	retryAt    clock.Instant // when Tick repeats what was refused

	// proposal is the op that propose sends. It is a field so that proposing
	// allocates nothing.
	proposal op.Op
	headers  []byte // scratch, for the headers of a dead letter
	stats    Stats
	work     *work.Meter

	sets uint64 // counts the outcomes of Set ops
}

// beginTurn stores the turn's reading of the clock.
func (e *env) beginTurn(now clock.Reading) {
	assert(now.Mono >= e.now, "env invariant 1: the monotonic clock falls")
	e.now = now.Mono
	e.wall = now.Wall
	e.leaseClock.advance(now)
}

// propose proposes e.proposal. ref names the request that waits for the
// outcome.
func (e *env) propose(ref Ref) wire.Code {
	assert(e.leader.leading, "env invariant 2: an op is proposed by a node that does not lead")
	return e.broker.Propose(&e.proposal, ref)
}

// retryWithin makes Tick repeat what was refused, within d.
func (e *env) retryWithin(d clock.Duration) { e.retryAt = min(e.retryAt, e.now.Add(d)) }

// instantOf returns the instant at which log time reaches t, as far as that can
// be known now.
func (e *env) instantOf(t op.LogMillis) clock.Instant {
	now := e.broker.LogTime()
	if t <= now {
		return e.now
	}
	const longest = op.LogMillis(1 << 40) // the caller asks again then
	return e.now.Add(clock.Duration(min(t-now, longest)) * clock.Millisecond)
}

// readOnlyText says why a single node accepts no changes: it is starting, or it
// is between two leader epochs.
func (e *env) readOnlyText() string {
	if e.leader.leading {
		return "the broker begins its next leader epoch: try again in a moment"
	}
	return "the broker is starting: try again in a moment"
}

// assert panics when an invariant is broken; what names it.
func assert(ok bool, what string) {
	if !ok {
		panic("session: " + what)
	}
}

// sinceWritten returns the log time since the last applied entry was written.
func (e *env) sinceWritten() clock.Duration {
	_, _, written := e.view.Applied()
	return clock.Duration(max(e.broker.LogTime(), written)-written) * clock.Millisecond
}

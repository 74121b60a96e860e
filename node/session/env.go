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
	jobCluster uint64 // see SetJobCluster; 0 before the first epoch

	cfg        Config
	view       machine.View
	broker     Broker
	reads      readIndex
	nodeStatus nodeStatus

	now        clock.Instant
	wall       clock.WallMillis
	leaseClock leaseClock
	leader     leadership
	ids        idCounter
	quota      quota
	room       roomWaits
	delays     delays
	stopping   bool          // Stop was called
	onlyVoter  bool          // this node commits alone although Config.Quorum is set
	retryAt    clock.Instant // when Tick retries refused Leaves and dead letters

	erasuresBeginning []*op.Receipt // of the Begins of this epoch that are proposed and not applied, in order

	// proposal is the op that propose sends. It is a field so that proposing
	// allocates nothing.
	proposal  op.Op
	headers   []byte // scratch, for the headers of a dead letter
	unstamped []byte // scratch, for headers without a stamp
	labeled   []byte // scratch, for headers with a label
	stats     Stats
	work      *work.Meter

	sets uint64 // counts changes of settings, so that cached settings can be invalidated
}

// hasOtherVoters reports whether a commit needs a majority of several nodes.
func (e *env) hasOtherVoters() bool { return e.cfg.Quorum && !e.onlyVoter }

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

// retryWithin makes Tick retry the refused Leaves and dead letters after d at
// the latest.
func (e *env) retryWithin(d clock.Duration) { e.retryAt = min(e.retryAt, e.now.Add(d)) }

// instantOf estimates the monotonic instant at which log time will reach t. It
// returns the turn's time if t has passed.
func (e *env) instantOf(t op.LogMillis) clock.Instant {
	now := e.broker.LogTime()
	if t <= now {
		return e.now
	}
	const longest = op.LogMillis(1 << 40) // avoids overflow; a caller that wakes early asks again
	return e.now.Add(clock.Duration(min(t-now, longest)) * clock.Millisecond)
}

// ReadOnlyText says why a single node accepts no changes: it is starting, or it
// is between two leader epochs.
func (e *env) ReadOnlyText() string {
	if e.leader.leading {
		return "the broker begins its next leader epoch: try again in a moment"
	}
	return "the broker is starting: try again in a moment"
}

// assert panics unless ok. The parameter what describes the broken invariant.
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

// notLeading begins the text of STALE_LEADER_EPOCH.
const notLeading = "this node does not lead: find the leader again"

// leadership is who leads the cluster, as far as this node knows.
type leadership struct {
	leading bool     // this node leads
	id      uint16   // the leader's node id, or wire.NoLeader if it is unknown
	epoch   op.Epoch // the leader's epoch
	addr    string   // client address of the leader, empty: not known
	refusal string   // the text of STALE_LEADER_EPOCH
	lost    uint32   // how often this node ceased to lead
}

// set stores who leads, and reports whether that has changed.
func (l *leadership) set(id uint16, epoch op.Epoch, addr string) (changed bool) {
	if l.id == id && l.epoch == epoch && l.addr == addr {
		return false
	}
	l.id = id
	l.epoch = epoch
	l.addr = addr
	l.refusal = notLeading
	if addr != "" {
		l.refusal += "; leader=" + addr
	}
	return true
}

// hint returns what a client is told about the leader. node is this node's id.
func (l *leadership) hint(node uint16) wire.LeaderHint {
	return wire.LeaderHint{NodeID: node, LeaderID: l.id, LeaderEpoch: uint64(l.epoch), Addr: []byte(l.addr)}
}

// idCounter hands out the member and delivery ids of one leader epoch.
//
// Invariant 1: an id is handed out once, unless the run of deliveries that it
// was meant for is rolled back.
type idCounter struct {
	epoch      op.Epoch
	members    uint64
	deliveries uint64
}

// idsMax is how many ids of each kind an epoch has.
const idsMax = 1<<op.IDCounterBits - 1

// nextMember returns a new member id.
func (c *idCounter) nextMember() op.MemberID {
	assert(c.members < idsMax, "id counter: the member ids are used up")
	c.members++
	return op.MemberID(op.MakeID(c.epoch, c.members))
}

// usedUp reports whether the epoch has run out of member ids or of delivery
// ids.
func (c *idCounter) usedUp() bool { return c.members >= idsMax || c.deliveries >= idsMax }

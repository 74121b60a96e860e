package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// pulls answers PULLs with messages, and executes CREDIT, which says how many
// may be sent.
type pulls struct {
	*env
	conns      *connections
	deliveries *deliveries
	serving    serving // the PULL that is being served
	skipped    int     // consecutive turns in which PULLs have yielded

	unconfirmed container.FIFO[*clientConn] // their first PULLs wait for a round
}

// pull executes PULL: it joins the queue of its connection.
func (ps *pulls) pull(r request, payload []byte) {
	var p wire.Pull
	if err := p.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	m := r.member(p.SubscriptionID)
	switch {
	case m == nil:
		return
	case m.id != op.MemberID(p.MemberID):
		r.refuse(wire.CodeUnknownMember, textNoMember)
		return
	case p.MembershipEpoch != m.membership || p.AssignmentEpoch != m.assignment:
		r.refuse(wire.CodeStaleGeneration, textStaleEpoch)
		return
	case !m.ownsExactly(p.OwnershipEpochs):
		r.refuse(wire.CodeNotOwner, "ownership_epochs do not match the partitions that this member owns: stop working on all others")
		return
	}
	c := r.c
	if c.pulls == nil {
		c.pulls = new(pullQueue)
	}
	q := c.pulls
	if q.n == len(q.list) {
		r.refuse(wire.CodeMaxWaitingPulls, "8 PULLs of this connection are already waiting: wait for their answers")
		return
	}
	q.list[q.n] = pull{
		n: r.n, subID: p.SubscriptionID, retryAt: clock.Never, minBytes: p.MinBytes, maxBytes: p.MaxBytes,
		waitMs: p.WaitMs, maxMsgs: p.MaxMsgs, arrived: ps.reads.Mark(),
	}
	q.n++
	ps.stats.WaitingPulls++
	if q.n == 1 {
		ps.serveAll(c)
	}
}

// ownsExactly reports whether epochs are those of the partitions that the
// member was told it owns.
func (m *member) ownsExactly(epochs wire.EpochList) bool {
	k := 0
	for _, gp := range m.partitions {
		if !gp.delivering() {
			continue
		}
		if k == epochs.Len() || epochs.At(k) != uint64(gp.epoch) {
			return false
		}
		k++
	}
	return k == epochs.Len()
}

// endWait answers the connection's PULLs before a request of another kind.
func (ps *pulls) endWait(c *clientConn) {
	if !c.hasPulls() {
		return
	}
	for k := range c.pulls.n {
		c.pulls.list[k].mustAnswer = true
	}
	ps.serveAll(c)
}

// awaitsRound reports whether the PULL that is being served has to wait until a
// majority has confirmed this leader. A MSG does not wait for its op, so a
// deposed leader would otherwise send what its successor has settled.
func (ps *pulls) awaitsRound() bool {
	v := &ps.serving
	// While ops are refused no MSG leaves, and no round may be answered.
	if v.sent.messages > 0 || ps.broker.Refusing() != wire.CodeOK || ps.reads.LedAt(v.pull.arrived) {
		return false
	}
	v.unconfirmed = true
	v.retryAt = min(v.retryAt, ps.now.Add(retryPause))
	if c := v.m.conn; !c.inRound {
		c.inRound = true
		ps.unconfirmed.Push(c)
	}
	return true
}

// wakeUnconfirmed wakes the PULLs that wait for a round.
func (ps *pulls) wakeUnconfirmed() {
	for !ps.unconfirmed.Empty() {
		if c := ps.unconfirmed.Pop(); c.inRound {
			c.inRound = false
			c.wakePull()
		}
	}
}

// pullVisits is the fixed cost of serving a PULL, in visits of the work meter.
// Its partitions and messages are counted separately.
const pullVisits = 4

// Limits of yield.
const (
	backlogOps = work.EntriesMax
	skippedMax = 16
)

// yield reports whether PULLs skip this turn, so that committed ops can be
// applied. PULLs can propose more ops than a turn applies, and all other ops
// would queue behind them. A stalled disk does not make PULLs yield.
func (ps *pulls) yield() bool {
	return ps.skipped < skippedMax && ps.work.Full(work.Apply) && ps.broker.Pending() > backlogOps
}

// mayServe reports whether a PULL that was woken is to be served in this turn.
func (ps *pulls) mayServe() bool {
	return !ps.conns.toPull.Empty() && !ps.work.Full(work.Pulls) && !ps.yield()
}

func (ps *pulls) endTurn() {
	if ps.yield() {
		ps.skipped++
	} else {
		ps.skipped = 0
	}
}

// serveWoken serves the PULLs that were woken, as many as this turn may.
func (ps *pulls) serveWoken() {
	for ps.mayServe() {
		c := ps.conns.toPull.Pop()
		if !c.inPull {
			continue // it has closed meanwhile
		}
		c.inPull = false
		ps.work.Step(work.Pulls, "waiting PULL")
		ps.work.Visit(pullVisits)
		c.Update()
		if c.State() == conn.Ready && ps.leader.leading {
			ps.serveAll(c)
		}
	}
}

// serveAll answers the connection's PULLs in their order, until one has to
// wait.
func (ps *pulls) serveAll(c *clientConn) {
	for c.hasPulls() {
		p := c.pulls.first()
		if !p.waiting {
			p.waiting = true
			p.deadline = ps.now.Add(min(clock.Duration(p.waitMs)*clock.Millisecond, ps.cfg.PollMaxWait))
		}
		r := request{c, p.n}
		m := c.member(p.subID)
		switch {
		case m == nil || m.leaving:
			c.removePull(0)
			r.refuse(wire.CodeUnknownMember, textNoMember)
			continue
		case m.group == nil:
			c.removePull(0)
			r.refuse(wire.CodeUnknownTopic, textTopicGone)
			continue
		case c.OutputFull():
			p.retryAt = ps.now.Add(retryPause)
			c.CheckBy(p.retryAt)
			return
		case ps.yield():
			c.pullLater()
			return
		}
		if waits := ps.serve(m, p); waits {
			c.CheckBy(c.pulls.nextTimeout())
			return
		}
		m.recordActivity()
		c.removePull(0)
		switch v := &ps.serving; v.code {
		case wire.CodeOK:
			r.ok()
		case wire.CodeMessageExceedsCredit:
			r.refuseOversized(v.oversized)
		default:
			r.refuse(v.code, v.text)
		}
	}
}

// pull is a PULL without an answer.
type pull struct {
	n        uint64 // the request's number in the connection's ring
	subID    uint16
	maxMsgs  uint16
	maxBytes uint32
	minBytes uint32
	waitMs   uint16
	arrived  quorum.Mark

	waiting    bool          // deadline is set: it is the first of the queue
	mustAnswer bool          // it may not wait for more messages
	deadline   clock.Instant // end of the wait
	retryAt    clock.Instant // when something else may have become due
	readyBytes uint64        // bytes that may be due, counted up to minBytes
	countAt    clock.Instant // when to count again what is due
}

// pullQueue holds the PULLs of a connection. The first one waits for messages,
// the others wait for it.
type pullQueue struct {
	list [wire.MaxWaitingPulls]pull
	n    int
}

func (q *pullQueue) first() *pull { return &q.list[0] }

// removePull removes the PULL at k.
func (c *clientConn) removePull(k int) {
	q := c.pulls
	c.conns.stats.WaitingPulls--
	assert(k < q.n, "a PULL is removed that is not there")
	copy(q.list[k:], q.list[k+1:q.n])
	q.n--
}

// nextTimeout returns when the first PULL has to be served again.
func (q *pullQueue) nextTimeout() clock.Instant {
	switch p := q.first(); {
	case q.n == 0:
		return clock.Never
	case p.mustAnswer:
		return p.retryAt
	default:
		return min(p.deadline, p.retryAt)
	}
}

// hasPulls reports whether the connection has unanswered PULLs.
func (c *clientConn) hasPulls() bool { return c.pulls != nil && c.pulls.n > 0 }

// wakePull makes EndTurn serve the connection's first PULL, whatever its
// min_bytes.
func (c *clientConn) wakePull() {
	if c.hasPulls() {
		p := c.pulls.first()
		p.readyBytes = uint64(p.minBytes)
		c.pullLater()
	}
}

// pullLater makes EndTurn serve the connection's first PULL.
func (c *clientConn) pullLater() {
	if !c.inPull {
		c.inPull = true
		c.conns.toPull.Push(c)
	}
}

// endEpoch forgets the connection's subscriptions and refuses its PULLs: their
// leader epoch is over.
func (c *clientConn) endEpoch() {
	c.subs = nil
	for c.hasPulls() {
		r := request{c, c.pulls.first().n}
		c.removePull(0)
		r.refuseEpochOver()
	}
}

// refusePulls refuses the PULLs of a subscription that is no longer a member.
func (c *clientConn) refusePulls(subID uint16, code wire.Code, text string) {
	if c.pulls == nil {
		return
	}
	for k := 0; k < c.pulls.n; {
		if p := c.pulls.list[k]; p.subID == subID {
			c.removePull(k)
			request{c, p.n}.refuse(code, text)
			continue
		}
		k++
	}
	c.wakePull()
}

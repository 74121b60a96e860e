package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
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

package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// Time limits of the protocol (protocol.md, broker.md).
const (
	authMax      = clock.Duration(wire.AuthTimeoutMillis) * clock.Millisecond      // until CONNECT succeeds
	keepaliveMax = clock.Duration(wire.KeepaliveTimeoutMillis) * clock.Millisecond // without a frame
	silentMax    = 10 * clock.Second                                               // without a sign of life of a member
	heldMax      = 5 * clock.Second                                                // that an expiry waits for frames that are held back
	revokeMax    = 10 * clock.Second                                               // until a REVOKE is confirmed
)

// ending is something with a deadline: a lease, or an ownership that is being
// revoked. By lateMax after the deadline the node must have proposed the op
// that ends it. So it must be over once all ops proposed by then are applied.
type ending struct {
	turn      int      // the first turn more than lateMax after its deadline, or 0
	epoch     op.Epoch // of the leader; its leases and revokes end with it, even if their owner resumes
	partition latePartition
	sequence  op.Sequence    // of a lease
	delivery  op.DeliveryID  // likewise
	lease     clock.Duration // likewise
	heldUntil clock.Instant  // the deadline that heldLimit last gave the lease
}

// isOver reports whether a deadline has passed so long ago that the applied
// state must reflect it.
func (l *lateWatch) isOver(late clock.Duration, turn *int) bool {
	if late <= lateMax {
		return false
	}
	if *turn == 0 {
		*turn = l.turn
	}
	return l.applied.turn >= *turn
}

func (l *lateWatch) addLease(p *latePartition, m *wire.Msg, lease clock.Duration) {
	l.leases.Push(l.leaseNow.Add(lease), ending{
		epoch: l.leaderEpoch(), lease: lease, partition: *p, sequence: op.Sequence(m.Sequence), delivery: op.DeliveryID(m.DeliveryID),
	})
}

func (l *lateWatch) addRevoke(p *latePartition) {
	l.revokes.Push(l.leaseNow.Add(revokeMax), ending{epoch: l.leaderEpoch(), partition: *p})
}

func (l *lateWatch) leaderEpoch() op.Epoch {
	_, epoch, _ := l.node.process.Machine().View().Applied()
	return epoch
}

// checkEndings looks for leases, revokes and members that should have ended.
func (l *lateWatch) checkEndings() {
	v := l.node.process.Machine().View()
	for l.leases.Len() > 0 && l.isOver(l.leaseNow.Sub(l.leases.Due()), &l.leases.First().turn) {
		limit, e := l.leases.Due(), l.leases.Pop()
		o, _ := v.Owner(e.partition.group, e.partition.partition)
		at := l.renewed[uint64(e.delivery)].Add(e.lease)
		if at <= limit {
			at = l.heldLimit(o.Member, &e, limit)
		}
		if at > limit {
			e.turn = 0
			l.leases.Push(at, e)
			continue
		}
		delete(l.renewed, uint64(e.delivery))
		d, ok := v.Delivery(e.partition.group, e.partition.partition, e.sequence)
		isOut := ok && d.Delivery == e.delivery && d.State == machine.DeliveryOut && o.Epoch == e.partition.epoch
		if isOut && e.epoch == l.leaderEpoch() && !l.w.Waived(PropertyLate, "a lease ends in time",
			waiver.When(o.Revoking, "the partition is being revoked"), waiver.When(l.isRejected(e.delivery), "a reject is under way"),
		) {
			l.fail("the lease of delivery %x ended %d ms ago, and its owner still has it", e.delivery, l.leaseNow.Sub(limit).Millis())
		}
	}
	for l.revokes.Len() > 0 && l.isOver(l.leaseNow.Sub(l.revokes.Due()), &l.revokes.First().turn) {
		limit, e := l.revokes.Due(), l.revokes.Pop()
		if o, ok := v.Owner(e.partition.group, e.partition.partition); ok && o.Epoch == e.partition.epoch && e.epoch == l.leaderEpoch() {
			if at := l.revokeLimit(o, e.partition.partition, limit); at > limit {
				e.turn = 0
				l.revokes.Push(at, e)
				continue
			}
			l.fail("partition %d of group %d was to be given up %d ms ago, and still has its owner",
				e.partition.partition, e.partition.group, l.leaseNow.Sub(limit).Millis())
		}
	}
	for _, c := range l.conns {
		if l.leaseNow.Sub(c.heardAt) > silentMax {
			l.checkSilence(v, c)
		}
	}
}

// heldLimit returns the deadline of a lease if the node may have held back its
// owner's frames, or else limit. A renewal among them begins a lease that late.
// Only another renewal earns the lease this time again.
func (l *lateWatch) heldLimit(owner op.MemberID, e *ending, limit clock.Instant) clock.Instant {
	c, _ := l.subOf(owner)
	held := c == nil || c.heldAt.Add(e.lease) > limit || slices.ContainsFunc(c.requests.All(), lateRequest.mayHoldBack)
	if !held || limit == e.heldUntil {
		return limit
	}
	e.heldUntil = limit.Add(heldMax + e.lease)
	return e.heldUntil
}

// isRejected reports whether a NACK that rejects the delivery has no answer
// yet: its record may have to be read.
func (l *lateWatch) isRejected(id op.DeliveryID) bool {
	return slices.ContainsFunc(l.conns, func(c *lateConn) bool {
		return slices.ContainsFunc(c.requests.All(), func(q lateRequest) bool { return q.rejects == uint64(id) })
	})
}

// checkSilence looks for members of a silent connection that should have been
// removed.
func (l *lateWatch) checkSilence(v machine.View, c *lateConn) {
	for _, s := range c.subs {
		if s.epoch != l.leaderEpoch() {
			continue // it is away for the grace, or has resumed elsewhere
		}
		for i := range s.owned {
			p := &s.owned[i]
			if o, ok := v.Owner(p.group, p.partition); ok && uint64(o.Member) == s.member && l.isOver(l.leaseNow.Sub(c.heardAt)-silentMax, &c.silentTurn) {
				l.fail("member %x is silent for %d ms, and still owns partition %d", s.member, l.leaseNow.Sub(c.heardAt).Millis(), p.partition)
			}
		}
	}
}

// heldGroup is a group whose first assignment of the epoch is due.
type heldGroup struct {
	id   op.GroupID
	hold op.LogMillis  // when the hold ends; it tells the holds of two epochs apart
	at   clock.Instant // since when, by Health.Served
	turn int           // the first turn more than lateMax after that, or 0
}

// checkHeld looks for groups whose members have waited too long for their
// partitions since the node started.
func (l *lateWatch) checkHeld(v machine.View) {
	now := l.logTime(v)
	var held []heldGroup
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		if g.HoldUntil == 0 || g.HoldUntil > now || !slices.ContainsFunc(g.Members, l.isTold) {
			continue
		}
		h := heldGroup{id: g.ID, hold: g.HoldUntil, at: l.health.Served}
		if i := slices.IndexFunc(l.held, func(o heldGroup) bool { return o.id == h.id && o.hold == h.hold }); i >= 0 {
			h = l.held[i]
		}
		if l.isOver(l.health.Served.Sub(h.at), &h.turn) {
			l.fail("the members of group %s wait for their partitions, %d ms after the node has waited for others to come back",
				g.Name, l.health.Served.Sub(h.at).Millis())
		}
		held = append(held, h)
	}
	l.held = held
}

// isTold reports whether a connection was told that it is the member. A Join
// that was answered with QUORUM_LOST makes a member that nobody waits for.
func (l *lateWatch) isTold(member op.MemberID) bool {
	_, s := l.subOf(member)
	return s != nil
}

// onHeartbeat runs when a HEARTBEAT is answered with OK. The node has executed
// it between reading and answering it.
func (l *lateWatch) onHeartbeat(c *lateConn, q *lateRequest) {
	if s := c.sub(q.sub); s != nil {
		s.mayBeSilent = s.mayBeSilent || l.mono.Sub(s.aliveAt) > silentMax-lateMax
		s.aliveAt = q.readAt
	}
}

// checkRemoval checks a Leave that removes a member as vanished. That is wrong
// if its connection is open and its HEARTBEATs came in time. The same op also
// removes a member that has lost its right, but only guests lose rights, and
// the shadow does not follow their topics.
func (l *lateWatch) checkRemoval(member op.MemberID) {
	c, s := l.subOf(member)
	if s == nil || l.w.Waived(PropertyMemberKept, "a live member stays",
		c.ifIgnored(), c.ifRefused(), waiver.When(s.mayBeSilent, "it was silent once"),
	) {
		return
	}
	if silent := l.mono.Sub(s.aliveAt); silent < silentMax-lateMax {
		l.w.Note(PropertyMemberKept, "member %x is removed, though its connection is open and it gave a sign of life %d ms ago", member, silent.Millis())
	}
}

// subOf returns the subscription that was given the member id, or nil.
// Subscriptions of earlier epochs have ended, though their members may have
// resumed.
func (l *lateWatch) subOf(member op.MemberID) (*lateConn, *lateSub) {
	for _, c := range l.conns {
		for _, s := range c.subs {
			if s.member == uint64(member) && s.epoch == l.leaderEpoch() {
				return c, s
			}
		}
	}
	return nil, nil
}

// checkBlame checks that a member costs no attempt if it is lost just as the
// node goes on after a pause. It may only have given up waiting, unless it has
// joined since.
func (l *lateWatch) checkBlame(o *op.Op) {
	if l.mono >= l.blamesFrom {
		return
	}
	if o.Kind == op.KindJoin {
		l.joinedSince = append(l.joinedSince, o.Member)
	}
	if o.Kind == op.KindLeave && o.Cause == op.CauseSuspects && o.Suspects() > 0 && !slices.Contains(l.joinedSince, o.Member) {
		l.w.Fail(PropertyLeaseCharge, "member %x is lost just after a pause of the node, and is blamed for %d messages", o.Member, o.Suspects())
	}
}

// finishWatch follows the leases of a subscription with FINISH. A partition
// must not be taken from it while one runs, and must be taken soon after the
// last one (broker.md, "Rebalance").
type finishWatch struct {
	// unbroken has the deliveries that the client has not settled, and has
	// renewed in time so far.
	unbroken map[uint64]unbrokenLease
	// mayRunUntil is the latest end of a lease in each partition, on the
	// lease clock.
	mayRunUntil map[op.PartitionID]clock.Instant
	longest     clock.Duration // of its leases
}

type unbrokenLease struct {
	partition op.PartitionID
	epoch     op.OwnershipEpoch
	length    clock.Duration
	until     clock.Instant // at least; by mono
}

// namedDelivery is the delivery that an ACK or NACK names.
type namedDelivery struct {
	delivery  uint64
	partition op.PartitionID
}

func newFinishWatch(told *wire.SubResult) *finishWatch {
	return &finishWatch{
		unbroken: map[uint64]unbrokenLease{}, mayRunUntil: map[op.PartitionID]clock.Instant{},
		longest: clock.Duration(told.LeaseMillis) * clock.Millisecond,
	}
}

// onFinishMsg runs for a MSG whose lease lasts at most longest.
func (l *lateWatch) onFinishMsg(f *finishWatch, m *wire.Msg, longest clock.Duration) {
	if f == nil {
		return
	}
	p, length := op.PartitionID(m.Partition), l.w.leases.sent[m.DeliveryID].lease-stage.Rounding
	f.unbroken[m.DeliveryID] = unbrokenLease{p, op.OwnershipEpoch(m.OwnershipEpoch), length, l.mono.Add(length)}
	f.longest = max(f.longest, longest)
	f.mayRunUntil[p] = l.leaseNow.Add(f.longest)
}

// onFinishSettle runs when the node reads an ACK or NACK that ends a delivery.
func (c *lateConn) onFinishSettle(sub uint16, delivery uint64) {
	if s := c.sub(sub); s != nil && s.finish != nil {
		delete(s.finish.unbroken, delivery)
	}
}

// onFinishOK runs when a request is answered with OK. The node has executed it
// between reading and answering it.
func (l *lateWatch) onFinishOK(c *lateConn, q *lateRequest) {
	s := c.sub(q.sub)
	if q.renews.delivery == 0 || s == nil || s.finish == nil {
		return
	}
	f := s.finish
	f.mayRunUntil[q.renews.partition] = l.leaseNow.Add(f.longest)
	if u, ok := f.unbroken[q.renews.delivery]; ok && l.mono < u.until {
		u.until = q.readAt.Add(u.length)
		f.unbroken[q.renews.delivery] = u
	}
}

// onFinishAnswer runs for any answer. A delivery of an earlier leader gets a
// lease when its member names it, even in a request that is then refused.
func (l *lateWatch) onFinishAnswer(c *lateConn, q *lateRequest) {
	s, id := c.sub(q.sub), q.settles.delivery
	if id != 0 && s != nil && s.finish != nil && id < op.MakeID(s.epoch, 1) {
		s.finish.mayRunUntil[q.settles.partition] = l.leaseNow.Add(s.finish.longest)
	}
}

// revokeLimit returns when the revoke of a partition has to end, if that is
// later than limit.
func (l *lateWatch) revokeLimit(o machine.OwnerView, p op.PartitionID, limit clock.Instant) clock.Instant {
	_, s := l.subOf(o.Member)
	if s == nil || s.finish == nil {
		return limit
	}
	if at := s.finish.mayRunUntil[p].Add(revokeMax); at > limit {
		l.w.Coverage.Reach("sim.move_waited")
		return at
	}
	return limit
}

// checkTakenAway checks a Revoked that the owner has not confirmed. No plan
// with FINISH lasts as long as revoke_max_ms.
func (l *lateWatch) checkTakenAway(v machine.View, o *op.Op) {
	c, s := l.subOf(o.Member)
	if s == nil || s.finish == nil {
		return
	}
	now, _ := v.Owner(o.Group, o.Partition)
	for _, id := range sortedKeys(s.finish.unbroken) {
		u := s.finish.unbroken[id]
		if u.partition != o.Partition || u.epoch+1 != now.Epoch || l.mono >= u.until {
			continue
		}
		if !l.w.Waived(PropertyMoveWaits, "a partition waits for a handler", waiver.When(c.ignored, "the requests are not known")) {
			l.w.Note(PropertyMoveWaits, "partition %d is taken from member %x, whose lease of delivery %x runs for %d ms more",
				o.Partition, o.Member, id, u.until.Sub(l.mono).Millis())
		}
		return
	}
}

package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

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

// renewal is the delivery that a PROGRESS names.
type renewal struct {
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

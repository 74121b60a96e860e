package machine

import (
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// deal applies one round of a shared group. The leader planned it from an
// earlier state, so each step is checked again, and one that no longer fits has
// no effect. The leader looks up what became of each.
func (m *Machine) deal(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g == nil || g.shared == nil {
		res.refuse(wire.CodeUnknownGroup, "the group was deleted")
		return
	}
	m.work.Visit(o.Steps())
	var q queue
	for i := range o.Steps() {
		s := o.Step(i)
		if uint16(s.Partition) >= g.partitions || s.Sequence == 0 || s.Sequence > m.topics.lastSeq(g.topic, s.Partition) {
			continue
		}
		if q.lane == nil || q.part != s.Partition {
			q = m.changeQueue(g, s.Partition)
		}
		if !g.shared.byKey {
			s.Key = 0
		}
		if q.step(&s, o.Delivery+op.DeliveryID(i)) {
			res.Count++
		}
	}
}

// step applies one step, and reports whether it had an effect.
func (q queue) step(s *op.Step, id op.DeliveryID) bool {
	c, seq := q.c, s.Sequence
	switch s.Action {
	case op.ActionLease:
		if seq == c.next || c.deferred.has(seq) {
			return q.leaseFirst(s, id)
		}
		return q.leaseAgain(s, id)
	case op.ActionRenew:
		n := q.m.ledger.find(c, seq)
		if n == 0 || !q.m.ledger.at(n).isOutTo(s.Receive) {
			return false
		}
		e := q.m.ledger.at(n)
		q.setDeadline(e, s.LeaseMillis)
		e.marks |= markRepeated
		return true
	case op.ActionBlock:
		return q.park(seq, s.Key)
	default:
		if seq != c.next {
			return false
		}
		if s.Action == op.ActionDefer {
			due := q.m.delays.schedules[partitionKey{q.g.topic, q.part}].dueTime(seq)
			q.m.delays.addDeferred(q.g, c, Delayed{seq, max(due, q.m.delayTime(), 1)})
		} else {
			c.start++ // skipped: neither delivered nor dropped (M5)
		}
		q.m.moveTo(q.g, q.part, c, seq+1)
		return true
	}
}

// leaseFirst leases a message that was never delivered. If its key is taken by
// now, it is parked instead, so that the steps behind it leave no gap.
func (q queue) leaseFirst(s *op.Step, id op.DeliveryID) bool {
	c, seq := q.c, s.Sequence
	key, parked := q.keyOf(seq)
	place := member{seq, true}
	if !parked {
		key, place = s.Key, behindAll
	}
	if c.count == wire.MaxUnsettled {
		return false
	}
	if !q.mayLease(key, place, seq, s.Receive) {
		q.park(seq, key)
		return false
	}

	q.hold(key)
	e := q.m.ledger.add(c, q.g.id, q.part, seq)
	if seq == c.next {
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else {
		q.m.delays.removeDeferred(q.g, c, seq)
	}
	if parked {
		q.leave(key, place)
	}
	if key != 0 {
		q.join(key, member{seq: seq})
	}
	q.beginLease(e, s, id)
	q.list(e, key)
	return true
}

// leaseAgain leases a message that waits for its next attempt.
func (q queue) leaseAgain(s *op.Step, id op.DeliveryID) bool {
	n := q.m.ledger.find(q.c, s.Sequence)
	if n == 0 {
		return false
	}
	e := q.m.ledger.at(n)
	key, _ := q.keyOf(e.seq)
	if e.state != DeliveryWaiting || e.due > q.m.logTime || !q.mayLease(key, member{seq: e.seq}, e.seq, s.Receive) {
		return false
	}
	q.unlist(e, key)
	if e.attempts > 0 {
		q.c.retries++
	}
	q.beginLease(e, s, id)
	q.list(e, key)
	return true
}

// mayLease reports whether order by key lets a receive have a message that has
// a place among those of its key: it is the first, or the receive has the one
// before it.
func (q queue) mayLease(key op.KeyHash, place member, seq op.Sequence, receive op.ReceiveID) bool {
	if key == 0 {
		return true
	}
	before, ok := q.before(key, place)
	if !ok {
		return true
	}
	// A delayed message may join its key behind a later one. As entries the two
	// would change places.
	return !before.parked && before.seq < seq && q.entry(before.seq).isOutTo(receive)
}

func (q queue) beginLease(e *ledgerEntry, s *op.Step, id op.DeliveryID) {
	if e.attempts < math.MaxUint16 {
		e.attempts++
	}
	e.delivery = id
	e.ownership = op.OwnershipEpoch(s.Receive)
	e.state = DeliveryOut
	e.due = q.m.deadline(s.LeaseMillis)
	e.marks &^= markExpired | markRepeated
}

// deadline returns the end of a lease that begins now. Log time is rounded
// down, so a whole lease needs one millisecond more.
func (m *Machine) deadline(leaseMillis uint32) op.LogMillis {
	if leaseMillis == 0 {
		return m.leaseTime()
	}
	return m.leaseTime() + op.LogMillis(min(leaseMillis, wire.MaxLeaseMillis)) + 1
}

// setDeadline makes an entry Out until a lease from now is over.
func (q queue) setDeadline(e *ledgerEntry, leaseMillis uint32) {
	key, _ := q.keyOf(e.seq)
	q.unlist(e, key)
	e.state = DeliveryOut
	e.due = q.m.deadline(leaseMillis)
	q.list(e, key)
}

// park lets a message that was never delivered wait among those of its key. If
// the key is free by now, the message is ready at once.
func (q queue) park(seq op.Sequence, key op.KeyHash) bool {
	c := q.c
	if _, parked := q.keyOf(seq); key == 0 || parked || seq != c.next && !c.deferred.has(seq) {
		return false
	}
	q.hold(key)
	if seq == c.next {
		q.m.delays.addDeferred(q.g, c, Delayed{seq, dueBlocked})
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else {
		c.deferred.reschedule(seq, dueBlocked)
	}
	q.join(key, member{seq, true})
	q.free(key)
	return true
}

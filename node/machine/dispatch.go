package machine

import (
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// dispatch applies one dispatch batch of a shared group: a list of steps, each
// of which leases, renews, parks, defers or skips one message. The leader
// planned the batch from an earlier state, so each step is checked again, and
// one that no longer fits has no effect. The leader reads the outcomes from the
// View.
func (m *Machine) dispatch(o *op.Op, res *Result) {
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
		if q.queueIndex == nil || q.part != s.Partition {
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
		if n == 0 || !q.m.ledger.at(n).isLeasedTo(s.Receive) {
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

// leaseFirst leases a message that was never delivered. If another message of
// its key blocks it by now, it is parked instead. That still advances the
// cursor, which the later steps of the batch rely on.
func (q queue) leaseFirst(s *op.Step, id op.DeliveryID) bool {
	c, seq := q.c, s.Sequence
	key, parked := q.keyOf(seq)
	position := job{seq, true}
	if !parked {
		key, position = s.Key, behindAll
	}
	if c.count == wire.MaxUnsettled {
		return false
	}
	if !q.mayLease(key, position, seq, s.Receive) {
		q.park(seq, key)
		return false
	}

	q.blockKey(key)
	e := q.m.ledger.add(c, q.g.id, q.part, seq)
	if seq == c.next {
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else {
		q.m.delays.removeDeferred(q.g, c, seq)
	}
	if parked {
		q.leave(key, position)
	}
	if key != 0 {
		q.join(key, job{seq: seq})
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
	if e.state != DeliveryWaiting || e.due > q.m.logTime || !q.mayLease(key, job{seq: e.seq}, e.seq, s.Receive) {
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

// mayLease reports whether order by key allows a receive to lease the message
// seq, which has the given position among the jobs of its key. It does if the
// message is the first of its key, or if the same receive holds the one before.
func (q queue) mayLease(key op.KeyHash, position job, seq op.Sequence, receive op.ReceiveID) bool {
	if key == 0 {
		return true
	}
	before, ok := q.before(key, position)
	if !ok {
		return true
	}
	// A delayed message may join its key behind one with a higher sequence.
	// Entries are ordered by sequence, so leasing it would swap the two.
	return !before.parked && before.seq < seq && q.entry(before.seq).isLeasedTo(receive)
}

func (q queue) beginLease(e *ledgerEntry, s *op.Step, id op.DeliveryID) {
	if e.attempts < math.MaxUint16 {
		e.attempts++
	}
	e.delivery = id
	// A shared group has no ownership epochs: the field holds the receive id.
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

// setDeadline puts an entry in flight, with a lease that begins now.
func (q queue) setDeadline(e *ledgerEntry, leaseMillis uint32) {
	key, _ := q.keyOf(e.seq)
	q.unlist(e, key)
	e.state = DeliveryOut
	e.due = q.m.deadline(leaseMillis)
	q.list(e, key)
}

// park queues a message that was never delivered behind the others of its key.
// If the key is free by now, the message is ready at once.
func (q queue) park(seq op.Sequence, key op.KeyHash) bool {
	c := q.c
	if _, parked := q.keyOf(seq); key == 0 || parked || seq != c.next && !c.deferred.has(seq) {
		return false
	}
	q.blockKey(key)
	if seq == c.next {
		q.m.delays.addDeferred(q.g, c, Delayed{seq, dueBlocked})
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else {
		c.deferred.reschedule(seq, dueBlocked)
	}
	q.join(key, job{seq, true})
	q.unblockKey(key)
	return true
}

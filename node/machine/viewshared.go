package machine

import "github.com/mortarmq/mortarmq/node/op"

// QueueView reads one partition of a shared group. It is valid until the next
// Apply. All times are log times.
type QueueView struct {
	m *Machine
	l *queueIndex
	c cursor

	Last op.Sequence // of the partition
}

// emptyQueueIndex is the queueIndex of a partition that has had no dispatch.
var emptyQueueIndex queueIndex

// Queue returns a partition of a group that exists.
func (v View) Queue(id op.GroupID, p op.PartitionID) QueueView {
	g := v.m.groups.find(id)
	q := QueueView{m: v.m, l: g.shared.queueIndex(p), c: g.cursor(p), Last: v.m.topics.lastSeq(g.topic, p)}
	if q.l == nil {
		q.l = &emptyQueueIndex
	}
	return q
}

// NextFirst returns the lowest sequence that the group has not reached.
func (q *QueueView) NextFirst() op.Sequence { return q.c.next }

// Handed returns the number of unacked messages: delivered, and not settled.
func (q *QueueView) Handed() int { return int(q.c.count) }

// Parked returns how many messages were passed over because of their keys, and
// are not delivered yet.
func (q *QueueView) Parked() int { return q.l.parked }

func following(s *pairSet, d Delayed) (Delayed, bool) {
	p, ok := s.ceiling(keyValue{uint64(d.Due), uint64(d.Sequence) + 1})
	return Delayed{op.Sequence(p.value), op.LogMillis(p.key)}, ok
}

// NextRetry returns the message that follows after among those that wait for
// their next attempt and for nothing else, by due time.
func (q *QueueView) NextRetry(after Delayed) (Delayed, bool) { return following(&q.l.waiting, after) }

// NextDeferred is View.NextDeferred without the blocked messages. The times are
// delay times.
func (q *QueueView) NextDeferred(after Delayed) (Delayed, bool) {
	if q.c.deferred == nil {
		return Delayed{}, false
	}
	d, ok := q.c.deferred.after(after)
	return d, ok && d.Due != dueBlocked
}

// Leases calls yield for the deliveries in flight, by their deadlines, until it
// returns false.
func (q *QueueView) Leases(yield func(DeliveryView) bool) {
	for x := range q.l.inFlight.from(0) {
		if d, _ := q.Delivery(op.Sequence(x.value)); !yield(d) {
			return
		}
	}
}

// Delivery is View.Delivery.
func (q *QueueView) Delivery(seq op.Sequence) (DeliveryView, bool) {
	n := q.m.ledger.find(&q.c, seq)
	if n == 0 {
		return DeliveryView{}, false
	}
	return q.m.viewShared(q.m.ledger.at(n)), true
}

// NextOfReceive returns the lowest message above after that is in flight under
// the id of a receive.
func (q *QueueView) NextOfReceive(id op.ReceiveID, after op.Sequence) (op.Sequence, bool) {
	p, ok := q.l.byReceive.ceiling(keyValue{uint64(id), uint64(after) + 1})
	return op.Sequence(p.value), ok && p.key == uint64(id)
}

// HasJoinedKey reports whether a message is known by its key.
func (q *QueueView) HasJoinedKey(seq op.Sequence) bool {
	key, _ := q.l.keyOf(seq)
	return key != 0
}

// KeyTaken reports whether the group has come to a message of a key, and has
// not settled it.
func (q *QueueView) KeyTaken(key op.KeyHash) bool {
	_, ok := q.l.firstOf(key)
	return ok
}

// NextOfKey returns the message that follows one of its key, or 0 if that is
// the last. ready reports whether one receive may have both at now.
func (q *QueueView) NextOfKey(seq op.Sequence, now op.LogMillis) (next op.Sequence, ready bool) {
	key, parked := q.l.keyOf(seq)
	if key == 0 {
		return 0, false
	}
	x, ok := q.l.after(key, job{seq, parked})
	if !ok {
		return 0, false
	}
	if x.parked {
		return x.seq, x.seq > seq
	}
	d, _ := q.Delivery(x.seq)
	return x.seq, d.State == DeliveryWaiting && d.Due <= now
}

func (m *Machine) viewShared(e *ledgerEntry) DeliveryView {
	d := e.view(e.ownership)
	d.Ownership = 0
	d.Receive = e.receive()
	d.Suspect = e.marks&markSuspect != 0
	if e.state == DeliveryOut {
		d.Due = m.logTimeOfDeadline(e.due)
	}
	return d
}

// Leases returns how many deliveries of all shared groups are in flight.
func (v View) Leases() int { return v.m.shared.tally.leases }

// Parked returns how many messages of all groups were passed over because of
// their keys, and are not delivered yet.
func (v View) Parked() int { return v.m.shared.tally.parked }

// Counts divides the unsettled messages of a shared group in one partition.
// Their sum is CursorView.Unsettled.
type Counts struct {
	Ready    uint64 // also those whose keys the group has not looked at yet
	InFlight uint64
	Delayed  uint64 // wait for a delay or a backoff
	Blocked  uint64 // are known to wait behind their keys
	Dead     uint64 // wait for their dead letters

	// OldestReady is the lowest of the ready messages that would be delivered
	// next, 0 if none is ready. OldestBlocked is the lowest blocked message
	// that was never delivered, or 0.
	OldestReady, OldestBlocked op.Sequence
}

// lagMax bounds the messages that Counts visits because they became due after
// the last op. The others count as delayed until the next one, a second later.
const lagMax = 1024

// Counts returns the counts of a shared group in a partition at now.
func (v View) Counts(id op.GroupID, p op.PartitionID, now op.LogMillis) (n Counts) {
	g := v.m.groups.find(id)
	if g == nil || g.shared == nil || uint16(p) >= g.partitions {
		return n
	}
	q := v.Queue(id, p)
	c, l := &q.c, q.l
	oldest := func(seq op.Sequence) {
		if n.OldestReady == 0 || seq < n.OldestReady {
			n.OldestReady = seq
		}
	}

	// Those that were delivered.
	v.m.work.Visit(1 + len(l.waiting.blocks)/blockMax)
	n.InFlight = uint64(l.inFlight.count)
	n.Dead = uint64(c.dead.count)
	n.Delayed = uint64(l.waiting.countFrom(uint64(now) + 1))
	n.Blocked = uint64(c.count) - n.InFlight - n.Dead - uint64(l.waiting.count)
	if d, ok := q.NextRetry(Delayed{}); ok && d.Due <= now {
		oldest(d.Sequence)
	}

	// Those that were passed over.
	now += v.Downtime()
	if d := c.deferred; d != nil {
		v.m.work.Visit(2 * len(d.byDue.blocks) / blockMax)
		blocked := d.byDue.countFrom(uint64(dueBlocked))
		n.Blocked += uint64(blocked)
		n.Delayed += uint64(d.byDue.countFrom(uint64(now)+1) - blocked)
		if first, ok := d.after(Delayed{Due: dueBlocked}); ok {
			n.OldestBlocked = first.Sequence
		}
		if d.earliest().Due <= now {
			oldest(d.earliest().Sequence)
		}
	}

	// Those that the group has not reached.
	ahead := c.next
	if s := v.m.delays.schedules[partitionKey{g.topic, p}]; s != nil {
		v.m.work.Visit(len(s.bySeq.blocks) / blockMax)
		n.Delayed += uint64(s.bySeq.countFrom(uint64(c.next)))
		ahead = v.firstUndelayed(partitionKey{g.topic, p}, c.next)
		visits := 0
		for x := range s.byDue.from(0) {
			if visits++; x.key > uint64(now) || visits > lagMax {
				break
			}
			if x.value >= uint64(c.next) {
				n.Delayed--
				ahead = min(ahead, op.Sequence(x.value))
			}
		}
		v.m.work.Visit(visits / pairsPerVisit)
	}
	if ahead <= q.Last {
		oldest(ahead)
	}
	unsettled := uint64(q.Last+1-c.next) - v.m.gapsAhead(g, p, c) + uint64(c.count) + uint64(c.deferred.len())
	n.Ready = unsettled - n.InFlight - n.Dead - n.Delayed - n.Blocked
	return n
}

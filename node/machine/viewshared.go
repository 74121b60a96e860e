package machine

import "github.com/mortarmq/mortarmq/node/op"

// QueueView reads one partition of a shared group. It is valid until the next
// Apply. All times are log times.
type QueueView struct {
	m    *Machine
	g    *group
	l    *queueIndex
	c    cursor
	part op.PartitionID

	Last op.Sequence // of the partition
}

// emptyQueueIndex is the queueIndex of a partition that has had no dispatch.
var emptyQueueIndex queueIndex

// Queue returns a partition of a group that exists.
func (v View) Queue(id op.GroupID, p op.PartitionID) QueueView {
	g := v.m.groups.find(id)
	q := QueueView{m: v.m, g: g, part: p, l: g.shared.queueIndex(p), c: g.cursor(p), Last: v.m.topics.lastSeq(g.topic, p)}
	if q.l == nil {
		q.l = &emptyQueueIndex
	}
	return q
}

// queue returns the partition for the methods that change no replicated state.
func (q *QueueView) queue() queue { return queue{q.l, q.m, q.g, &q.c, q.m.policyOf(q.g), q.part} }

// NextFirst returns the lowest sequence that the group has not reached.
func (q *QueueView) NextFirst() op.Sequence { return q.c.next }

// Handed returns the number of unacked messages: delivered, and not settled.
func (q *QueueView) Handed() int { return int(q.c.count) }

// Parked returns how many messages are in the index, and not delivered yet. In
// a log of format 4 those are the ones that were passed over for their keys.
func (q *QueueView) Parked() int {
	return q.l.parked + q.l.tagged + q.c.deferred.len() - q.c.deferred.delayed()
}

// NextRetry returns the message that follows after among those that wait for
// their next attempt and for nothing else, by due time.
func (q *QueueView) NextRetry(after Delayed) (Delayed, bool) {
	var from retryTime
	if after.Due != 0 {
		from = q.m.retryTimeAt(after.Due)
	}
	p, ok := q.l.waiting.Ceiling(keyValue{uint64(from), uint64(after.Sequence) + 1})
	return Delayed{op.Sequence(p.Value), q.m.logTimeOfRetry(retryTime(p.Key))}, ok
}

// NextDeferred is View.NextDeferred without the blocked messages. The times are
// delay times.
func (q *QueueView) NextDeferred(after Delayed) (Delayed, bool) {
	if q.c.deferred == nil {
		return Delayed{}, false
	}
	d, ok := q.c.deferred.viewAfter(after)
	return d, ok && delayTime(d.Due) != dueBlocked
}

// Leases calls yield for the deliveries in flight, by their deadlines, until it
// returns false.
func (q *QueueView) Leases(yield func(DeliveryView) bool) {
	for x := range q.l.inFlight.From(0) {
		if d, _ := q.Delivery(op.Sequence(x.Value)); !yield(d) {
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
	return q.m.viewShared(q.m.ledger.At(n)), true
}

// NextOfReceive returns the lowest message above after that is in flight under
// the id of a receive.
func (q *QueueView) NextOfReceive(id op.ReceiveID, after op.Sequence) (op.Sequence, bool) {
	p, ok := q.l.byReceive.Ceiling(keyValue{uint64(id), uint64(after) + 1})
	return op.Sequence(p.Value), ok && p.Key == uint64(id)
}

func (m *Machine) viewShared(e *ledgerEntry) DeliveryView {
	d := e.view(m, e.ownership())
	d.Ownership = 0
	d.Receive = e.receive()
	d.Suspect = e.marks&markSuspect != 0
	if e.state == DeliveryOut {
		d.Due = m.logTimeOfDeadline(e.deadline())
	}
	return d
}

// Leases returns how many deliveries of all shared groups are in flight.
func (v View) Leases() int { return v.m.shared.tally.leases }

// Parked returns how many messages of all groups wait behind their keys.
func (v View) Parked() int { return v.m.shared.tally.parked + v.m.shared.tally.blocked }

// Blocked reports whether a message of a shared group is known to wait behind
// another one of its key or its name.
func (v View) Blocked(id op.GroupID, p op.PartitionID, seq op.Sequence) bool {
	q := v.Queue(id, p)
	return q.isBlocked(seq)
}

package machine

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
)

// keys reads a block of the messages that a cursor knows by their keys.
func (l *loader) keys(r *reader) error {
	id, p := r.ids()
	g := l.m.groups.find(op.GroupID(id))
	ordersByKey := g != nil && g.shared != nil && g.shared.byKey
	if !ordersByKey || uint16(p) >= g.partitions {
		return damaged("keys of partition %d of group %d, which has no order by key", p, id)
	}
	q := l.m.changeQueue(g, p)
	for len(r.b) > 0 && !r.bad {
		seq, tag := op.Sequence(r.u64()), r.u64()
		key := op.KeyHash(tag &^ parkedBit)
		if known, _ := q.keyOf(seq); key == 0 || known != 0 {
			return damaged("key of message %d of partition %d of group %d", seq, p, id)
		}
		q.join(key, job{seq, tag&parkedBit != 0})
	}
	return nil
}

// finishQueueIndex rebuilds the queueIndex of a shared group's cursor from its
// entries.
func (l *loader) finishQueueIndex(g *group, p op.PartitionID) {
	c := g.cursors.find(p)
	if g.shared == nil || c.count == 0 {
		return
	}
	q := l.m.changeQueue(g, p)
	for n := c.head; n != 0; n = l.m.ledger.at(n).next {
		e := l.m.ledger.at(n)
		key, _ := q.keyOf(e.seq)
		if first, _ := q.firstOf(key); key != 0 && first == (job{seq: e.seq}) {
			key = 0 // nothing holds it back
		}
		q.index(e, key, (*pairSet).add, 1)
	}
}

// checkShared verifies the invariants of all queue indexes, and their tallies.
func (m *Machine) checkShared() error {
	var all tally
	for _, g := range m.groups.byID {
		if g == nil || g.shared == nil {
			continue
		}
		var sum tally
		for p := g.cursors.next(0); uint16(p) < g.partitions; p = g.cursors.next(p + 1) {
			q := m.View().Queue(g.id, p)
			if what := q.check(); what != "" {
				return fmt.Errorf("machine: M14: group %d partition %d: %s", g.id, p, what)
			}
			if q.l != &emptyQueueIndex {
				sum.add(q.l.tally(), 1)
			}
		}
		if sum != g.shared.tally || len(g.members()) > 0 {
			return fmt.Errorf("machine: M14: shared group %d has %d members and %+v, %+v counted", g.id, len(g.members()), sum, g.shared.tally)
		}
		all.add(sum, 1)
	}
	if all != m.shared.tally {
		return fmt.Errorf("machine: M14: shared groups have %+v, %+v counted", all, m.shared.tally)
	}
	return nil
}

// check returns what is wrong with a queueIndex, or "".
func (q *QueueView) check() string {
	l, ledger := q.l, &q.m.ledger
	out, waiting, keyed := 0, 0, 0
	for n := q.c.head; n != 0; n = ledger.at(n).next {
		e := ledger.at(n)
		byTime := keyValue{uint64(e.due), uint64(e.seq)}
		key, parked := l.keyOf(e.seq)
		before, behind := l.before(key, job{seq: e.seq})
		if key != 0 {
			keyed++
		}
		switch {
		case parked:
			return fmt.Sprintf("entry %d is parked", e.seq)
		case e.state == DeliveryOut:
			out++
			if !l.inFlight.has(byTime) || !l.byReceive.has(keyValue{uint64(e.receive()), uint64(e.seq)}) {
				return fmt.Sprintf("entry %d is not listed as in flight", e.seq)
			}
			if at := ledger.find(&q.c, before.seq); behind && (at == 0 || !ledger.at(at).isLeasedTo(e.receive())) {
				return fmt.Sprintf("M15: entry %d is in flight behind %d of its key", e.seq, before.seq)
			}
		case e.state == DeliveryWaiting && !behind:
			waiting++
			if !l.waiting.has(byTime) {
				return fmt.Sprintf("entry %d is not listed as waiting", e.seq)
			}
		}
	}
	leasesCounted := out == l.inFlight.count && out == l.byReceive.count
	keysCounted := keyed+l.parked == l.keys.bySeq.count
	if !leasesCounted || !keysCounted || waiting != l.waiting.count {
		return "the sets have more than the entries"
	}
	return q.checkParked()
}

func (q *QueueView) checkParked() string {
	blocked := 0
	for x := range q.l.keys.bySeq.from(0) {
		seq := op.Sequence(x.key)
		key, parked := q.l.keyOf(seq)
		if !parked {
			continue
		}
		want := dueUnblocked
		if _, behind := q.l.before(key, job{seq, true}); behind {
			want = dueBlocked
			blocked++
		}
		if !q.c.deferred.has(seq) || q.c.deferred.dueTime(seq) != want {
			return fmt.Sprintf("M15: parked message %d has a wrong due time", seq)
		}
	}
	if d := q.c.deferred; d != nil && d.byDue.countFrom(uint64(dueBlocked)) != blocked {
		return "a message is blocked without a key"
	}
	return ""
}

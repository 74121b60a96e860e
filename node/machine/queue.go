package machine

import "github.com/mortarmq/mortarmq/node/op"

// queue is one partition of a shared group while an op changes it. Its methods
// keep the invariants of the lane.
type queue struct {
	*lane
	m    *Machine
	g    *group
	part op.PartitionID
	c    *cursor
}

// changeQueue returns a partition of a shared group, which is about to change.
func (m *Machine) changeQueue(g *group, p op.PartitionID) queue {
	c := m.changeCursor(g, p)
	l := g.shared.lanes[p]
	if l == nil {
		if g.shared.lanes == nil {
			g.shared.lanes = map[op.PartitionID]*lane{}
		}
		l = &lane{}
		g.shared.lanes[p] = l
		m.shared.count(g, l.tally(), 1)
	}
	return queue{l, m, g, p, c}
}

// entry returns the entry of a message that has one.
func (q queue) entry(seq op.Sequence) *ledgerEntry { return q.m.ledger.at(q.m.ledger.find(q.c, seq)) }

// unlist must be called before an entry changes, and list afterwards. In
// between, nothing of its key is ready.
func (q queue) unlist(e *ledgerEntry, key op.KeyHash) {
	q.m.checkpoint.saveEntry(e)
	q.hold(key)
	q.index(e, key, (*pairSet).remove, -1)
}

func (q queue) list(e *ledgerEntry, key op.KeyHash) {
	q.index(e, key, (*pairSet).add, 1)
	q.free(key)
}

// index adds an entry to the sets that its own state names, or removes it.
func (q queue) index(e *ledgerEntry, key op.KeyHash, change func(*pairSet, keyValue), times int) {
	byTime := keyValue{uint64(e.due), uint64(e.seq)}
	switch {
	case e.state == DeliveryOut:
		change(&q.out, byTime)
		change(&q.byReceive, keyValue{uint64(e.receive()), uint64(e.seq)})
		q.m.shared.count(q.g, tally{leases: 1}, times)
	case e.state == DeliveryWaiting && key == 0:
		change(&q.waiting, byTime)
	}
}

// hold makes the first message of a key not ready, and free makes it ready.
// Between the two, the key's messages may change. 0 stands for no key.
func (q queue) hold(key op.KeyHash) { q.gate(key, (*pairSet).remove, dueBlocked) }

func (q queue) free(key op.KeyHash) { q.gate(key, (*pairSet).add, dueUnblocked) }

func (q queue) gate(key op.KeyHash, change func(*pairSet, keyValue), due op.LogMillis) {
	if key == 0 {
		return
	}
	first, ok := q.firstOf(key)
	if !ok {
		return
	}
	if first.parked {
		q.c.deferred.reschedule(first.seq, due)
	} else if e := q.entry(first.seq); e.state == DeliveryWaiting {
		change(&q.waiting, keyValue{uint64(e.due), uint64(e.seq)})
	}
}

// join adds a message to its key, which is held.
func (q queue) join(key op.KeyHash, x member) {
	q.keys.add(Delayed{x.seq, op.LogMillis(x.pair(key).key)})
	q.countMember(x, 1)
}

// leave removes a message from its key, which is held.
func (q queue) leave(key op.KeyHash, x member) {
	q.keys.remove(Delayed{x.seq, op.LogMillis(x.pair(key).key)})
	q.countMember(x, -1)
}

func (q queue) countMember(x member, times int) {
	t := tally{keyed: 1}
	if x.parked {
		t.parked = 1
		q.parked += times
	}
	q.m.shared.count(q.g, t, times)
}

// removeEntry frees entry n of any group: its message is settled. The cursor
// was saved.
func (m *Machine) removeEntry(g *group, c *cursor, n uint32) {
	if g.shared == nil {
		m.ledger.remove(c, n)
		return
	}
	e := m.ledger.at(n)
	q := m.changeQueue(g, e.partition)
	key, _ := q.keyOf(e.seq)
	q.unlist(e, key)
	if key != 0 {
		q.leave(key, member{seq: e.seq})
	}
	m.ledger.remove(c, n)
	q.free(key)
}

// removeDeferred removes a deferred message of any group: it is settled without
// a delivery.
func (m *Machine) removeDeferred(g *group, p op.PartitionID, seq op.Sequence) {
	if g.shared == nil {
		m.delays.removeDeferred(g, m.changeCursor(g, p), seq)
		return
	}
	q := m.changeQueue(g, p)
	key, _ := q.keyOf(seq)
	q.hold(key)
	if key != 0 {
		q.leave(key, member{seq, true})
	}
	m.delays.removeDeferred(g, q.c, seq)
	q.free(key)
}

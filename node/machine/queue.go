package machine

import "github.com/mortarmq/mortarmq/node/op"

// queue is one partition of a shared group while an op changes it. Its methods
// keep the invariants of the queueIndex.
type queue struct {
	*queueIndex
	m    *Machine
	g    *group
	part op.PartitionID
	c    *cursor
}

// changeQueue returns a partition of a shared group, which is about to change.
func (m *Machine) changeQueue(g *group, p op.PartitionID) queue {
	c := m.changeCursor(g, p)
	l := g.shared.indexes[p]
	if l == nil {
		if g.shared.indexes == nil {
			g.shared.indexes = map[op.PartitionID]*queueIndex{}
		}
		l = &queueIndex{}
		g.shared.indexes[p] = l
		m.shared.count(g, l.tally(), 1)
	}
	return queue{l, m, g, p, c}
}

// entry returns the entry of a message that has one.
func (q queue) entry(seq op.Sequence) *ledgerEntry { return q.m.ledger.at(q.m.ledger.find(q.c, seq)) }

// unlist takes an entry out of the index before it changes, and list puts it
// back afterwards. In between, no job of its key is ready.
func (q queue) unlist(e *ledgerEntry, key op.KeyHash) {
	q.m.checkpoint.saveEntry(e)
	q.blockKey(key)
	q.index(e, key, (*pairSet).remove, -1)
}

func (q queue) list(e *ledgerEntry, key op.KeyHash) {
	q.index(e, key, (*pairSet).add, 1)
	q.unblockKey(key)
}

// index applies change, which is add or remove, to the sets that the entry's
// state belongs in. times is 1 or -1 accordingly.
func (q queue) index(e *ledgerEntry, key op.KeyHash, change func(*pairSet, keyValue), times int) {
	byTime := keyValue{uint64(e.due), uint64(e.seq)}
	switch {
	case e.state == DeliveryOut:
		change(&q.inFlight, byTime)
		change(&q.byReceive, keyValue{uint64(e.receive()), uint64(e.seq)})
		q.m.shared.count(q.g, tally{leases: 1}, times)
	case e.state == DeliveryWaiting && key == 0:
		change(&q.waiting, byTime)
	}
}

// blockKey makes the first job of a key not ready, and unblockKey makes it
// ready. Between the two, the key's jobs may change. 0 stands for no key.
func (q queue) blockKey(key op.KeyHash) { q.gate(key, (*pairSet).remove, dueBlocked) }

func (q queue) unblockKey(key op.KeyHash) { q.gate(key, (*pairSet).add, dueUnblocked) }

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

// join adds a job to its key, which the caller has blocked. The schedule holds
// the key hash in the field of the due time.
func (q queue) join(key op.KeyHash, x job) {
	q.keys.add(Delayed{x.seq, op.LogMillis(x.pair(key).key)})
	q.countJob(x, 1)
}

// leave removes a job from its key, which the caller has blocked.
func (q queue) leave(key op.KeyHash, x job) {
	q.keys.remove(Delayed{x.seq, op.LogMillis(x.pair(key).key)})
	q.countJob(x, -1)
}

func (q queue) countJob(x job, times int) {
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
		q.leave(key, job{seq: e.seq})
	}
	m.ledger.remove(c, n)
	q.unblockKey(key)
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
	q.blockKey(key)
	if key != 0 {
		q.leave(key, job{seq, true})
	}
	m.delays.removeDeferred(g, q.c, seq)
	q.unblockKey(key)
}

package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
)

// ledgerEntry is one message that was delivered to a group and is not settled.
// state is as the last op left it. An entry that is Out under an older
// ownership epoch counts as due: see stateUnder.
type ledgerEntry struct {
	seq        op.Sequence
	delivery   op.DeliveryID
	holder     uint64 // of the last delivery: see ownership and receive
	due        uint64 // when the state ends: see retryAt and deadline
	first      uint64 // Unix ms of the first delivery in a shared group; 0 before format 5
	prev, next uint32 // neighbours in the cursor, by sequence
	prevDead   uint32 // neighbours among the cursor's dead entries
	nextDead   uint32
	saved      uint32 // see checkpoint, invariant 1
	group      op.GroupID
	partition  op.PartitionID
	attempts   uint16 // deliveries
	failures   uint16 // failed attempts
	state      DeliveryState
	marks      uint8 // in a shared group
}

// Marks of an entry. A checkpoint has them beside its state.
const (
	markCancelled uint8 = 1 << 3 // it is in flight, and is not delivered again
	markExpired   uint8 = 1 << 4 // the last delivery ended because its deadline passed
	markSuspect   uint8 = 1 << 5 // the last failure was such an expiry
	markRepeated  uint8 = 1 << 6 // the last delivery was also sent to a retry of its receive
	markSpared    uint8 = 1 << 7 // the last delivery was behind a failed one of its key, so it cannot fail
	marksAll            = markCancelled | markExpired | markSuspect | markRepeated | markSpared
)

// ownership returns the holder in a partitioned group, and receive that in a
// shared one.
func (e *ledgerEntry) ownership() op.OwnershipEpoch { return op.OwnershipEpoch(e.holder) }

func (e *ledgerEntry) receive() op.ReceiveID { return op.ReceiveID(e.holder) }

// retryAt returns when the backoff of a Waiting entry ends, and deadline when
// the lease of one that is Out in a shared group does.
func (e *ledgerEntry) retryAt() retryTime { return retryTime(e.due) }

func (e *ledgerEntry) deadline() leaseTime { return leaseTime(e.due) }

func (e *ledgerEntry) waitUntil(t retryTime) { e.state, e.due = DeliveryWaiting, uint64(t) }

func (e *ledgerEntry) leaseUntil(t leaseTime) { e.state, e.due = DeliveryOut, uint64(t) }

// byTime returns the entry's pair in a set that is ordered by due.
func (e *ledgerEntry) byTime() keyValue { return keyValue{e.due, uint64(e.seq)} }

func (e *ledgerEntry) isLeasedTo(id op.ReceiveID) bool {
	return e.state == DeliveryOut && e.receive() == id
}

// hasExpired reports whether the entry waits because its deadline has passed,
// and its worker has not answered since.
func (e *ledgerEntry) hasExpired() bool {
	return e.state == DeliveryWaiting && e.marks&markExpired != 0
}

// uncountFailure undoes the failure that an expired deadline counted: the
// worker has answered after all.
func (e *ledgerEntry) uncountFailure() {
	if e.marks&(markExpired|markSpared) == markExpired {
		e.failures--
		e.marks &^= markSuspect
	}
	e.marks &^= markExpired
}

// stateUnder returns the entry's state and due time if the partition's
// ownership epoch is current.
func (e *ledgerEntry) stateUnder(current op.OwnershipEpoch) (DeliveryState, retryTime) {
	if e.state == DeliveryOut && e.ownership() != current {
		return DeliveryWaiting, 0
	}
	return e.state, e.retryAt()
}

// ledger holds the entries of all cursors in one slab. A cursor's entries are a
// list in the order of sequences, and a hash table by sequence: its index.
type ledger struct {
	container.Slab[ledgerEntry]
	slots      uint64                              // of all indexes
	removed    removals[[]*container.Page[cursor]] // of deleted groups, and what a reset removed
	texts      nackTexts
	cancelled  pairSet // group and delivery of the entries with markCancelled, until they are freed
	checkpoint *checkpoint
}

// add makes the entry of seq, which is deferred or above all others of the
// cursor. The cursor is that of partition p in group g.
func (l *ledger) add(c *cursor, g op.GroupID, p op.PartitionID, seq op.Sequence) *ledgerEntry {
	l.growIndex(c)
	n, e := l.Get()
	*e = ledgerEntry{seq: seq, group: g, partition: p, saved: l.checkpoint.generation, prev: c.tail}
	if d := c.deferred; d != nil {
		if above, ok := d.entries.Ceiling(keyValue{Key: uint64(seq)}); ok {
			e.prev, e.next = l.At(uint32(above.Value)).prev, uint32(above.Value)
		}
		d.entries.Add(keyValue{uint64(seq), uint64(n)})
	}
	if e.prev != 0 {
		l.At(e.prev).next = n
	} else {
		c.head = n
	}
	if e.next != 0 {
		l.At(e.next).prev = n
	} else {
		c.tail = n
	}
	c.count++
	l.addToIndex(c, n)
	return e
}

// remove frees entry n: its message is settled.
func (l *ledger) remove(c *cursor, n uint32) {
	e := l.At(n)
	l.checkpoint.saveEntry(e)
	l.unmark(e)
	if c.texts > 0 {
		l.texts.count(c, e.group, -l.texts.free(e))
	}
	l.removeFromIndex(c, e.seq)
	if c.deferred != nil {
		c.deferred.entries.Remove(keyValue{uint64(e.seq), uint64(n)})
	}
	if e.prev != 0 {
		l.At(e.prev).next = e.next
	} else {
		c.head = e.next
	}
	if e.next != 0 {
		l.At(e.next).prev = e.prev
	} else {
		c.tail = e.prev
	}
	if e.state == DeliveryDead {
		l.unlinkDead(c, e)
	}
	c.count--
	l.Put(n)
	if c.count == 0 && len(c.index.slots) > indexKeep {
		l.dropIndex(c)
	}
}

// clear removes all entries of a cursor. They are freed later.
func (l *ledger) clear(c *cursor) {
	if c.texts > 0 {
		l.texts.count(c, l.At(c.head).group, -int(c.texts))
	}
	l.dropIndex(c)
	if c.count > 0 {
		l.removed.add([]*container.Page[cursor]{{*c}})
	}
	c.head, c.tail, c.count, c.dead = 0, 0, 0, deadList{}
}

// linkDead adds entry n, whose attempts are used up, to the dead entries.
func (l *ledger) linkDead(c *cursor, n uint32) {
	l.At(n).prevDead, l.At(n).nextDead = c.dead.tail, 0
	if c.dead.tail != 0 {
		l.At(c.dead.tail).nextDead = n
	} else {
		c.dead.head = n
	}
	c.dead.tail = n
	c.dead.count++
}

func (l *ledger) unlinkDead(c *cursor, e *ledgerEntry) {
	if e.prevDead != 0 {
		l.At(e.prevDead).nextDead = e.nextDead
	} else {
		c.dead.head = e.nextDead
	}
	if e.nextDead != 0 {
		l.At(e.nextDead).prevDead = e.prevDead
	} else {
		c.dead.tail = e.prevDead
	}
	c.dead.count--
}

// floor returns the highest sequence up to which everything is settled.
func (l *ledger) floor(c *cursor) op.Sequence {
	lowest := c.next
	if c.head != 0 {
		lowest = l.At(c.head).seq
	}
	if c.deferred != nil {
		lowest = min(lowest, c.deferred.lowest().Sequence)
	}
	return lowest - 1
}

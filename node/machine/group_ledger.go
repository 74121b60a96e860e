package machine

import (
	"bytes"
	"fmt"
	"math/bits"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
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
	markSuspended uint8 = 1 << 2 // the last delivery ended because its workflow waits
	markCancelled uint8 = 1 << 3 // it is in flight, and is not delivered again
	markExpired   uint8 = 1 << 4 // the last delivery ended because its deadline passed
	markSuspect   uint8 = 1 << 5 // the last failure was such an expiry
	markRepeated  uint8 = 1 << 6 // the last delivery was also sent to a retry of its receive
	markSpared    uint8 = 1 << 7 // the last delivery was behind a failed one of its key, so it cannot fail
	marksAll            = markSuspended | markCancelled | markExpired | markSuspect | markRepeated | markSpared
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

// wasSuspended reports whether the entry's last delivery has ended in a wait of
// its workflow. It may be due again by now.
func (e *ledgerEntry) wasSuspended() bool { return e.marks&markSuspended != 0 }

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

// entryIndex finds the entries of a cursor by their sequence. It is a hash
// table of entry numbers: open addressing, linear probing, deletion by shifting
// back, at most half full.
//
// It grows incrementally: entries stay in the older table, and each insertion
// moves a few of them.
//
// Invariants:
//
//  1. Each entry is in one of the two tables. Its slot can be reached from its
//     first slot there without passing a free one.
//  2. The slots of older below moved are free.
type entryIndex struct {
	slots []uint32
	older []uint32 // nil once all of it is moved
	moved uint32
}

const (
	indexMin  = 8
	indexKeep = 4096 // slots that an empty index keeps
	// indexSlots is the size of the entryIndex struct itself, counted in slots.
	indexSlots = 14
	// moveMax is how many slots are moved with each entry that is added. Three
	// would do to end before the index grows again.
	moveMax = 4
)

// slotOf returns a sequence's first slot. Neighbouring sequences are spread
// (Fibonacci hashing). Side by side they would form long clusters when a whole
// credit limit of messages is delayed, and every new message would probe
// through them.
func slotOf(seq op.Sequence, size int) uint32 {
	return uint32(uint64(seq) * 0x9E3779B97F4A7C15 >> (64 - uint(bits.TrailingZeros32(uint32(size)))))
}

// find returns the number of the entry of seq, 0 if there is none. c may be
// nil.
func (l *ledger) find(c *cursor, seq op.Sequence) uint32 {
	if c == nil || c.index == nil {
		return 0
	}
	if n := c.index.slots[l.probe(c.index.slots, seq)]; n != 0 || c.index.older == nil {
		return n
	}
	return c.index.older[l.probe(c.index.older, seq)]
}

// probe returns the slot of the entry of seq, or the free one that ends the
// search.
func (l *ledger) probe(slots []uint32, seq op.Sequence) uint32 {
	mask := uint32(len(slots) - 1)
	s := slotOf(seq, len(slots))
	for slots[s] != 0 && l.At(slots[s]).seq != seq {
		s = (s + 1) & mask
	}
	return s
}

// addToIndex puts entry n, which is not in it, into the index.
func (l *ledger) addToIndex(c *cursor, n uint32) {
	c.index.slots[l.probe(c.index.slots, l.At(n).seq)] = n
}

// removeFromIndex takes the entry of seq out of the index.
func (l *ledger) removeFromIndex(c *cursor, seq op.Sequence) {
	slots := c.index.slots
	s := l.probe(slots, seq)
	if slots[s] == 0 {
		slots = c.index.older
		s = l.probe(slots, seq)
	}
	l.freeSlot(slots, s)
}

// freeSlot frees a slot and closes the gap.
func (l *ledger) freeSlot(slots []uint32, s uint32) {
	mask := uint32(len(slots) - 1)
	for hole := s; ; {
		slots[hole] = 0
		for {
			s = (s + 1) & mask
			n := slots[s]
			if n == 0 {
				return
			}
			// n may move into the hole unless its first slot lies between the
			// two.
			home := slotOf(l.At(n).seq, len(slots))
			if (s-home)&mask >= (s-hole)&mask {
				slots[hole] = n
				hole = s
				break
			}
		}
	}
}

// growIndex makes room for one more entry in the index, and moves some entries
// out of the older table.
func (l *ledger) growIndex(c *cursor) {
	if c.index == nil {
		c.index = &entryIndex{}
		l.slots += indexSlots
	}
	x := c.index
	if x.older != nil {
		l.moveEntries(x, moveMax)
	}
	if 2*int(c.count+1) <= len(x.slots) {
		return
	}
	l.moveEntries(x, len(x.older)+int(c.count))
	x.older, x.moved = x.slots, 0
	x.slots = make([]uint32, max(indexMin, 2*len(x.slots)))
	l.slots += uint64(len(x.slots))
}

// moveEntries takes steps through the older table. Each step moves an entry or
// passes a free slot.
func (l *ledger) moveEntries(x *entryIndex, steps int) {
	for ; steps > 0 && int(x.moved) < len(x.older); steps-- {
		n := x.older[x.moved]
		if n == 0 {
			x.moved++
			continue
		}
		l.freeSlot(x.older, x.moved) // which may put another one there
		x.slots[l.probe(x.slots, l.At(n).seq)] = n
	}
	if int(x.moved) == len(x.older) {
		l.slots -= uint64(len(x.older))
		x.older = nil
	}
}

// rebuildIndex makes the index of a cursor that was loaded.
func (l *ledger) rebuildIndex(c *cursor) {
	size := indexMin
	for size < 2*int(c.count) {
		size *= 2
	}
	l.dropIndex(c)
	c.index = &entryIndex{slots: make([]uint32, size)}
	l.slots += indexSlots + uint64(size)
	for n := c.head; n != 0; n = l.At(n).next {
		l.addToIndex(c, n)
	}
}

func (l *ledger) dropIndex(c *cursor) {
	if c.index != nil {
		l.slots -= indexSlots + uint64(len(c.index.slots)+len(c.index.older))
		c.index = nil
	}
}

// Texts are counted in units of wire.MaxNackText bytes, rounded up. Below
// version 5 each has one.
const (
	// textsMax bounds the units of all groups below version 5: 16 MiB.
	textsMax = 1 << 16
	// With earlyTextsMax units or more, only the text of a last attempt is
	// kept. So messages that wait long for a retry leave room for those that
	// die.
	earlyTextsMax = textsMax / 4

	// From version 5 on the texts have 64 MiB. Beyond longTextsMax, those of
	// messages with attempts left are shortened to one unit.
	manyTextsMax      = 1 << 18
	manyEarlyTextsMax = manyTextsMax / 8 * 7
	longTextsMax      = manyTextsMax / 2
)

func textUnits(text []byte) int { return (len(text) + wire.MaxNackText - 1) / wire.MaxNackText }

// nackTexts keeps the last text of each ledger entry, for operators and for its
// dead letter. A text is part of its entry: saveEntry comes before a change.
//
// Invariant: cursor.texts, byGroup and live count the units of entries that
// were not removed. So what Apply keeps does not depend on how far Sweep is.
type nackTexts struct {
	byEntry map[*ledgerEntry][]byte
	byGroup map[op.GroupID]int
	live    int
	version *uint8 // of the log
}

// of returns the text of an entry, or nil. It is valid until the next Apply.
func (t *nackTexts) of(e *ledgerEntry) []byte { return t.byEntry[e] }

// offer keeps as much of the text of a NACK that has returned e as there is
// room for.
func (t *nackTexts) offer(g *group, e *ledgerEntry, text []byte) {
	if len(text) == 0 {
		return
	}
	all, short, long := textsMax, earlyTextsMax, 0
	if *t.version >= feature.LongErrors {
		all, short, long = manyTextsMax, manyEarlyTextsMax, longTextsMax
	}
	if e.state == DeliveryDead {
		short, long = all, all
	}
	own := textUnits(t.byEntry[e])
	if t.live-own+textUnits(text) > long {
		text = wire.ShortenText(text, wire.MaxNackText)
	}
	if t.live < short || own > 0 {
		t.set(g.cursors.Find(e.partition), e, text)
	}
}

// set gives a text to e, which is an entry of c.
func (t *nackTexts) set(c *cursor, e *ledgerEntry, text []byte) {
	if t.byEntry == nil {
		t.byEntry, t.byGroup = map[*ledgerEntry][]byte{}, map[op.GroupID]int{}
	}
	t.count(c, e.group, textUnits(text)-textUnits(t.byEntry[e]))
	t.byEntry[e] = bytes.Clone(text)
}

// count records that a cursor of group g has n units more.
func (t *nackTexts) count(c *cursor, g op.GroupID, n int) {
	c.texts += int32(n)
	t.byGroup[g] += n
	t.live += n
}

// removeGroup ends the count of a group. Sweep frees its texts.
func (t *nackTexts) removeGroup(g op.GroupID) {
	t.live -= t.byGroup[g]
	delete(t.byGroup, g)
}

// free frees the text of an entry, and returns its units.
func (t *nackTexts) free(e *ledgerEntry) int {
	units := textUnits(t.byEntry[e])
	delete(t.byEntry, e)
	return units
}

// checkTexts verifies the invariant of nackTexts.
func (l *ledger) checkTexts(groups []*group) error {
	t, live := &l.texts, 0
	for _, g := range groups {
		if g == nil || t.byEntry == nil {
			continue
		}
		before := live
		for p := g.cursors.Next(0); p != noPartition; p = g.cursors.Next(p + 1) {
			c, texts := g.cursors.Find(p), 0
			for n := c.head; n != 0; n = l.At(n).next {
				texts += textUnits(t.of(l.At(n)))
			}
			if live += texts; texts != int(c.texts) {
				return fmt.Errorf("machine: partition %d of group %d has %d texts, %d counted", p, g.id, texts, c.texts)
			}
		}
		if live-before != t.byGroup[g.id] {
			return fmt.Errorf("machine: group %d has %d texts, %d counted", g.id, live-before, t.byGroup[g.id])
		}
	}
	if live != t.live || live > manyTextsMax || len(t.byEntry) > live+l.unfreed() {
		return fmt.Errorf("machine: %d texts, %d counted, %d in memory", live, t.live, len(t.byEntry))
	}
	return nil
}

// NackText returns the text that is kept for an unsettled message, or nil. It
// is valid until the next Apply.
func (v View) NackText(id op.GroupID, p op.PartitionID, s op.Sequence) []byte {
	_, c := v.cursor(id, p)
	n := v.m.ledger.find(c, s)
	if n == 0 {
		return nil
	}
	return v.m.ledger.texts.of(v.m.ledger.At(n))
}

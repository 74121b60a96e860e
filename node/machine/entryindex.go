package machine

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/node/op"
)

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

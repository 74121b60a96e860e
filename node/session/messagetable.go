package session

import "github.com/mortarmq/mortarmq/node/op"

// messageTable finds unsettled messages by partition and sequence: a hash table
// with open addressing, linear probing, and deletion by shifting back. It holds
// the indices of the messages in deliveries.messages.
//
// It grows incrementally. Messages stay in the older table until they are
// moved, a few with each insertion.
//
// Invariants:
//
//  1. used is the number of messages in both tables: at most three quarters of
//     slots.
//  2. The sizes of the tables are 0 or a power of two.
//  3. No slot is free between where a message belongs and where it is.
//  4. The slots of older below moved are free.
type messageTable struct {
	slots hashSlots
	older hashSlots // nil once all of it is moved
	moved uint64
	used  int
}

// hashSlots are messages by index plus one, 0: free.
type hashSlots []uint32

// tableMove is how many slots are moved with each message that is added. Three
// would be enough to finish before the table grows again.
const tableMove = 4

func (h hashSlots) mask() uint64 { return uint64(len(h) - 1) }

// home returns the slot where a message belongs.
func (h hashSlots) home(partition uint32, seq op.Sequence) uint64 {
	x := (uint64(seq) ^ uint64(partition)<<40) * 0x9E3779B97F4A7C15
	x = (x ^ x>>32) * 0x9E3779B97F4A7C15 // the partition was in the top bits alone
	return (x ^ x>>32) & h.mask()
}

// find returns the slot of a message, or the free one that ends the search.
func (h hashSlots) find(partition uint32, seq op.Sequence, in *slab[unsettled]) uint64 {
	at := h.home(partition, seq)
	for h[at] != 0 {
		if msg := in.at(h[at] - 1); msg.seq == seq && msg.partition == partition {
			break
		}
		at = (at + 1) & h.mask()
	}
	return at
}

// free frees a slot. Messages behind it move back into the gap where that
// brings them nearer to where they belong.
func (h hashSlots) free(gap uint64, in *slab[unsettled]) {
	for at := (gap + 1) & h.mask(); h[at] != 0; at = (at + 1) & h.mask() {
		other := in.at(h[at] - 1)
		home := h.home(other.partition, other.seq)
		if (at-home)&h.mask() >= (at-gap)&h.mask() {
			h[gap] = h[at]
			gap = at
		}
	}
	h[gap] = 0
}

// get returns the index of a message, or none.
func (t *messageTable) get(partition uint32, seq op.Sequence, in *slab[unsettled]) uint32 {
	if t.used == 0 {
		return none
	}
	v := t.slots[t.slots.find(partition, seq, in)]
	if v == 0 && t.older != nil {
		v = t.older[t.older.find(partition, seq, in)]
	}
	return v - 1 // none for 0
}

// put adds a message that is not there yet.
func (t *messageTable) put(i uint32, in *slab[unsettled]) {
	if t.older != nil {
		t.move(tableMove, in)
	}
	if 4*(t.used+1) > 3*len(t.slots) {
		t.move(2*len(t.older), in)
		t.older = t.slots
		t.moved = 0
		t.slots = make(hashSlots, max(64, 2*len(t.slots)))
	}
	t.insert(i, in)
	t.used++
}

func (t *messageTable) insert(i uint32, in *slab[unsettled]) {
	msg := in.at(i)
	t.slots[t.slots.find(msg.partition, msg.seq, in)] = i + 1
}

// move migrates part of the older table. Each step moves a message or skips a
// free slot.
func (t *messageTable) move(steps int, in *slab[unsettled]) {
	for ; steps > 0 && t.moved < uint64(len(t.older)); steps-- {
		v := t.older[t.moved]
		if v == 0 {
			t.moved++
			continue
		}
		t.older.free(t.moved, in) // which may put another one there
		t.insert(v-1, in)
	}
	if t.moved == uint64(len(t.older)) {
		t.older = nil
	}
}

// remove removes a message.
func (t *messageTable) remove(i uint32, in *slab[unsettled]) {
	msg := in.at(i)
	h := t.slots
	at := h.find(msg.partition, msg.seq, in)
	if h[at] == 0 && t.older != nil {
		h = t.older
		at = h.find(msg.partition, msg.seq, in)
	}
	assert(h[at] == i+1, "message table invariant 3: a message is not in the table")
	h.free(at, in)
	t.used--
}

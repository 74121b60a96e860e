package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
)

// unsettled is a message that was delivered to a group and is not settled: a
// sequence of one partition, from its first delivery until it is acknowledged
// or has a dead letter. It is kept small and without pointers, since a
// partition may have 65 536.
//
// Between those two moments it is leased while its owner has it, waiting until
// it may be delivered again, and dead once its attempts are used up:
//
//	first delivery -> leased -> waiting -> leased ...
//	                         -> dead
type unsettled struct {
	seq       op.Sequence
	delivery  op.DeliveryID // the last one
	at        int64         // leased: the lease's end, on the lease clock; else when it is due, in log time
	sentAt    clock.Instant // leased: when its owner was sent it
	partition uint32        // groupPartition.index
	links     [2]links      // in leased and sent of its partition, while leased
	heapIndex uint32        // in the partition's dueHeap, while waiting or dead; else see leaseQueue
	size      uint32        // of the value in bytes: what it took of the credit
	attempts  uint16        // deliveries so far
	state     msgState
	flags     uint8
}

// msgState is what an unsettled message waits for.
type msgState uint8

const (
	msgLeased  msgState = iota // for its owner
	msgWaiting                 // for its next delivery
	msgDead                    // for its dead letter
)

// Flags of an unsettled message.
const (
	msgSettling uint8 = 1 << iota // its ACK or NACK is in the log's queue
	msgExpiring                   // its Expire is in the log's queue
	msgWorking                    // its member says that it works on it
	msgOverdue                    // its lease ran out while it was msgSettling
)

// msgEnding are the flags of a message whose delivery an op in the log's queue
// may end.
const msgEnding = msgSettling | msgExpiring

// never is later than every log time: when a dead message is due.
const never = int64(^uint64(0) >> 1)

// links is the position of a message in a messageList.
type links struct{ prev, next uint32 }

// messageList lists the leased messages of a partition, by their indices in
// deliveries.messages. Each message is in two lists: groupPartition.leased (but
// see leaseQueue), and one of groupPartition.sent.
//
// It does not use container.List, whose links are pointers: the garbage
// collector would have to scan every message, and each would be half as large
// again.
type messageList struct{ head, tail uint32 }

var emptyList = messageList{none, none}

// sentLists sort the leased messages of a partition into three kinds, for
// suspectsOf. Each list has its oldest delivery first.
type sentLists [3]messageList

const (
	sentFirst   = iota // first deliveries
	sentAgain          // redeliveries
	sentWorking        // messages marked with WORKING
)

// sentAs returns which of sentLists has a leased message.
func (msg *unsettled) sentAs() int {
	switch {
	case msg.flags&msgWorking != 0:
		return sentWorking
	case msg.attempts > 1:
		return sentAgain
	}
	return sentFirst
}

// oldest returns the message that was sent first, or none.
func (l *sentLists) oldest(in *slab[unsettled]) uint32 {
	first := none
	for _, list := range l {
		if i := list.head; i != none && (first == none || in.at(i).sentAt < in.at(first).sentAt) {
			first = i
		}
	}
	return first
}

// Which of unsettled.links a list uses.
const (
	inLeased = iota
	inSent
)

func (l *messageList) pushBack(i uint32, in *slab[unsettled], which int) {
	l.insert(i, l.tail, in, which)
}

// insert adds a message after another, or at the front if after is none.
func (l *messageList) insert(i, after uint32, in *slab[unsettled], which int) {
	next := l.head
	if after == none {
		l.head = i
	} else {
		next = in.at(after).links[which].next
		in.at(after).links[which].next = i
	}
	if next == none {
		l.tail = i
	} else {
		in.at(next).links[which].prev = i
	}
	in.at(i).links[which] = links{after, next}
}

func (l *messageList) remove(i uint32, in *slab[unsettled], which int) {
	k := in.at(i).links[which]
	if k.prev == none {
		assert(l.head == i, "message list: a message that is not in it is removed")
		l.head = k.next
	} else {
		in.at(k.prev).links[which].next = k.next
	}
	if k.next == none {
		assert(l.tail == i, "message list: a message that is not in it is removed")
		l.tail = k.prev
	} else {
		in.at(k.next).links[which].prev = k.prev
	}
}

// dueHeap is a min-heap of a partition's waiting and dead messages, by when
// they are due and then by sequence. It holds their indices in
// deliveries.messages.
//
// Invariant 1: the message at i has heapIndex i.
type dueHeap container.Heap[uint32]

// dueKeepMax is the largest heap that a partition without deliveries keeps.
const dueKeepMax = 64

func (h *dueHeap) push(i uint32, in *slab[unsettled]) {
	(*container.Heap[uint32])(h).Push(i, dueOrder{in})
}

func (h *dueHeap) remove(i uint32, in *slab[unsettled]) {
	removed := (*container.Heap[uint32])(h).Remove(int(in.at(i).heapIndex), dueOrder{in})
	assert(removed == i, "due heap invariant 1: a message is not at its index")
}

// dueOrder is the container.Order of a dueHeap.
type dueOrder struct{ messages *slab[unsettled] }

func (o dueOrder) Before(i, j *uint32) bool { return dueBefore(o.messages.at(*i), o.messages.at(*j)) }

func (o dueOrder) Moved(i *uint32, index int) { o.messages.at(*i).heapIndex = uint32(index) }

func dueBefore(a, b *unsettled) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return a.seq < b.seq
}

// leaseQueue orders the leased messages of a partition by the ends of their
// leases. While all leases last equally long, a new one ends last, and the list
// takes it in constant time. After the group's lease has changed, a new one may
// end earlier: the heap takes those.
//
// To save memory, a message stores the length of its lease in a position field
// that it does not use: heapIndex while it is in the list, and links[inLeased]
// while it is in the heap.
type leaseQueue struct {
	list messageList
	heap *dueHeap // nil while it would be empty
}

// inHeap is links[inLeased].prev of a message in the heap.
const inHeap = none - 1

// push adds a message whose at is the end of its lease.
func (q *leaseQueue) push(i uint32, lease leaseMillis, in *slab[unsettled]) {
	msg := in.at(i)
	if q.list.tail == none || in.at(q.list.tail).at <= msg.at {
		msg.heapIndex = uint32(lease)
		q.list.pushBack(i, in, inLeased)
		return
	}
	if q.heap == nil {
		q.heap = new(dueHeap)
	}
	msg.links[inLeased] = links{inHeap, uint32(lease)}
	q.heap.push(i, in)
}

// remove removes a message and returns the length of its lease.
func (q *leaseQueue) remove(i uint32, in *slab[unsettled]) leaseMillis {
	msg := in.at(i)
	if msg.links[inLeased].prev != inHeap {
		q.list.remove(i, in, inLeased)
		return leaseMillis(msg.heapIndex)
	}
	if q.heap.remove(i, in); len(*q.heap) == 0 {
		q.heap = nil
	}
	return leaseMillis(msg.links[inLeased].next)
}

func (q *leaseQueue) empty() bool { return q.list.head == none && q.heap == nil }

// first returns the message whose lease ends first, or none.
func (q *leaseQueue) first(in *slab[unsettled]) uint32 {
	if q.heap != nil && (q.list.head == none || in.at((*q.heap)[0]).at < in.at(q.list.head).at) {
		return (*q.heap)[0]
	}
	return q.list.head
}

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

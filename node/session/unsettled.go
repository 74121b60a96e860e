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

package session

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

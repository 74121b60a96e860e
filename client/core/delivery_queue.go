package core

import "github.com/mortarmq/mortarmq/clock"

// queuedDelivery is a delivery that waits for a handler.
type queuedDelivery struct {
	Delivery
	renewed clock.Instant  // when its lease last began
	lease   clock.Duration // its length
	working workingState
}

// workingState says whether the broker knows that a handler is about to start
// on a delivery.
type workingState uint8

const (
	workingUnsent   workingState = iota
	workingSent                  // WORKING is sent, or will be
	workingAnswered              // its OK has come
)

// deliveryQueue holds the deliveries of a partition that wait for a handler, in
// the order in which they came.
type deliveryQueue struct {
	ring[queuedDelivery]
	bytes int64 // of their values
}

func (q *deliveryQueue) push(d queuedDelivery) {
	q.bytes += int64(d.creditSize())
	q.ring.push(d)
}

// remove takes out the i-th delivery and returns it.
func (q *deliveryQueue) remove(i int) queuedDelivery {
	q.bytes -= int64(q.at(i).creditSize())
	if i == 0 {
		return q.pop()
	}
	d := *q.at(i)
	for ; i+1 < q.n; i++ {
		*q.at(i) = *q.at(i + 1)
	}
	*q.at(q.n - 1) = queuedDelivery{}
	q.n--
	return d
}

// sortLast moves the newest delivery forward, so that the sequences rise. But
// the message that is awaited comes first: a delayed one with a lower sequence
// may have come since it failed.
func (q *deliveryQueue) sortLast(awaited uint64) {
	for i := q.n - 1; i > 0; i-- {
		a, b := q.at(i), q.at(i-1)
		if b.Sequence == awaited || a.Sequence != awaited && a.Sequence >= b.Sequence {
			return
		}
		*a, *b = *b, *a
	}
}

// find returns the index of a sequence in the queue, or -1.
func (q *deliveryQueue) find(seq uint64) int {
	for i := range q.n {
		if q.at(i).Sequence == seq {
			return i
		}
	}
	return -1
}

package queue

import (
	"iter"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
)

// Timed is a queue whose item with the earliest instant leaves first.
type Timed[T any] struct {
	heap   []timedItem[T]
	pushes uint64
}

type timedItem[T any] struct {
	at    clock.Instant
	order uint64
	value T
}

func (a *timedItem[T]) before(b *timedItem[T]) bool {
	return a.at < b.at || a.at == b.at && a.order < b.order
}

// Len returns the number of items.
func (q *Timed[T]) Len() int { return len(q.heap) }

// Due returns the instant of the first item, clock.Never without one.
func (q *Timed[T]) Due() clock.Instant {
	if len(q.heap) == 0 {
		return clock.Never
	}
	return q.heap[0].at
}

// First returns the first item, borrowed until the queue changes. The queue
// must not be empty.
func (q *Timed[T]) First() *T { return &q.heap[0].value }

// Push adds an item behind all that are due no later.
func (q *Timed[T]) Push(at clock.Instant, v T) {
	q.pushes++
	item := timedItem[T]{at, q.pushes, v}
	q.heap = append(q.heap, item)
	i := len(q.heap) - 1
	for ; i > 0 && at < q.heap[(i-1)/2].at; i = (i - 1) / 2 {
		q.heap[i] = q.heap[(i-1)/2]
	}
	q.heap[i] = item
}

// Pop removes the first item and returns it. The queue must not be empty.
func (q *Timed[T]) Pop() T {
	h, n := q.heap, len(q.heap)-1
	first, i := h[0].value, 0
	for child := 1; child < n; i, child = child, 2*child+1 {
		if child+1 < n && h[child+1].before(&h[child]) {
			child++
		}
		if !h[child].before(&h[n]) {
			break
		}
		h[i] = h[child]
	}
	h[i] = h[n]
	h[n] = timedItem[T]{}
	q.heap = h[:n]
	return first
}

// Unordered yields the items in an order that follows from the calls alone.
func (q *Timed[T]) Unordered() iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := range q.heap {
			if !yield(q.heap[i].value) {
				return
			}
		}
	}
}

// Clone returns a queue with what clone makes of each item.
func (q *Timed[T]) Clone(clone func(T) T) Timed[T] {
	c := Timed[T]{slices.Clone(q.heap), q.pushes}
	for i := range c.heap {
		c.heap[i].value = clone(c.heap[i].value)
	}
	return c
}

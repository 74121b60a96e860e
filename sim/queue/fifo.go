package queue

// FIFO is a queue whose oldest item leaves first.
type FIFO[T any] struct {
	items []T
	first int
}

// Len returns the number of items.
func (f *FIFO[T]) Len() int { return len(f.items) - f.first }

// First returns the oldest item, borrowed until the queue changes. The queue
// must not be empty.
func (f *FIFO[T]) First() *T { return &f.items[f.first] }

// All returns the items, the oldest first, borrowed until the queue changes.
func (f *FIFO[T]) All() []T { return f.items[f.first:] }

// Push adds an item.
func (f *FIFO[T]) Push(v T) {
	if len(f.items) == cap(f.items) && f.first > f.Len() {
		f.Keep(f.Len())
	}
	f.items = append(f.items, v)
}

// Pop removes the oldest item and returns it. The queue must not be empty.
func (f *FIFO[T]) Pop() T {
	var none T
	v := f.items[f.first]
	f.items[f.first] = none
	if f.first++; f.first == len(f.items) {
		f.items, f.first = f.items[:0], 0
	}
	return v
}

// Keep removes all but the oldest n items. n must not exceed Len.
func (f *FIFO[T]) Keep(n int) {
	copy(f.items, f.items[f.first:f.first+n])
	clear(f.items[n:])
	f.items, f.first = f.items[:n], 0
}

// Clone returns a queue with what clone makes of each item.
func (f *FIFO[T]) Clone(clone func(T) T) (c FIFO[T]) {
	for _, v := range f.All() {
		c.Push(clone(v))
	}
	return c
}

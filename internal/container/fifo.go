package container

// FIFO is a queue whose oldest item leaves first. It keeps its memory; assign
// the zero value to free it.
type FIFO[T any] struct {
	items []T
	first int // the items before it have left
}

// Len returns the number of items.
func (f *FIFO[T]) Len() int { return len(f.items) - f.first }

// Empty reports whether there is no item.
func (f *FIFO[T]) Empty() bool { return f.first == len(f.items) }

// First returns the oldest item, borrowed until the queue changes. The queue
// must not be empty.
func (f *FIFO[T]) First() *T { return &f.items[f.first] }

// All returns the items, the oldest first, borrowed until the queue changes.
func (f *FIFO[T]) All() []T { return f.items[f.first:] }

// Push adds an item.
func (f *FIFO[T]) Push(v T) {
	// Reuse the front instead of growing, but only if more than half is free.
	// Then the pops have paid for the copy.
	if len(f.items) == cap(f.items) && f.first > f.Len() {
		f.Keep(f.Len())
	}
	f.items = append(f.items, v)
}

// Pop removes the oldest item and returns it. The queue must not be empty.
func (f *FIFO[T]) Pop() T {
	var zero T
	v := f.items[f.first]
	f.items[f.first] = zero
	f.first++

	if f.Empty() {
		f.items = f.items[:0]
		f.first = 0
	}
	return v
}

// Keep removes all but the oldest n items. n must not exceed Len.
func (f *FIFO[T]) Keep(n int) {
	copy(f.items, f.items[f.first:f.first+n])
	clear(f.items[n:])
	f.items = f.items[:n]
	f.first = 0
}

package container

// Heap is a binary min-heap. The item at index 0 is the first; read the slice
// freely. Unlike container/heap it boxes no item.
//
// Each call takes the Order, always the same one. So a heap is no larger than
// a slice, and its items can be indices into a table that the Order knows.
type Heap[T any] []T

// Order orders the items of a Heap. Both methods borrow their items for the
// call.
type Order[T any] interface {
	// Before reports whether a must leave before b.
	Before(a, b *T) bool
	// Moved tells an item's new index, for a later Remove or Fix.
	Moved(item *T, index int)
}

// Push adds an item.
func (h *Heap[T]) Push(v T, order Order[T]) {
	*h = append(*h, v)
	last := len(*h) - 1
	i := h.up(last, order)
	order.Moved(&(*h)[i], i)
}

// Remove removes the item at an index and returns it.
func (h *Heap[T]) Remove(index int, order Order[T]) T {
	var zero T
	items := *h
	last := len(items) - 1
	v := items[index]

	// The last item fills the gap.
	items[index] = items[last]
	items[last] = zero
	*h = items[:last]
	if index < last {
		h.Fix(index, order)
	}
	return v
}

// Fix restores the order after the item at an index has changed.
func (h *Heap[T]) Fix(index int, order Order[T]) {
	i := h.up(index, order)
	if i == index {
		i = h.down(index, order)
	}
	order.Moved(&(*h)[i], i)
}

// up moves the item at i towards the root and returns its index. It calls Moved
// only for the items that it passes.
func (h *Heap[T]) up(i int, order Order[T]) int {
	items := *h
	for i > 0 {
		parent := (i - 1) / 2
		if !order.Before(&items[i], &items[parent]) {
			break
		}
		items[i], items[parent] = items[parent], items[i]
		order.Moved(&items[i], i)
		i = parent
	}
	return i
}

// down is like up, towards the leaves.
func (h *Heap[T]) down(i int, order Order[T]) int {
	items := *h
	for child := 2*i + 1; child < len(items); child = 2*i + 1 {
		if child+1 < len(items) && order.Before(&items[child+1], &items[child]) {
			child++
		}
		if !order.Before(&items[child], &items[i]) {
			break
		}
		items[i], items[child] = items[child], items[i]
		order.Moved(&items[i], i)
		i = child
	}
	return i
}

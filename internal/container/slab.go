package container

import "math/bits"

// slabItems is how many items a page of a slab has.
const (
	slabShift = 10
	slabItems = 1 << slabShift
)

// Slab allocates items of a type without pointers and names them by number. It
// takes and frees memory by the page and never moves an item. So growing copies
// nothing, and the garbage collector skips the pages. Number 0 is "none".
//
// Which number an item gets depends on the order in which others were freed and
// loaded. So numbers must not show in replicated state.
//
// Invariants: room has exactly the pages that are not full. A page without
// items has no memory, except spare.
type Slab[T any] struct {
	pages []slabPage[T]
	room  []uint32 // Get takes from the last of them
	spare uint32   // number + 1 of a page without items that keeps its memory
	count int      // allocated items
}

// slabPage is the items of a page and which of them are allocated.
type slabPage[T any] struct {
	items *[slabItems]T
	used  *[slabItems / 64]uint64
	count int
}

// Len returns the number of allocated items.
func (s *Slab[T]) Len() int { return s.count }

// At returns item i, valid until Put frees it.
func (s *Slab[T]) At(i uint32) *T {
	return &s.pages[i>>slabShift].items[i&(slabItems-1)]
}

// Get allocates an item and returns its number. The caller sets all of it: it
// may hold what was there before.
func (s *Slab[T]) Get() (uint32, *T) {
	if len(s.room) == 0 {
		s.room = append(s.room, uint32(len(s.pages)))
		s.pages = append(s.pages, slabPage[T]{})
	}
	n := s.room[len(s.room)-1]
	p := &s.pages[n]
	if p.count == 0 {
		s.begin(n)
	}
	word := 0
	for p.used[word] == ^uint64(0) {
		word++
	}
	bit := bits.TrailingZeros64(^p.used[word])
	p.used[word] |= 1 << bit
	if p.count++; p.count == slabItems {
		s.room = s.room[:len(s.room)-1]
	}
	s.count++
	i := word<<6 | bit
	return n<<slabShift | uint32(i), &p.items[i]
}

// begin gives page n, which has no items, its memory.
func (s *Slab[T]) begin(n uint32) {
	if s.spare == n+1 {
		s.spare = 0
		return
	}
	p := &s.pages[n]
	p.items, p.used = new([slabItems]T), new([slabItems / 64]uint64)
	if n == 0 {
		p.used[0], p.count = 1, 1 // number 0
	}
}

// Put frees item i.
func (s *Slab[T]) Put(i uint32) {
	p, word, bit := &s.pages[i>>slabShift], i&(slabItems-1)>>6, uint64(1)<<(i&63)
	if i == 0 || p.count == 0 || p.used[word]&bit == 0 {
		panic("container: a slab frees an item that is not allocated")
	}
	p.used[word] &^= bit
	if p.count == slabItems {
		s.room = append(s.room, i>>slabShift)
	}
	if p.count--; p.count == 0 {
		s.end(i >> slabShift)
	}
	s.count--
}

// end makes page n, whose last item was freed, the spare one. The spare page
// before it gives its memory back.
func (s *Slab[T]) end(n uint32) {
	if s.spare != 0 {
		last := &s.pages[s.spare-1]
		last.items, last.used = nil, nil
	}
	s.spare = n + 1
}

// Next returns the first allocated item from i on, or end if there is none
// before it.
func (s *Slab[T]) Next(i, end uint32) uint32 {
	for i < end {
		p := &s.pages[i>>slabShift]
		if p.count == 0 {
			i = (i>>slabShift + 1) << slabShift
			continue
		}
		if rest := p.used[i&(slabItems-1)>>6] >> (i & 63); rest != 0 {
			return min(i+uint32(bits.TrailingZeros64(rest)), end)
		}
		i = i&^63 + 64
	}
	return end
}

// Top returns a number above those of all items.
func (s *Slab[T]) Top() uint32 { return uint32(len(s.pages)) << slabShift }

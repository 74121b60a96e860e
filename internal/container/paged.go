package container

// PageSize is how many items share a Page: as many as a topic has partitions by
// default.
const PageSize = 4

// NoIndex is above every index of a Paged.
const NoIndex = 1<<16 - 1

// Paged is an array whose items come in pages. A page takes memory only once it
// is added, and never moves.
type Paged[I ~uint16, T any] struct{ pages []*Page[T] }

// Page is neighbouring items of a Paged.
type Page[T any] [PageSize]T

// Pages returns the pages, borrowed. One that was not added is nil.
func (l *Paged[I, T]) Pages() []*Page[T] { return l.pages }

// Find returns an item, nil if there is no page for it.
func (l *Paged[I, T]) Find(i I) *T {
	if at := int(i / PageSize); at < len(l.pages) && l.pages[at] != nil {
		return &l.pages[at][i%PageSize]
	}
	return nil
}

// Add makes the page of an item, which does not exist. n is how many items to
// expect; i may lie above them. It returns the page and its first index.
func (l *Paged[I, T]) Add(i I, n uint16) (made *Page[T], first I) {
	if want := PagesOf(max(n, uint16(i)+1)); len(l.pages) < want {
		l.pages = append(make([]*Page[T], 0, want), l.pages...)[:want]
	}
	made = new(Page[T])
	l.pages[i/PageSize] = made
	return made, i - i%PageSize
}

// PagesOf returns how many pages n items have.
func PagesOf(n uint16) int { return (int(n) + PageSize - 1) / PageSize }

// Next returns the first index from i on that has a page, or NoIndex.
func (l *Paged[I, T]) Next(i I) I {
	for int(i/PageSize) < len(l.pages) {
		if l.pages[i/PageSize] != nil {
			return i
		}
		i += PageSize - i%PageSize
	}
	return NoIndex
}

// Sparse holds a pointer for some indexes. It is as long as the highest of them
// needs.
type Sparse[I ~uint16, T any] []*T

// Get returns the pointer at an index, or nil.
func (s Sparse[I, T]) Get(i I) *T {
	if int(i) < len(s) {
		return s[i]
	}
	return nil
}

// Set sets the pointer at an index.
func (s *Sparse[I, T]) Set(i I, item *T) {
	if missing := int(i) + 1 - len(*s); missing > 0 {
		*s = append(*s, make([]*T, missing)...)
	}
	(*s)[i] = item
}

package machine

import "github.com/mortarmq/mortarmq/node/op"

// pageSize is how many partitions share a page: as many as a topic has by
// default.
const pageSize = 4

// paged holds an item for each partition of a topic or group. The items come in
// pages. A page takes memory from the first change of one of its items on, and
// never moves.
type paged[T any] struct{ pages []*page[T] }

type page[T any] [pageSize]T

// find returns the item of a partition, nil if there is no page for it.
func (l *paged[T]) find(p op.PartitionID) *T {
	if at := int(p / pageSize); at < len(l.pages) && l.pages[at] != nil {
		return &l.pages[at][p%pageSize]
	}
	return nil
}

// add makes the page of a partition, which does not exist, for a topic with n
// partitions. It returns the page and the partition of its first item.
func (l *paged[T]) add(p op.PartitionID, n uint16) (made *page[T], first op.PartitionID) {
	if want := pagesOf(max(n, uint16(p)+1)); len(l.pages) < want { // op.ResultsPartition lies above n
		l.pages = append(make([]*page[T], 0, want), l.pages...)[:want]
	}
	made = new(page[T])
	l.pages[p/pageSize] = made
	return made, p - p%pageSize
}

// pagesOf returns how many pages n partitions have.
func pagesOf(n uint16) int { return (int(n) + pageSize - 1) / pageSize }

// next returns the first partition from p on that has a page, or noPartition.
func (l *paged[T]) next(p op.PartitionID) op.PartitionID {
	for int(p/pageSize) < len(l.pages) {
		if l.pages[p/pageSize] != nil {
			return p
		}
		p += pageSize - p%pageSize
	}
	return noPartition
}

// noPartition is above every partition.
const noPartition op.PartitionID = 1<<16 - 1

// sparse holds a pointer for some partitions of a group. It is as long as the
// highest of them needs.
type sparse[T any] []*T

// get returns the pointer of a partition, or nil.
func (s sparse[T]) get(p op.PartitionID) *T {
	if int(p) < len(s) {
		return s[p]
	}
	return nil
}

func (s *sparse[T]) set(p op.PartitionID, item *T) {
	if missing := int(p) + 1 - len(*s); missing > 0 {
		*s = append(*s, make([]*T, missing)...)
	}
	(*s)[p] = item
}

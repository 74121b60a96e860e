package machine

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// deadLetterRanges is a set of dead letters in one partition: those that were
// redriven, or those that were purged by a selection. The ranges rise and do
// not touch. Purges and selections cause the holes between them
// (selectedRangesMax).
type deadLetterRanges struct {
	ranges []seqRange
	count  uint64 // of sequences
	passed uint64 // those of them up to partition.purged
}

// seqRange is a range of sequences, with both ends.
type seqRange struct{ from, to op.Sequence }

// joinRanges returns the set of all sequences in ranges, which it changes.
func joinRanges(ranges []seqRange) *deadLetterRanges {
	slices.SortFunc(ranges, func(a, b seqRange) int { return cmp.Compare(a.from, b.from) })
	r := &deadLetterRanges{ranges: ranges[:1]}
	for _, x := range ranges[1:] {
		if last := &r.ranges[len(r.ranges)-1]; x.from <= last.to+1 {
			last.to = max(last.to, x.to)
		} else {
			r.ranges = append(r.ranges, x)
		}
	}
	r.count = r.countTo(r.ranges[len(r.ranges)-1].to)
	return r
}

// find returns the index of the first range that ends at or behind s.
func (r *deadLetterRanges) find(s op.Sequence) int {
	i, _ := slices.BinarySearchFunc(r.ranges, s, func(x seqRange, s op.Sequence) int {
		if x.to < s {
			return -1
		}
		return 1
	})
	return i
}

// has reports whether s is in r.
func (r *deadLetterRanges) has(s op.Sequence) bool {
	if r == nil {
		return false
	}
	i := r.find(s)
	return i < len(r.ranges) && r.ranges[i].from <= s
}

// add adds s, which is not in r.
func (r *deadLetterRanges) add(s op.Sequence) {
	r.count++
	i := r.find(s)
	joinsBefore := i > 0 && r.ranges[i-1].to+1 == s
	joinsNext := i < len(r.ranges) && r.ranges[i].from == s+1
	switch {
	case joinsBefore && joinsNext:
		r.ranges[i-1].to = r.ranges[i].to
		r.ranges = slices.Delete(r.ranges, i, i+1)
	case joinsBefore:
		r.ranges[i-1].to = s
	case joinsNext:
		r.ranges[i].from = s
	default:
		r.ranges = slices.Insert(r.ranges, i, seqRange{s, s})
	}
}

// countTo returns how many sequences up to s are in r.
func (r *deadLetterRanges) countTo(s op.Sequence) (n uint64) {
	for _, x := range r.ranges {
		if x.from > s {
			break
		}
		n += uint64(min(x.to, s) - x.from + 1)
	}
	return n
}

// fold joins the ranges that end at or before s into one with as many
// sequences. Once retention has removed dead letters, only their number
// matters.
func (r *deadLetterRanges) fold(s op.Sequence) {
	if i := r.find(s+1) - 1; i > 0 {
		x := &r.ranges[i]
		x.from = x.to + 1 - op.Sequence(r.countTo(x.to))
		r.ranges = slices.Clone(r.ranges[i:])
	}
}

package checker

import "slices"

// Skips are the records ahead of a new group that retention had removed while
// keeping an earlier one. The group skips them without a delivery. If a group
// is recreated, its last Skips apply.
type Skips struct {
	Group string
	Partition
	Sequences []uint64 // in rising order
}

// skipsOf returns the sequences that a group skipped because they were gone.
func (x *index) skipsOf(gp groupPartition) []uint64 {
	for _, s := range slices.Backward(x.h.Skips) {
		if s.Group == gp.group && s.Partition == gp.Partition {
			return s.Sequences
		}
	}
	return nil
}

// wasGone reports whether a record is one of these.
func (x *index) wasGone(gp groupPartition, sequence uint64) bool {
	_, found := slices.BinarySearch(x.skipsOf(gp), sequence)
	return found
}

// mayBeGone is wasGone for any group. A group that was reset or deleted may
// have skipped any gap.
func (x *index) mayBeGone(gp groupPartition, sequence uint64) bool {
	if len(x.breaks[gp]) == 0 {
		return x.wasGone(gp, sequence)
	}
	r := x.record(position{gp.Partition, sequence})
	return r != nil && r.InGap
}

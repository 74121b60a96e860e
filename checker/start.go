package checker

import "slices"

// groupStarts finds groups whose start no SUB explains. The checks of delivery
// trust the broker's start, so it is checked here. With the policy latest, the
// start is the end of the log at an instant between call and return.
func groupStarts(x *index) (found []Finding) {
	for _, gp := range x.partitions {
		c, l := &x.h.Counters[x.lastCounters[gp]], x.logs[gp.Partition]
		founders, madeBy := x.founders(gp)
		began := x.began(gp, c)
		if c.Start < 0 {
			began = uint64(c.Start) // nothing explains it
		}
		explains := func(s Subscribe) bool {
			if s.Latest {
				return x.mayEndAt(gp.Partition, began, s.Call, madeBy)
			}
			return began <= l.Trimmed
		}
		if l != nil && len(founders) > 0 && !slices.ContainsFunc(founders, explains) {
			found = append(found, finding(PropertyStart, c.At, "group %s, %v: it began behind sequence %d, which none of its %d first SUBs explains",
				gp.group, gp.Partition, c.Start, len(founders)))
		}
	}
	return found
}

// founders returns the SUBs that may have created the group's final
// incarnation, and by when one of them did. There are none if a reset may have
// moved its start.
func (x *index) founders(gp groupPartition) (subs []Subscribe, madeBy Time) {
	deletedBy := Time(-1)
	for _, b := range x.breaks[gp] {
		if !b.Fresh {
			return nil, 0
		}
		deletedBy = max(deletedBy, b.To)
	}
	madeBy = Forever
	for _, s := range x.h.Subscribes {
		if s.Group != gp.group || s.Call > madeBy {
			continue
		}
		if subs = append(subs, s); s.Call > deletedBy {
			madeBy = min(madeBy, s.Return)
		}
	}
	return subs, madeBy
}

// mayEndAt reports whether a log can have had a length between two instants.
func (x *index) mayEndAt(part Partition, length uint64, from, to Time) bool {
	for i := range x.h.Publishes {
		p := &x.h.Publishes[i]
		if p.Partition != part || p.Outcome != OK {
			continue
		}
		first := &x.h.Publishes[x.published[message{part, p.Payload}][0]]
		if p.Return < from && p.Sequence > length || first.Call > to && p.Sequence <= length {
			return false
		}
	}
	return true
}

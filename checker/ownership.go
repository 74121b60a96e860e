package checker

import (
	"cmp"
	"slices"
)

// The model is a fenced lock for each partition of a group. A member takes an
// epoch at some point before the epoch is first seen, and each epoch is higher
// than the one before. A settle that succeeds needs a point in its interval at
// which its epoch is the latest one taken. A delivery needs a point before its
// arrival at which its member holds its epoch.

// lockOp is one operation of the model.
type lockOp struct {
	take   bool
	epoch  uint64
	member uint64 // of a take or a delivery; 0 for a settle
	call   Time
	rank   int // above 0: it begins just after call, in the order of ranks
	ret    Time
	source int // index in History.Settles or History.Deliveries
}

// ownershipLocks checks the property for every partition of every group. First
// it compares intervals. Then porcupine searches for an order, as a second
// opinion. inconclusive lists the partitions whose search ran out of its
// budget.
func ownershipLocks(x *index, steps int) (found []Finding, inconclusive []groupPartition) {
	partitions, ops := lockOps(x)
	for _, gp := range partitions {
		f := checkLockIntervals(x, gp, ops[gp])
		if len(f) == 0 {
			ok, conclusive := searchLockOrder(shrinkLockOps(ops[gp]), steps)
			switch {
			case !conclusive:
				inconclusive = append(inconclusive, gp)
			case !ok:
				f = append(f, finding(PropertyOwnership, 0, "group %s, %v: no order of the %d operations explains its owners", gp.group, gp.Partition, len(ops[gp])))
			}
		}
		found = append(found, f...)
	}
	return found, inconclusive
}

// lockOps returns the operations of each partition of a group, and these
// partitions in the order in which they were first seen. Of the deliveries it
// uses the first of each epoch, and those to another member than the one
// before.
func lockOps(x *index) (partitions []groupPartition, ops map[groupPartition][]lockOp) {
	type epoch struct {
		groupPartition
		ownership uint64
	}
	ops = map[groupPartition][]lockOp{}
	holder := map[epoch]uint64{}
	for i := range x.h.Deliveries {
		d := &x.h.Deliveries[i]
		gp := groupPartition{d.Group, d.Partition}
		e := epoch{gp, d.Ownership}
		m, taken := holder[e]
		if taken && m == d.Member {
			continue
		}
		if _, ok := ops[gp]; !ok {
			partitions = append(partitions, gp)
		}
		ops[gp] = append(ops[gp], lockOp{take: !taken, epoch: d.Ownership, member: d.Member, ret: d.At, source: i})
		holder[e] = d.Member
	}
	for i := range x.h.Settles {
		s := &x.h.Settles[i]
		gp := groupPartition{s.Group, s.Partition}
		if _, known := holder[epoch{gp, s.Ownership}]; s.Outcome == OK && known {
			ops[gp] = append(ops[gp], lockOp{epoch: s.Ownership, call: s.Call, ret: s.Return, source: i})
		}
	}
	for _, gp := range partitions {
		slices.SortStableFunc(ops[gp], func(a, b lockOp) int { return cmp.Compare(a.epoch, b.epoch) })
	}
	return partitions, ops
}

// checkLockIntervals compares the intervals of the operations. An epoch may
// have only one holder. All requirements can be met together exactly if no
// operation that succeeded under an epoch was called after an operation of a
// later epoch had ended.
func checkLockIntervals(x *index, gp groupPartition, ops []lockOp) (found []Finding) {
	var holder *lockOp // of the current epoch
	var ended *lockOp  // the operation that ended first, of this epoch and the later ones
	first := make([]*lockOp, len(ops))
	for i := len(ops) - 1; i >= 0; i-- {
		if first[i] = ended; i+1 < len(ops) && ops[i+1].epoch == ops[i].epoch {
			first[i] = first[i+1]
		}
		if ended == nil || ops[i].ret < ended.ret {
			ended = &ops[i]
		}
	}
	for i := range ops {
		o := &ops[i]
		switch {
		case o.take:
			holder = o
		case o.member != 0:
			found = append(found, finding(PropertyOwnership, o.ret, "group %s, %v: ownership epoch %d is held by members %x and %x",
				gp.group, gp.Partition, o.epoch, holder.member, o.member))
		case first[i] != nil && first[i].ret < o.call:
			s := &x.h.Settles[o.source]
			found = append(found, finding(PropertyOwnership, s.Return, "group %s, %v: %s of sequence %d under ownership epoch %d succeeded after epoch %d was seen",
				gp.group, gp.Partition, s.Kind, s.Sequence, s.Ownership, first[i].epoch))
		}
	}
	return found
}

// shrinkLockOps makes the search smaller without excluding an order. It moves
// the call of each take after the calls of everything that needs an earlier
// epoch, and the calls of settles after the take that they need. Settles do not
// change the state, so of those of one epoch it keeps two: the one that ended
// first and the one that began last. Of consecutive epochs without settles it
// keeps the take that was seen first.
func shrinkLockOps(ops []lockOp) (tight []lockOp) {
	var latest Time
	bare := -1 // index in tight of the last take, if its epoch has no other operation
	for i := 0; i < len(ops); {
		before, end := latest, i
		ended, begun := -1, -1
		for ; end < len(ops) && ops[end].epoch == ops[i].epoch; end++ {
			o := ops[end]
			if o.member != 0 {
				o.call, o.rank = before, len(tight)+1
				tight = append(tight, o)
				continue
			}
			latest = max(latest, o.call)
			if ended < 0 || o.ret < ops[ended].ret {
				ended = end
			}
			if begun < 0 || o.call > ops[begun].call {
				begun = end
			}
		}
		switch only := end == i+1 && ops[i].take; {
		case only && bare >= 0:
			if last := tight[len(tight)-1]; last.ret < tight[bare].ret {
				tight[bare] = last
			}
			tight = tight[:bare+1]
		case only:
			bare = len(tight) - 1
		default:
			bare = -1
		}
		if ended >= 0 {
			tight = append(tight, ops[ended].after(before, len(tight)+1))
		}
		if begun != ended {
			tight = append(tight, ops[begun].after(before, len(tight)+1))
		}
		i = end
	}
	return tight
}

// after returns o with an interval that begins after an instant, unless it
// ended before.
func (o lockOp) after(at Time, rank int) lockOp {
	if o.call <= at && o.ret >= at {
		o.call, o.rank = at, rank
	}
	return o
}

// lockState is the state of the model.
type lockState struct {
	taken         bool
	epoch, member uint64
}

// searchLockOrder lets porcupine search an order of at most linearOperationsMax
// operations. It uses those of the lowest epochs, which do not depend on later
// ones.
func searchLockOrder(ops []lockOp, steps int) (ok, conclusive bool) {
	ops = ops[:min(len(ops), linearOperationsMax)]
	return findOrder(ops, lockState{}, steps, func(s lockState, o *lockOp) (bool, lockState) { return o.step(s) })
}

func (o *lockOp) span() (call, ret int64) { return searchInterval(o.call, o.ret, o.rank) }

func (o *lockOp) step(s lockState) (bool, lockState) {
	if o.take {
		return !s.taken || o.epoch > s.epoch, lockState{true, o.epoch, o.member}
	}
	return s.taken && o.epoch == s.epoch && (o.member == 0 || o.member == s.member), s
}

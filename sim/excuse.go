package sim

import (
	"cmp"
	"slices"
)

// excuse is a reason why a check reaches no verdict. It is "" while the reason
// does not apply.
type excuse string

// when returns an excuse that applies under a condition.
func when(applies bool, reason excuse) excuse {
	if applies {
		return reason
	}
	return ""
}

// CheckCount says how often excuses have silenced one check in a run.
type CheckCount struct {
	Property  string
	Check     string        // what it demands
	Occasions uint64        // on which it asked for its excuses
	Silenced  uint64        // occasions on which one of them applied at least
	Excuses   []ExcuseCount // those that have applied
}

// ExcuseCount says on how many occasions an excuse has applied.
type ExcuseCount struct {
	Reason  string
	Applied uint64
}

// checkName names a check by its property and by what it demands.
type checkName struct{ property, check string }

// excused reports whether any of the excuses silences a check, and counts all
// that apply. Every excuse goes through it: one that nobody counts can grow
// until its check sees nothing.
//
// A check asks before it looks where it can, so that the counts say how much of
// a run it has judged. The counts are no part of the hash.
func (w *world) excused(property, check string, excuses ...excuse) bool {
	name := checkName{property, check}
	count := w.excuses[name]
	if count == nil {
		count = &CheckCount{Property: property, Check: check}
		w.excuses[name] = count
	}
	count.Occasions++

	silenced := false
	for _, e := range excuses {
		if e != "" {
			count.add(string(e))
			silenced = true
		}
	}
	if silenced {
		count.Silenced++
	}
	return silenced
}

func (c *CheckCount) add(reason string) {
	for i := range c.Excuses {
		if c.Excuses[i].Reason == reason {
			c.Excuses[i].Applied++
			return
		}
	}
	c.Excuses = append(c.Excuses, ExcuseCount{Reason: reason, Applied: 1})
}

// checkCounts returns the counts of all checks that have asked for excuses, by
// property and check.
func (w *world) checkCounts() (counts []CheckCount) {
	for _, c := range w.excuses { // order-free: sorted below
		counts = append(counts, *c)
	}
	slices.SortFunc(counts, func(a, b CheckCount) int {
		return cmp.Or(cmp.Compare(a.Property, b.Property), cmp.Compare(a.Check, b.Check))
	})
	return counts
}

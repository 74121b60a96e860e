// Package excuse counts the reasons for which a check of the simulator reaches
// no verdict. It does not decide which reasons apply: the checks do.
package waiver

import (
	"cmp"
	"slices"
)

// Reason says why a check reaches no verdict. It is "" while it does not apply.
type Reason string

// When returns an excuse that applies under a condition.
func When(applies bool, reason Reason) Reason {
	if applies {
		return reason
	}
	return ""
}

// Count says how often excuses have silenced one check in a run.
type Count struct {
	Property  string
	Check     string        // what it demands
	Occasions uint64        // on which it asked for its excuses
	Silenced  uint64        // occasions on which one of them applied at least
	Waivers   []ReasonCount // those that have applied
}

// ReasonCount says on how many occasions an excuse has applied.
type ReasonCount struct {
	Reason  string
	Applied uint64
}

// Ledger has the counts of one run. Its zero value is empty.
type Ledger struct {
	counts map[checkName]*Count
}

// checkName names a check by its property and by what it demands.
type checkName struct{ property, check string }

// Waived reports whether any of the excuses silences a check, and counts all
// that apply. Every excuse goes through it: one that nobody counts can grow
// until its check sees nothing.
//
// A check asks before it looks where it can, so that the counts say how much of
// a run it has judged. The counts are no part of the hash.
func (l *Ledger) Waived(property, check string, waivers ...Reason) bool {
	name := checkName{property, check}
	count := l.counts[name]
	if count == nil {
		count = &Count{Property: property, Check: check}
		if l.counts == nil {
			l.counts = map[checkName]*Count{}
		}
		l.counts[name] = count
	}
	count.Occasions++

	silenced := false
	for _, e := range waivers {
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

func (c *Count) add(reason string) {
	for i := range c.Waivers {
		if c.Waivers[i].Reason == reason {
			c.Waivers[i].Applied++
			return
		}
	}
	c.Waivers = append(c.Waivers, ReasonCount{Reason: reason, Applied: 1})
}

// Counts returns the counts of all checks that have asked for excuses, by
// property and check.
func (l *Ledger) Counts() (counts []Count) {
	for _, c := range l.counts { // order-free: sorted below
		counts = append(counts, *c)
	}
	slices.SortFunc(counts, func(a, b Count) int {
		return cmp.Or(cmp.Compare(a.Property, b.Property), cmp.Compare(a.Check, b.Check))
	})
	return counts
}

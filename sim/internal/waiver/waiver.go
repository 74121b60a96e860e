// Package waiver counts waivers: the reasons why a check of the simulator
// reaches no verdict. The checks decide which reasons apply. Flags and output
// call a waiver an excuse.
package waiver

import (
	"cmp"
	"slices"
)

// Reason says why a check reaches no verdict. It is "" while it does not apply.
type Reason string

// When returns reason if it applies, and "" otherwise.
func When(applies bool, reason Reason) Reason {
	if applies {
		return reason
	}
	return ""
}

// Count says how often waivers have silenced one check in a run.
type Count struct {
	Property  string
	Check     string        // what it demands
	Occasions uint64        // how often it consulted its waivers
	Silenced  uint64        // how often at least one of them applied
	Waivers   []ReasonCount // those that have applied
}

// ReasonCount says how often one waiver has applied.
type ReasonCount struct {
	Reason  string
	Applied uint64
}

// Ledger has the counts of one run. Its zero value is empty.
type Ledger struct {
	// counts is indexed by the length of Count.Check. Checks ask several times
	// in each turn, and a map would hash their names each time.
	counts [64][]*Count
}

// countOf returns the count of a check, which is named by its property and by
// what it demands.
func (l *Ledger) countOf(property, check string) *Count {
	bucket := &l.counts[len(check)%len(l.counts)]
	for _, c := range *bucket {
		if c.Check == check && c.Property == property {
			return c
		}
	}
	c := &Count{Property: property, Check: check}
	*bucket = append(*bucket, c)
	return c
}

// Waived reports whether any of the waivers silences a check, and counts all
// that apply. Every waiver must go through it: an uncounted one could widen
// unnoticed until its check sees nothing.
//
// Where possible, a check calls Waived before it tests its condition, so that
// the counts show how much of a run it has covered. The counts are not part of
// the hash.
func (l *Ledger) Waived(property, check string, waivers ...Reason) bool {
	count := l.countOf(property, check)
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

// Judged counts an occasion of a check that has no waiver.
func (l *Ledger) Judged(property, check string) { l.Waived(property, check) }

func (c *Count) add(reason string) {
	for i := range c.Waivers {
		if c.Waivers[i].Reason == reason {
			c.Waivers[i].Applied++
			return
		}
	}
	c.Waivers = append(c.Waivers, ReasonCount{Reason: reason, Applied: 1})
}

// Counts returns the counts of all checks that have consulted waivers, by
// property and check.
func (l *Ledger) Counts() (counts []Count) {
	for _, c := range slices.Concat(l.counts[:]...) {
		counts = append(counts, *c)
	}
	slices.SortFunc(counts, func(a, b Count) int {
		return cmp.Or(cmp.Compare(a.Property, b.Property), cmp.Compare(a.Check, b.Check))
	})
	return counts
}

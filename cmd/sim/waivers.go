package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/mortarmq/mortarmq/sim"
)

// waiverTable sums up how often waivers have silenced each check. The flag
// and the output call them excuses.
type waiverTable map[string]*checkRows

// checkRows are the row of a check, and those of its waivers.
type checkRows struct {
	name      string
	seeds     int // in which it had an occasion
	occasions uint64
	any       silence
	waivers   map[string]*silence
}

// silence says how much of a check was silenced.
type silence struct {
	occasions uint64
	seeds     int // once at least
	whole     int // seeds in which the check reached no verdict at all
}

func (s *silence) add(silenced, occasions uint64) {
	s.occasions += silenced
	if silenced > 0 {
		s.seeds++
	}
	if silenced == occasions {
		s.whole++
	}
}

// compare puts the wider silence first.
func (s *silence) compare(o *silence) int {
	return cmp.Or(o.whole-s.whole, o.seeds-s.seeds, cmp.Compare(o.occasions, s.occasions))
}

// add adds the counts of one seed.
func (t waiverTable) add(counts []sim.CheckCount) {
	for _, c := range counts {
		name := c.Property + ": " + c.Check
		if t[name] == nil {
			t[name] = &checkRows{name: name, waivers: map[string]*silence{}}
		}
		rows := t[name]
		rows.seeds++
		rows.occasions += c.Occasions
		rows.any.add(c.Silenced, c.Occasions)
		for _, e := range c.Excuses {
			if rows.waivers[e.Reason] == nil {
				rows.waivers[e.Reason] = new(silence)
			}
			rows.waivers[e.Reason].add(e.Applied, c.Occasions)
		}
	}
}

// print writes each check with its waivers below it, the widest first.
func (t waiverTable) print(to io.Writer) {
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "CHECK, EXCUSE\tOCCASIONS\tSILENCED\tIN SEEDS\tTHROUGHOUT")
	checks := slices.SortedFunc(maps.Values(t), func(a, b *checkRows) int {
		return cmp.Or(a.any.compare(&b.any), cmp.Compare(a.name, b.name))
	})
	for _, c := range checks {
		percent := func(s *silence) float64 { return 100 * float64(s.occasions) / float64(c.occasions) }
		fmt.Fprintf(w, "%s\t%d\t%.1f%%\t%d of %d\t%d\n", c.name, c.occasions, percent(&c.any), c.any.seeds, c.seeds, c.any.whole)
		reasons := slices.SortedFunc(maps.Keys(c.waivers), func(a, b string) int {
			return cmp.Or(c.waivers[a].compare(c.waivers[b]), cmp.Compare(a, b))
		})
		for _, reason := range reasons {
			s := c.waivers[reason]
			fmt.Fprintf(w, "  %s\t\t%.1f%%\t%d\t%d\n", reason, percent(s), s.seeds, s.whole)
		}
	}
	w.Flush()
}

package main

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/sim"
)

// Goal: the table adds seeds up, and tells a check that was silenced at times
// from one that reached no verdict in a seed.
func TestWaiverTable(t *testing.T) {
	table := waiverTable{}
	for _, silenced := range []uint64{0, 1, 4} {
		c := sim.CheckCount{Property: "late", Check: "in time", Occasions: 4, Silenced: silenced}
		if silenced > 0 {
			c.Excuses = []sim.ExcuseCount{{Reason: "slow", Applied: silenced}}
		}
		table.add([]sim.CheckCount{c})
	}
	var out strings.Builder
	table.print(&out)
	const want = "late: in time 12 41.7% 2 of 3 1 slow 41.7% 2 1"
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.HasSuffix(got, want) {
		t.Errorf("%s, wanted %s", got, want)
	}
}

// Goal: --excuses prints the table for a range of seeds, and is refused where
// it would do nothing.
func TestExcusesFlag(t *testing.T) {
	testtime.Heavy(t)
	if code, said := command(t, "--seeds", "1..2", "--excuses"); code != 0 || !strings.Contains(said, "durable: an applied op is durable") {
		t.Errorf("exit code %d: %s", code, said)
	}
	if code, said := command(t, "-seed", "1", "--excuses"); code != 2 || !strings.Contains(said, "--seeds A..B") {
		t.Errorf("exit code %d: %s", code, said)
	}
}

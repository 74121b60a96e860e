package sim

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// Goal: seeds of the small simulator hold, replay from their text, and give
// each model something to judge.
func TestMachineSeeds(t *testing.T) {
	reached := map[string]uint64{}
	for seed := uint64(1); seed <= testtime.Sample[uint64](5, 30); seed++ {
		drawn := plan.DrawMachine(seed)
		r := Run(drawn, Options{})
		if r.Status != Held {
			t.Fatalf("--machine -seed %d: %s: %s", seed, r.Property, r.What)
		}
		if read, err := plan.Parse(drawn.String()); err != nil || Run(read, Options{}).Hash != r.Hash {
			t.Fatalf("seed %d does not replay from its text: %v", seed, err)
		}
		for state, n := range r.Reached { // order-free: sums
			reached[state] += n
		}
	}
	for _, state := range []string{"sim.kinds_took_turns", "sim.workflow_woken", "sim.history_compared", "sim.checkpoint_loaded"} {
		if reached[state] == 0 && !testtime.IsSampled() {
			t.Errorf("no seed reaches %s", state)
		}
	}
}

// Goal: neither simulator ignores an event of the other.
func TestMixedPlansAreRefused(t *testing.T) {
	for _, text := range []string{"knob machine 1\nat 0 kill seed=1", "at 0 act do=ack seed=1"} {
		p, err := plan.Parse("mortarmq-plan 2\nend 1s\ntopic t 1\n" + text)
		if err != nil {
			t.Fatal(err)
		}
		if r := Run(p, Options{}); r.Status != BadPlan {
			t.Errorf("%q: %v", text, r.Status)
		}
	}
}

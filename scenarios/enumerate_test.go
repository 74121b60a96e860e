package scenarios

import (
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

func load(t *testing.T, name string) *plan.Plan {
	t.Helper()
	text, err := os.ReadFile(name + ".txt")
	if err != nil {
		t.Fatal(err)
	}
	p, err := plan.Parse(string(text))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Goal: the extreme states at every effect of a short plan hold, and the
// effects lie in every window. `.ci/run full` tries more states and plans.
func TestEnumerate(t *testing.T) {
	testtime.Slow(t, "it repeats the run for each state, which TestCrashPoints in sim avoids")
	testtime.CollectLess(t)
	e := sim.Enumerate(load(t, "short_failed_syncs"), sim.Bounds{Effects: 1000, States: 2})
	if e.Plan != nil {
		t.Fatal(sim.Scenario(e.Plan, e.Result))
	}
	windows := map[string]bool{}
	for _, c := range e.Points {
		windows[c.Window] = true
	}
	if len(e.Points) != e.Effects || e.States <= e.Effects || len(windows) != 4 {
		t.Errorf("%d states at %d of %d effects, in %v", e.States, len(e.Points), e.Effects, windows)
	}
}

// Goal: each node of a cluster loses its power, at no more effects than asked.
func TestEnumerateCluster(t *testing.T) {
	e := sim.Enumerate(load(t, "short_cluster"), sim.Bounds{Effects: 2, States: 2})
	if e.Plan != nil || len(e.Points) != 6 || e.Points[5].Node != 3 || e.Effects <= 6 {
		t.Errorf("%+v: %+v", e, e.Result)
	}
}

package replica

import (
	"flag"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed of TestRandomFaults")
	planCount = flag.Int("plans", testtime.Size(300, 20_000), "how many seeds TestRandomFaults runs")
)

// Goal: whatever crashes, is cut off or delayed, and however the members
// change, no two nodes lead one epoch, all nodes apply the same entries in the
// same order, and nothing that was committed is lost. When the faults end, the
// cluster serves again.
func TestRandomFaults(t *testing.T) {
	testtime.CollectLess(t)
	reached := map[string]uint64{}
	for i := range uint64(*planCount) {
		mustHold(t, drawPlan(*firstSeed+i)).coverage.AddTo(reached)
	}
	t.Log(reached)
	for _, state := range []string{"epoch_started", "truncated", "made_learner", "learner_votes", "fed_from_journal", "third_not_heard"} {
		if n := reached["replica."+state]; n < uint64(*planCount/100) {
			t.Errorf("the plans reach %s only %d times", state, n)
		}
	}
}

// Goal: the same as TestRandomFaults, with seeds that no earlier run has had.
func FuzzFaults(f *testing.F) {
	f.Add(uint64(0))
	f.Add(uint64(8544))  // a voter acknowledges, and then becomes a learner
	f.Add(uint64(14681)) // the faults end while the followers are silent
	f.Fuzz(func(t *testing.T, seed uint64) { mustHold(t, drawPlan(seed)) })
}

// Goal: three nodes survive a fault at each step of a commit, together with a
// second fault at each step of the election or recovery that follows.
func TestTwoFaults(t *testing.T) {
	testtime.CollectLess(t)
	stride := testtime.Sample(11, 1)
	s := setup{founders: 3, voters: 3, nodes: 3, limits: usual, badDisk: nobody}
	s.limits.batch, s.limits.entries = 1, 1
	firsts, seconds := placements(10), placements(32)
	for k := 0; k < len(firsts)*len(seconds); k += stride {
		first, second := firsts[k/len(seconds)], seconds[k%len(seconds)]
		mustHold(t, plan{s, []event{first, second}})
	}
}

// placements returns a restart and an isolation of each of three nodes, at each
// of the first steps after a proposal.
func placements(steps int) (events []event) {
	for step := range steps {
		for node := range target(3) {
			events = append(events,
				event{ops: 1, steps: step, fault: "crash", node: node},
				event{ops: 1, steps: step, fault: "isolate", node: node, lasts: lease / 2})
		}
	}
	return events
}

// mustHold runs p. If that fails, it reports the shrunk plan and its trace.
func mustHold(t *testing.T, p plan) (c *cluster) {
	t.Helper()
	f := failureOf(func(t failer) { c = play(t, p, nil) })
	if f == nil {
		return c
	}
	if flag.Lookup("test.failfast").Value.String() == "true" {
		t.Fatalf("seed %d: %s\nLeave out -failfast to shrink the plan.", p.seed, f.text)
	}
	var trace strings.Builder
	small := shrinkFailure(p, f)
	f = failureOf(func(t failer) { play(t, small, &trace) })
	t.Fatalf("\n%s\nseed %d: %s\nshrunk from %d faults to %d:\n%v", &trace, p.seed, f.text, len(p.events), len(small.events), small)
	return nil
}

// shrinkFailure returns a small plan that fails the same check as p.
func shrinkFailure(p plan, f *failure) plan {
	return p.shrink(func(smaller plan) bool {
		g := failureOf(func(t failer) { play(t, smaller, nil) })
		return g != nil && g.kind == f.kind
	})
}

// Goal: a plan shrinks to the fault that it needs. Here that is the loss of
// entries by a single node, which no protocol survives.
func TestShrink(t *testing.T) {
	p := plan{setup: setup{founders: 1, voters: 1, nodes: 1, limits: usual, badDisk: 0}}
	p.events = slices.Repeat([]event{{ops: 3, steps: 20, fault: "crash", lasts: lease}}, 20)
	p.events[12].fault = "lose entries"
	f := failureOf(func(t failer) { play(t, p, nil) })
	if f == nil {
		t.Fatal("no check notices the loss")
	}
	if small := shrinkFailure(p, f); !slices.Equal(small.events, []event{{ops: 1, steps: 1, fault: "lose entries"}}) {
		t.Errorf("shrunk to %v", small)
	}
}

package sim

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/sim/plan"
)

// ShrinkRuns is a budget for Shrink that is enough for most plans.
const ShrinkRuns = 600

// shrinkEventsMax bounds the events of all runs of one Shrink, and so its time
// to about 40 s. A run that is stuck may take millions.
const shrinkEventsMax = 12_000_000

// Shrink returns the smallest plan that it finds which fails as p did with the
// result r: the same property breaks. It also returns that plan's result, and
// the number of runs, which is at most budget. It also ends after
// shrinkEventsMax. A plan without a title gets one.
func Shrink(p *plan.Plan, r *Result, budget int) (small *plan.Plan, result *Result, runs int) {
	result = r
	events := uint64(0)
	small = plan.Shrink(p, func(candidate *plan.Plan) bool {
		if events >= shrinkEventsMax {
			return false
		}
		got := Run(candidate, Options{})
		runs, events = runs+1, events+got.Events
		if got.Status != r.Status || got.Property != r.Property {
			return false
		}
		result = got
		return true
	}, budget)
	if small.Title == "" {
		small.Title = fmt.Sprintf("Seed %d broke %q with: %s", p.Seed, r.Property, strings.Join(small.Shape(), ", "))
	}
	return small, result, runs
}

// Scenario returns the text of a plan, after a comment that says how it failed.
func Scenario(p *plan.Plan, r *Result) string {
	return fmt.Sprintf("# %s: %s\n%s", r.Property, strings.ReplaceAll(r.What, "\n", "\n# "), p)
}

package sim

import (
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// Bounds limit an enumeration.
type Bounds struct {
	Effects int // of each node; later ones are only counted
	States  int // at each effect
	Workers int // runs at a time
}

// CrashPoint is an effect on a disk, before which the power was lost.
type CrashPoint struct {
	Node, Effect int // both from 1
	At           clock.Instant
	What         string
	Window       string // recovery, rewrite, checkpoint or ""
	Tried        int    // states
	Cut          bool   // Bounds.States has left some out

	disk *simdisk.Disk // as it was then
}

func (c CrashPoint) String() string {
	return fmt.Sprintf("node %d, effect %d at %s (%s)", c.Node, c.Effect, stage.FormatInstant(c.At), c.What)
}

// Enumeration says what Enumerate has tried.
type Enumeration struct {
	Effects int          // of all nodes in the fault phase
	Points  []CrashPoint // those that were tried
	States  int
	// The plan of the run that failed, or nil. It belongs to the last of
	// Points. If Points is empty, the plan fails even without an added power
	// loss.
	Plan   *plan.Plan
	Result *Result
	// Late has the states that the plan must reach, and that come only after
	// its fault phase. No power loss was tried there.
	Late []string
}

// Enumerate lets the power fail before each effect of a plan's fault phase, and
// tries the states of the disk that this can leave. Each state is a whole run
// of a plan of its own, with all checks. It stops at the first that fails.
func Enumerate(p *plan.Plan, b Bounds) *Enumeration {
	e := new(Enumeration)
	for _, c := range e.survey(p, b.Effects) {
		states, all := c.disk.States(b.States)
		c.Cut, c.disk = !all, nil
		planOf := func(i uint64) *plan.Plan {
			q := p.WithPowerLoss(c.Node, c.Effect, int64(states[i]))
			q.Title, q.Expect, q.Reach = "A power loss before "+c.String(), plan.ExpectHeld, []string{"sim.state_chosen"}
			return q
		}
		Many(planOf, 0, uint64(len(states)-1), b.Workers, Options{}, func(q *plan.Plan, r *Result) bool {
			c.Tried++
			return e.holds(q, r)
		})
		e.Points, e.States = append(e.Points, c), e.States+c.Tried
		if e.Plan != nil {
			break
		}
	}
	return e
}

// survey lists the crash points of each node.
func (e *Enumeration) survey(p *plan.Plan, limit int) (points []CrashPoint) {
	for id := 1; id <= int(p.Knob("nodes")); id++ {
		count := 0
		q, o := watchEffects(p, id, func(point func() CrashPoint) {
			if count++; count <= limit {
				next := point()
				next.Effect = count
				points = append(points, next)
			}
		})
		r := Run(q, o)
		e.Late = r.lateStates
		if e.Effects += count; !e.holds(q, r) {
			return nil
		}
	}
	return points
}

// watchEffects returns the plan and options of a run that calls before ahead of
// each effect on one node's disk. The plan has a countdown to a power loss that
// never expires.
func watchEffects(p *plan.Plan, id int, before func(point func() CrashPoint)) (*plan.Plan, Options) {
	q := p.WithPowerLoss(id, math.MaxInt32, 0)
	q.Expect = plan.ExpectHeld
	return q, Options{beforeEffect: func(node int, point func() CrashPoint) {
		if node == id {
			before(point)
		}
	}}
}

func (e *Enumeration) holds(p *plan.Plan, r *Result) bool {
	if Failed(p, r) {
		e.Plan, e.Result = p, r
	}
	return e.Plan == nil
}

package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
)

// plan is a cluster and its faults. It decides everything about a run.
type plan struct {
	setup
	events []event
}

// setup is the cluster before the first fault.
type setup struct {
	seed                    uint64
	founders, voters, nodes int
	limits                  limits
	electionTimeout         clock.Duration
	// badDisk is the node whose disk may lose synced writes unnoticed, or
	// nobody. The protocol survives that only if restarted nodes wait for ever,
	// and if no node joins meanwhile (cluster.md, "What can still lose data").
	badDisk int
	// slowness is the longest time that a packet or a write takes.
	slowness clock.Duration
}

// event is a fault, and what leads up to it. Its time is relative to the event
// before it, so a plan still makes sense when events are removed.
type event struct {
	changes int    // first, so many changes of a node's phase happen
	ops     int    // then each leader proposes so many ops
	steps   int    // then so many packets, writes and timers complete
	fault   string // a key of faults
	node    target
	lasts   clock.Duration
	seed    uint64 // for the order of those steps, and the details of the fault
}

// target is the index of a node, or one of these constants.
type target int

const (
	theLeader  target = -1
	theChanged target = -2 // the node whose phase has changed last
)

func (t target) String() string {
	switch t {
	case theLeader:
		return "the leader"
	case theChanged:
		return "the node that changed"
	}
	return fmt.Sprint("node ", int(t))
}

func (p plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%+v\n", p.setup)
	for _, e := range p.events {
		fmt.Fprintf(&b, "after %d changes, %d ops and %d steps: %s, %v, %d ms\n", e.changes, e.ops, e.steps, e.fault, e.node, e.lasts.Millis())
	}
	return b.String()
}

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// drawPlan makes a plan whose faults mostly come just after a change of phase.
func drawPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := plan{setup: setup{
		seed: seed, founders: pick(r, 1, 3, 3, 3, 3, 3), badDisk: nobody,
		electionTimeout: pick(r, 700*clock.Millisecond, lease),
		slowness:        pick[clock.Duration](r, 0, 2, 20) * clock.Millisecond,
		limits: limits{
			batch: pick(r, 1, 3000), entries: pick(r, 1, 3000), keep: pick(r, 0, 1000, 100000),
			inFlight: pick(r, 1, 4, 16), inFlightBytes: 10000, received: usual.received,
		},
	}}
	p.nodes = p.founders + pick(r, 0, 0, 0, 1, 2, 2, 4)
	p.voters = pick(r, p.founders, min(p.nodes, 5))
	if p.voters >= 3 && r.IntN(3) == 0 {
		p.badDisk = r.IntN(p.voters)
	}
	// Each plan has its own mix, because one kind of fault often prevents the
	// state that another kind needs.
	mix := []string{"isolate"}
	for _, name := range p.allowedFaults() {
		mix = append(mix, slices.Repeat([]string{name}, pick(r, 0, 1, 1, 4))...)
	}
	for range 50 {
		p.events = append(p.events, event{
			changes: r.IntN(pick(r, 2, 5, 12)), ops: pick(r, 0, 1, 3), steps: r.IntN(pick(r, 2, 8, 30)),
			fault: pick(r, mix...), node: pick(r, theChanged, theLeader, target(r.IntN(p.nodes))),
			lasts: clock.Duration(r.IntN(pick(r, 5, 300, 1500, 5000))) * clock.Millisecond, seed: r.Uint64(),
		})
	}
	return p
}

// allowedFaults returns the faults that this cluster must survive.
func (s setup) allowedFaults() []string {
	names := []string{"crash", "isolate", "cut", "drop", "delay", "slow disk", "pause", "hand over", "end epoch"}
	if s.nodes > s.founders {
		names = append(names, "change role", "change role")
	}
	if s.badDisk != nobody {
		return append(names, "old copy", "lose entries")
	}
	return append(names, "wipe", "join or leave")
}

// shrink returns a plan that still fails, and no longer would without any one
// of its events.
func (p plan) shrink(fails func(plan) bool) plan {
	for progress := true; progress; {
		progress = false
		try := func(from, to int, replacement ...event) {
			smaller := plan{p.setup, slices.Concat(p.events[:from], replacement, p.events[to:])}
			if !slices.Equal(smaller.events, p.events) && fails(smaller) {
				p, progress = smaller, true
			}
		}
		for size := len(p.events); size > 0; size /= 2 {
			for from := len(p.events) - size; from >= 0; from = min(from-1, len(p.events)-size) {
				try(from, from+size)
			}
		}
		for i := range p.events {
			for _, simplify := range simplifications {
				e := p.events[i]
				simplify(&e)
				try(i, i+1, e)
			}
		}
	}
	return p
}

var simplifications = []func(*event){
	func(e *event) { e.changes /= 2 },
	func(e *event) { e.ops /= 2 },
	func(e *event) { e.steps /= 2 },
	func(e *event) { e.lasts = 0 },
}

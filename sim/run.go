package sim

import (
	"errors"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// Status says how a run ended. It is the exit code of cmd/sim, too.
type Status int

// The statuses.
const (
	Held         Status = 0 // every property held
	Broke        Status = 1 // a property broke
	BadPlan      Status = 2 // the plan cannot be run
	Inconclusive Status = 3 // a checker ran out of its budget
)

func (s Status) String() string {
	return [...]string{"held", "broke", "bad plan", "inconclusive"}[s]
}

// Result describes a run.
type Result struct {
	Status   Status
	Property string // the first that broke
	At       clock.Instant
	What     string
	All      []checker.Finding

	// Refused is the node's reason when it refused to go on, as it must after a
	// fault beyond the fault model.
	Refused string
	// Beyond names the first fault beyond the fault model that happened.
	Beyond string

	Events     uint64 // effects in the hash
	Operations uint64 // requests of clients
	Committed  uint64 // messages in the final logs
	Faults     int
	Deliveries int
	Restarts   int
	Checks     uint64 // acknowledgements that were compared with the disk model
	Virtual    clock.Duration
	Hash       [2]uint64
	Hashes     []uint64          // after every effect, with Options.KeepHashes
	Reached    map[string]uint64 // see fault.Coverage
	Excused    []CheckCount      // how often excuses have silenced each check
}

// Run runs a plan. The result follows from the plan alone.
func Run(p *plan.Plan, o Options) *Result {
	if err := errors.Join(checkInjectors(plan.Kinds(), injectors), p.CheckNodes()); err != nil {
		return &Result{Status: BadPlan, Property: PropertyPlan, What: err.Error()}
	}
	w := newWorld(p, o)
	defer w.backups.stop()
	w.guard("the simulator", func() {
		w.runUntil(clock.Instant(p.End), func() bool { return w.quiesced })
		w.finish()
	})
	w.recordReached()
	w.showHistory()
	return w.result()
}

// statesOfEnding are reached by the stop and the start with which every run
// ends. That does not count, or a scenario would reach them without its faults.
var statesOfEnding = []string{"node.drain", "node.deposed", "node.quorum_lost", "sim.failover", "sim.leads_before_replay", "sim.laggard_asks"}

// result summarizes the run.
func (w *world) result() *Result {
	h := &w.rec.h
	r := &Result{
		All: append(w.judge.findings, w.model.unexcused(w.judge.noted)...), Refused: w.model.refused, Beyond: w.model.beyondName(),
		Events: w.hash.effects, Operations: w.rec.operations(), Committed: committed(h), Faults: w.faultCount, Deliveries: len(h.Deliveries),
		Checks:  w.judge.checks,
		Virtual: clock.Duration(w.now), Hash: [2]uint64{w.hash.a, w.hash.b}, Hashes: w.hash.each, Reached: map[string]uint64{},
	}
	for _, n := range w.nodes {
		r.Restarts += n.incarnation - 1
	}
	r.Excused = w.checkCounts()
	w.coverage.AddTo(r.Reached)
	for _, state := range statesOfEnding {
		if n, ok := w.beforeEnding[state]; ok {
			r.Reached[state] = n
		} else if w.beforeEnding != nil {
			delete(r.Reached, state)
		}
	}
	for _, state := range w.plan.Reach {
		if r.Reached[state] == 0 && len(r.All) == 0 {
			r.All = append(r.All, checker.Finding{Property: PropertyReach, What: "the run did not reach " + state})
		}
	}
	switch {
	case len(r.All) > 0:
		f := r.All[0]
		r.Status, r.Property, r.At, r.What = Broke, f.Property, clock.Instant(f.At), f.What
		if f.Property == PropertyPlan {
			r.Status = BadPlan
		}
	case len(w.judge.inconclusive) > 0:
		r.Status, r.What = Inconclusive, w.judge.inconclusive[0]
	}
	return r
}

// committed counts the messages in the final logs, or those that clients know
// of when the run ended before the logs were read.
func committed(h *checker.History) (n uint64) {
	for i := range h.Logs {
		n += uint64(len(h.Logs[i].Records))
	}
	if len(h.Logs) > 0 {
		return n
	}
	for i := range h.Publishes {
		if h.Publishes[i].Outcome == checker.OK {
			n++
		}
	}
	return n
}

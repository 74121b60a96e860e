package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// groupReaders says who reads a group of a queue.
type groupReaders struct {
	queue     *stage.Queue
	name      string // "" for the default group
	shared    bool
	hasCaller bool
	// onlyPoisonFails is set while all are mortal workers that never fail a
	// job, and can reach the broker.
	onlyPoisonFails bool
}

// addReader notes the consumer, worker or caller of an event.
func (w *Actors) addReader(e *plan.Event, group string) {
	q := w.QueueOf(e)
	if q == nil {
		return
	}
	g := w.readersOf(q.Name, group)
	if g == nil {
		g = &groupReaders{queue: q, name: group, shared: e.Kind.Name != "consume", onlyPoisonFails: true}
		w.readers = append(w.readers, g)
	}
	g.hasCaller = g.hasCaller || e.Kind.Name == "caller" || e.Kind.Name == "receive"
	g.onlyPoisonFails = g.onlyPoisonFails && e.Kind.Name == "work" && e.On("mortal") && e.Int("retry")+e.Int("reject") == 0 &&
		!w.mayBeCutOff(int(e.Int("client")), 0, clock.Instant(w.Plan.End))
}

func (w *Actors) readersOf(topic, group string) *groupReaders {
	if i := slices.IndexFunc(w.readers, func(g *groupReaders) bool { return g.queue.Name == topic && g.name == group }); i >= 0 {
		return w.readers[i]
	}
	return nil
}

// Reads reports whether a client reads a group of a queue, which has the name
// that it has inside the broker.
func (w *Actors) Reads(topic, group string) bool {
	if wire.IsDefaultGroup(group) {
		group = ""
	}
	return w.readersOf(topic, group) != nil
}

// SharedGroups describes the shared groups that clients read.
func (w *Actors) SharedGroups() (groups []checker.JobGroup) {
	for _, g := range w.readers {
		if q := g.queue; g.shared {
			// With one attempt, a job dies of the first death of its worker.
			onlyPoisonDies := g.onlyPoisonFails && q.Int("attempts") != 1 && !w.handlers.missedPowerLoss(g)
			groups = append(groups, checker.JobGroup{Topic: q.Name, Name: g.name, ByKey: q.On("by_key"),
				Attempts: uint16(q.Int("attempts")), OnlyPoisonDies: onlyPoisonDies,
				KeepsRuns: q.FirstVersion >= op.VersionFifth, LimitsRunning: w.limitsRunning(q), WasReset: q.WasReset[g.name]})
		}
	}
	return groups
}

// CheckApplications judges what applications have seen, at the end of the run.
func (w *Actors) CheckApplications() {
	w.publishes.check()
	w.handlers.check()
}

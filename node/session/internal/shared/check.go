package shared

import "github.com/mortarmq/mortarmq/node/internal/invariant"

// Check recounts receives, workers and their jobs. isSettled says that every
// proposed op has its outcome.
func (gs *Groups) Check(r *invariant.Report, isSettled bool) {
	receives, running, assigned, barred := 0, 0, 0, 0
	for _, g := range gs.byID {
		if g == nil {
			continue
		}
		running += g.running.Len()
		assigned += g.assigned.Len()
		barred += g.barred.Len()
		r.Require(len(g.byID) <= g.receives, "a group forgets the ids of ended receives")
		r.Require(!isSettled || g.pending == 0, "a dispatch waits only for proposed ops")
	}
	invariant.Recount(r, "running jobs of groups", gs.held.running.count, running)
	invariant.Recount(r, "ended jobs", len(gs.held.endedByKey), gs.held.ended.Len())
	r.Require(!isSettled || gs.pauses.proposed == 0 && gs.pauses.dispatches == 0, "pauses count only proposed ops")

	workers, absent := 0, 0
	for _, ro := range gs.workers.rosters { // order-free: sums
		ro.check(r)
		workers += len(ro.byName)
		absent += ro.absent
		for _, w := range ro.byName { // order-free: sums
			receives += w.receives
			running -= w.running.Len()
			assigned -= w.assigned
			barred -= w.barred.Len()
		}
	}
	invariant.Recount(r, "workers", gs.workers.count, workers)
	invariant.Recount(r, "absent workers", absent, gs.workers.absent.Len())
	invariant.Recount(r, "receives of workers", receives, gs.receives)
	r.Require(running == 0, "workers and groups have the same running jobs")
	r.Require(assigned == 0, "workers and groups have the same assigned receives")
	r.Require(barred == 0, "workers and groups have the same barred receives")
}

func (ro *roster) check(r *invariant.Report) {
	present, absent, onProbation, sound := 0, 0, 0, 0
	for _, n := range ro.present { // order-free: sums
		present += n
	}
	for _, w := range ro.byName { // order-free: sums
		if w.receives == 0 && w.running.Len() == 0 {
			absent++
		}
		if w.onProbation {
			onProbation++
		}
		if !w.isFailing() {
			sound++
		}
	}
	r.Require(len(ro.byName) > 0, "a roster has a worker")
	invariant.Recount(r, "absent workers of a group", ro.absent, absent)
	invariant.Recount(r, "present workers", present, len(ro.byName)-absent)
	invariant.Recount(r, "workers on probation", ro.onProbation.Len(), onProbation)
	invariant.Recount(r, "workers off probation", ro.others.Len(), len(ro.byName)-onProbation)
	invariant.Recount(r, "sound workers", ro.sound.Len()+ro.soundAbsent.Len(), sound)
}

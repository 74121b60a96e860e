package machine

import (
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire/api"
)

// budgetWait is what keeps a job from spending. The zero value is nothing.
type budgetWait struct {
	delays   [limiterCount]op.LogMillis // until each bucket can pay
	isPaused bool                       // its key
}

// waitOfRun returns what a metered step of a running job must wait for.
func (q queue) waitOfRun(seq op.Sequence, now op.LogMillis) (w budgetWait) {
	tag, _ := q.tagOf(seq)
	last := q.lastCharge(seq)
	w.isPaused = q.g.shared.keyLimits.isPaused(tag.key)
	for which, key := range [limiterCount]keyID{limiterOfKeys: tag.key} {
		b := q.m.bucketOf(q.g, which, key, now)
		// The estimate was taken for this very step. If it counted, a job that
		// costs more than the burst could never run one.
		if !last.has(chargeReported) {
			b.refund(last.takenBy(which))
		}
		if b.debt() > 0 {
			w.delays[which] = b.delay(1)
		}
	}
	return w
}

// waitOfStart returns what the next start of a due job must at least wait for.
func (q queue) waitOfStart(seq op.Sequence, price joboption.Price, now op.LogMillis) (w budgetWait) {
	job, _ := q.findUndelivered(seq)
	if !job.inRun {
		job.tag, _ = q.tagOf(seq)
	}
	w.isPaused = q.g.shared.keyLimits.isPaused(job.tag.key)
	if n := q.m.ledger.find(q.c, seq); n != 0 && q.isFreeWake(q.m.ledger.At(n)) {
		return w
	}

	// A bucket that saves up for another job pays for that one first.
	own := q.nextCharge(seq, price).required()
	costs := [limiterCount]uint32{max(own, q.m.nextCost(q.g)), max(own, q.awaitedCost(job.tag.key))}
	for which, key := range [limiterCount]keyID{limiterOfKeys: job.tag.key} {
		b := q.m.bucketOf(q.g, which, key, now)
		w.delays[which] = b.delay(costs[which])
	}
	return w
}

// awaitedCost returns the cost of the job that a key saves up for, or 0.
func (q queue) awaitedCost(key keyID) uint32 {
	s := q.subqueues.find(key)
	if s == nil || q.m.View().Settled(q.g.id, q.part, s.awaited.seq) {
		return 0
	}
	return s.awaited.cost
}

// HasBudgets reports whether a job of a shared group that exists can have a
// BudgetWait.
func (v View) HasBudgets(id op.GroupID) bool {
	g := v.m.groups.find(id)
	p := v.m.policyOf(g)
	return p.rate.limits() || p.ratePerKey.limits() || g.shared.keyLimits.keys > 0
}

// BudgetWait returns the budget for which a ready job waits, or nil. price is
// the job's op.Step.Price, or 0 if that is not known. wall is now in Unix ms.
func (v View) BudgetWait(job op.Origin, price uint32, now op.LogMillis, wall uint64) *api.BudgetWait {
	if !v.HasBudgets(job.Group) {
		return nil
	}
	view := v.Queue(job.Group, job.Partition)
	return view.queue().waitOfStart(job.Sequence, joboption.Price(price), now).describe(wall)
}

// MeteredWait returns the budget for which a metered step of a running job must
// wait at the applied log time, or nil.
func (v View) MeteredWait(job op.Origin, wall uint64) *api.BudgetWait {
	view := v.Queue(job.Group, job.Partition)
	return view.queue().waitOfRun(job.Sequence, v.m.logTime).describe(wall)
}

func (w budgetWait) describe(wall uint64) *api.BudgetWait {
	if w.isPaused {
		return &api.BudgetWait{Scope: api.BudgetOfKey, Paused: true}
	}
	delay, scope := uint64(max(w.delays[limiterOfGroup], w.delays[limiterOfKeys])), api.BudgetOfKey
	if delay == 0 {
		return nil
	}
	if w.delays[limiterOfKeys] == 0 {
		scope = api.BudgetOfQueue
	}
	return &api.BudgetWait{Scope: scope, Until: api.FormatMillis(wall + delay), WaitMs: delay}
}

package shared

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A broken worker fails a job in a millisecond and asks for the next, so it
// would use up the attempts of a whole queue. A healthy one that meets many bad
// jobs looks the same. So a failing worker is first only doubted, and gets no
// last attempts. Probation slows it down once there is evidence against it.
// Both need a sound worker, one that is not failing, to leave the jobs to
// (queues.md, "Workers and probation").

// failuresToProbation is how many different jobs in a row must have failed.
const failuresToProbation = 5

// A worker on probation gets one job after each pause. The pauses triple,
// because the backoff of a job doubles: at the same pace the worker would meet
// the same job each time, until that is a dead letter.
const (
	probePauseMin    = clock.Second
	probePauseMax    = 30 * clock.Second
	probePauseGrowth = 3
)

const (
	// presenceGrace is how long a worker without a receive or a job counts as
	// still there. Many ask for the next job only after their ack.
	presenceGrace = 10 * clock.Second
	// reviewEvery is how often a group that withholds jobs looks whether it
	// still should.
	reviewEvery = clock.Second
	// finalWaitDivisor shortens probation_wait_ms where it holds up fresh jobs.
	finalWaitDivisor = 10
)

// probation is the part of a worker that decides whether it may get a job.
type probation struct {
	failed       []failure // its last different jobs since its last success, oldest first
	failedAt     clock.Instant
	failingSince clock.Instant
	blamed       bool // a job that it has failed since its last success has succeeded elsewhere

	onProbation bool
	probeAt     clock.Instant  // when it may get its next job
	probePause  clock.Duration // that ends at probeAt
	barred      container.List[receive]
	probeIndex  int // in workers.probes, while it has barred receives
}

type failure struct {
	job   jobKey
	final bool // a reject, or the only attempt: no other worker will try the job
}

func (w *worker) isFailing() bool { return len(w.failed) == failuresToProbation }

func (w *worker) setOnProbation(on bool) {
	if w.onProbation == on {
		return
	}
	from, to := &w.pool.others, &w.pool.onProbation
	if !on {
		from, to = to, from
	}
	from.Remove(&w.inPool)
	to.PushBack(&w.inPool, w)
	w.onProbation = on
}

// beginPause begins the next pause of a worker on probation that has got a job.
func (gs *Groups) beginPause(w *worker) {
	now := gs.host.Now()
	// A job that comes earlier was planned before the probation began.
	if now >= w.probeAt {
		w.probePause = min(probePauseGrowth*w.probePause, probePauseMax)
		gs.setProbeAt(w, now.Add(w.probePause))
	}
}

func (gs *Groups) hasProbation(id op.GroupID) bool {
	return gs.view.Settings().Version >= feature.Probation && gs.view.GroupSetting(id, op.SettingProbation, op.SettingProbation.Info().Default) != 0
}

// probationWait returns probation_wait_ms.
func (gs *Groups) probationWait(id op.GroupID) clock.Duration {
	return clock.Duration(gs.view.GroupSetting(id, op.SettingProbationWait, op.SettingProbationWait.Info().Default)) * clock.Millisecond
}

func (gs *Groups) onSuccess(j *heldJob) {
	w, now := j.worker, gs.host.Now()
	w.successes++
	w.pool.succeededAt = now
	if w.isFailing() {
		w.pool.recoveredAt = now
	}
	w.failed, w.blamed = w.failed[:0], false
	gs.notePresence(w)
	gs.endProbation(w)

	if other := j.failedBy.worker; other != nil && other.pool == w.pool && other.successes == j.failedBy.successes {
		other.blamed = true
		gs.judge(other, j.key.group)
	}
}

func (gs *Groups) onFailure(j *heldJob, rejected bool) {
	w := j.worker
	w.failures++
	w.pool.failures++
	w.failedAt = gs.host.Now()
	if !w.isFailing() {
		w.failingSince = w.failedAt
	}
	j.failedBy = streak{w, w.successes}
	w.failed = slices.DeleteFunc(w.failed, func(f failure) bool { return f.job == j.key })
	if w.isFailing() {
		w.failed = slices.Delete(w.failed, 0, 1)
	}
	w.failed = append(w.failed, failure{j.key, rejected || gs.view.MaxAttempts(j.key.group, j.key.part, j.key.seq) == 1})
	gs.notePresence(w)
	gs.judge(w, j.key.group)
}

// hasSoundWorker reports whether a worker that is not failing is still there.
func (gs *Groups) hasSoundWorker(pool *workerPool, id op.GroupID) bool {
	if pool.sound.Len() > 0 {
		return true
	}
	if last := pool.soundAbsent.Back(); last != nil && gs.host.Now().Sub(last.absentSince) < presenceGrace {
		return true
	}
	// After a failover the sound workers may be busy for long with jobs of the
	// last leader. Nobody knows whose those are.
	g := gs.find(id)
	return g != nil && g.inherited > 0
}

// knowsSoundWorkerWith reports whether a worker that is not failing may have an
// ability. Those that hold the last leader's jobs may have any.
func (gs *Groups) knowsSoundWorkerWith(ability Ability, pool *workerPool, g *group) bool {
	return g.inherited > 0 || slices.Max(pool.soundByAbility[ability:]) > 0
}

// isDoubted reports whether a worker is failing beside a sound one.
func (gs *Groups) isDoubted(w *worker, id op.GroupID) bool {
	if !w.isFailing() || w.name == "" {
		return false
	}
	// If another failing worker has recovered, an outage may be over. This one
	// has not had a job since to show that.
	if w.failedAt < w.pool.recoveredAt && !w.onProbation {
		return false
	}
	return gs.hasProbation(id) && gs.hasSoundWorker(w.pool, id)
}

// judge begins or ends the probation of a worker.
func (gs *Groups) judge(w *worker, id op.GroupID) {
	switch deserved := gs.isDoubted(w, id) && (w.blamed || gs.killsJobs(w, id)); {
	case !deserved:
		gs.endProbation(w)
	case !w.onProbation:
		w.setOnProbation(true)
		w.probePause = probePauseMin
		gs.setProbeAt(w, w.failedAt.Add(probePauseMin))
	}
}

// killsJobs reports whether all failures of a failing worker were final, while
// the others succeed or have had little time to. Such jobs never succeed
// elsewhere, so there can be no better evidence.
func (gs *Groups) killsJobs(w *worker, id op.GroupID) bool {
	if slices.ContainsFunc(w.failed, func(f failure) bool { return !f.final }) {
		return false
	}
	return gs.host.Now().Sub(max(w.failingSince, w.pool.succeededAt)) < gs.probationWait(id)/finalWaitDivisor
}

func (gs *Groups) endProbation(w *worker) {
	if w.onProbation {
		w.setOnProbation(false)
		gs.setProbeAt(w, gs.host.Now())
	}
}

func (gs *Groups) setProbeAt(w *worker, at clock.Instant) {
	w.probeAt = at
	if w.barred.Len() > 0 {
		gs.workers.probes.Fix(w.probeIndex, byProbeAt{})
	}
}

// mustPause reports whether probation keeps a waiting receive from a job.
func (gs *Groups) mustPause(r *receive) bool {
	w := r.worker
	gs.judge(w, r.group.id)
	return w.onProbation && (gs.host.Now() < w.probeAt || w.assigned > 0)
}

// bar takes a receive that must pause out of the waiting ones.
func (gs *Groups) bar(r *receive) {
	if r.inNonBlocking.Linked() {
		if !r.outlastsTurn() {
			gs.end(r, wire.CodeOK, "")
			return
		}
		gs.passTurn(r)
	}
	r.moveTo(receiveBarred)
	gs.timers.Lower(uint32(r.group.id), gs.host.Now().Add(reviewEvery))
}

// unbar lets a receive wait again, behind those of the other workers.
func (gs *Groups) unbar(r *receive) {
	r.moveTo(receiveWaiting)
	gs.wake(r.group)
}

func (ws *workers) listBarred(r *receive) {
	w := r.worker
	if w.barred.Len() == 0 {
		ws.probes.Push(w, byProbeAt{})
	}
	w.barred.PushBack(&r.inWorker, r)
	r.group.barred.PushBack(&r.inState, r)
}

func (ws *workers) unlistBarred(r *receive) {
	w := r.worker
	r.group.barred.Remove(&r.inState)
	w.barred.Remove(&r.inWorker)
	if w.barred.Len() == 0 {
		ws.probes.Remove(w.probeIndex, byProbeAt{})
	}
}

// byProbeAt is the order of workers.probes.
type byProbeAt struct{}

func (byProbeAt) Before(a, b **worker) bool   { return (*a).probeAt < (*b).probeAt }
func (byProbeAt) Moved(w **worker, index int) { (*w).probeIndex = index }

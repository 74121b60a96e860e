package shared

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A broken worker fails a job in a millisecond and asks for the next, so it
// would use up the attempts of a whole queue. Probation slows it down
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

// witnessesMax is with how many busy workers a failing one is compared.
const witnessesMax = 16

// probation is the part of a worker that decides whether it may get a job.
type probation struct {
	failed   []failure // its last different jobs since its last success, oldest first
	failedAt clock.Instant

	onProbation bool
	probeAt     clock.Instant  // when it may get its next job
	probePause  clock.Duration // that ends at probeAt
	barred      container.List[receive]
	probeIndex  int // in workers.probes, while it has barred receives
}

type failure struct {
	job   jobKey
	began clock.Instant
	ran   clock.Duration
}

func (w *worker) isFailing() bool { return len(w.failed) == failuresToProbation }

func (w *worker) clearFailures() {
	if w.isFailing() {
		w.roster.failing--
	}
	w.failed = w.failed[:0]
}

func (w *worker) setOnProbation(on bool) {
	if w.onProbation == on {
		return
	}
	from, to := &w.roster.others, &w.roster.onProbation
	if !on {
		from, to = to, from
	}
	from.Remove(&w.inRoster)
	to.PushBack(&w.inRoster, w)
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
	return gs.view.Settings().Version >= op.VersionFifth && gs.view.GroupSetting(id, op.SettingProbation, op.SettingProbation.Info().Default) != 0
}

func (gs *Groups) onSuccess(w *worker) {
	w.successes++
	w.roster.succeeded, w.roster.succeededAt = w, gs.host.Now()
	w.clearFailures()
	gs.endProbation(w)
}

func (gs *Groups) onFailure(j *heldJob) {
	w, now := j.worker, gs.host.Now()
	w.failures++
	w.roster.failures++
	w.failedAt = now
	wasFailing := w.isFailing()
	w.failed = slices.DeleteFunc(w.failed, func(f failure) bool { return f.job == j.key })
	if w.isFailing() {
		w.failed = slices.Delete(w.failed, 0, 1)
	}
	w.failed = append(w.failed, failure{j.key, j.began, now.Sub(j.began)})
	if w.isFailing() && !wasFailing {
		w.roster.failing++
	}
	gs.judge(w, gs.byID[j.key.group])
}

// judge begins or ends the probation of a worker.
func (gs *Groups) judge(w *worker, g *group) {
	if !w.isFailing() || w.name == "" {
		return
	}
	switch allFail := w.roster.failing == len(w.roster.byName); {
	case !gs.hasProbation(g.id):
		gs.endProbation(w)
	case w.onProbation:
		// The first workers to meet an outage look broken, until the others
		// have met it too.
		if allFail && !gs.isOutlasted(w, g) {
			gs.endProbation(w)
		}
	case !allFail && w.failedBesideSuccess() || gs.isOutlasted(w, g):
		w.setOnProbation(true)
		w.probePause = probePauseMin
		gs.setProbeAt(w, w.failedAt.Add(probePauseMin))
	}
}

// failedBesideSuccess reports whether a job of another worker has succeeded
// since one of the failed jobs began.
func (w *worker) failedBesideSuccess() bool {
	ro := w.roster
	return ro.succeeded != nil && ro.succeeded != w && slices.ContainsFunc(w.failed, func(f failure) bool { return f.began <= ro.succeededAt })
}

// isOutlasted reports whether a job of another worker has run for longer than
// the failed jobs together.
func (gs *Groups) isOutlasted(w *worker, g *group) bool {
	now, failing := gs.host.Now(), w.failingTime()
	// After a failover the healthy workers may be busy for long with jobs of
	// the last leader. Nobody knows whose those are.
	if g.inherited > 0 && now.Sub(g.inheritedAt) > failing {
		return true
	}
	gs.work.Visit(1)
	other := w.roster.busy.Front()
	for n := 0; other != nil && n < witnessesMax; n++ {
		if other != w && other.workingTime(now) > failing {
			return true
		}
		other = other.inBusy.Next()
	}
	return false
}

// failingTime returns for how long the failed jobs have run together.
func (w *worker) failingTime() (sum clock.Duration) {
	for _, f := range w.failed {
		sum += f.ran
	}
	return sum
}

// workingTime returns for how long a busy worker has run a job that may well
// succeed.
func (w *worker) workingTime(now clock.Instant) clock.Duration {
	if !w.isFailing() {
		return now.Sub(w.running.Front().began)
	}
	// It may only be slower to fail, or have a job from before its last failure
	// that hangs.
	j := w.running.Back()
	if ran := now.Sub(j.began); j.began >= w.failedAt && ran > w.failingTime() {
		return ran
	}
	return 0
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
	gs.judge(w, r.group)
	return w.onProbation && (gs.host.Now() < w.probeAt || w.assigned > 0)
}

// bar takes a receive that must pause out of the waiting ones.
func (gs *Groups) bar(r *receive) {
	if r.inNonBlocking.Linked() {
		gs.end(r, wire.CodeOK, "")
	} else {
		r.moveTo(receiveBarred)
	}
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

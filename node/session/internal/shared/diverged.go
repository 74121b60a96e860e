package shared

// This file decides when, and to whom, the workflows are offered that are held
// because a run has diverged (workflows.md, "Holds").

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// The delay of a held job doubles from a second to about 8 minutes.
	holdDelay     = clock.Second
	holdDoublings = 9
	// replayCost is the least time that a replay is taken to cost.
	replayCost = 20 * clock.Millisecond
	// fewHeld is how many held jobs of a group are offered eagerly.
	fewHeld = 100

	// A walk looks at walkVisits held jobs at a time, and wakes walkWakes.
	walkVisits = 256
	walkWakes  = 20
	walkPause  = 100 * clock.Millisecond
	// The next walk for the same version waits for rewalkPause, and for
	// rewalkPausePerJob more for each job that the last one has woken.
	rewalkPause       = 10 * clock.Second
	rewalkPausePerJob = 50 * clock.Millisecond
)

// Diverged returns the version of the worker whose run has diverged, and how
// long its job is held.
func (gs *Groups) Diverged(job op.Origin, delivery op.DeliveryID) (version string, delay clock.Duration) {
	took, workers, mayHeal := replayCost, 1, false
	if j := gs.held.running.find(delivery); j != nil && j.worker.pool != nil {
		pool := j.worker.pool
		version = j.worker.version
		took, workers = max(took, gs.host.Now().Sub(j.began)), max(1, len(pool.byName)-pool.absent)
		mayHeal = len(pool.present) > 1 || version == "" && workers > 1
	}
	before, _ := gs.view.Replays().Hold(job)
	delay = holdDelay << min(before.Count, holdDoublings)
	// The first delay stays short if another worker may have the old code,
	// because that one is about to stop.
	if before.Count > 0 || !mayHeal {
		delay = max(delay, delayAmong(gs.view.Replays().HeldJobs(job.Group), took, workers))
	}
	// Up to a quarter comes off, so that a flood does not return all at once.
	return version, delay - delay/256*clock.Duration(delivery%64)
}

// delayAmong returns the delay that keeps the replays of held jobs from slowing
// the other jobs. A few get half a slot of each worker, because one more replay
// may heal them. Many get a twentieth: they wait for a deploy.
func delayAmong(held int, took clock.Duration, workers int) clock.Duration {
	replays := int64(2*min(held, fewHeld) + 20*max(0, held-fewHeld))
	return clock.Duration(min(replays*took.Millis()/int64(workers), machine.DelayMillisMax)) * clock.Millisecond
}

// offerWalk wakes the held jobs of a group, a few at a time, after a worker has
// appeared that may be able to run them.
type offerWalk struct {
	isUnderWay bool
	version    string // the jobs that it has held stay asleep, unless it is ""
	next       machine.JobPlace
	woken      int
	endedAt    clock.Instant

	isWanted      bool // another walk is to follow
	wantedVersion string
}

// onAppeared is called for a worker that is new, is back, or has another
// version. One that tells no version may have new code too.
func (gs *Groups) onAppeared(id op.GroupID, w *worker) {
	if gs.view.Replays().HeldJobs(id) == 0 {
		return
	}
	walk := &w.pool.walk
	if walk.isWanted && walk.wantedVersion != w.version {
		walk.wantedVersion = ""
	} else {
		walk.isWanted, walk.wantedVersion = true, w.version
	}
	gs.walks.Lower(uint32(id), gs.host.Now().Add(walkPause))
}

// walkDue takes one walk further, and reports whether one was due.
func (gs *Groups) walkDue() bool {
	now := gs.host.Now()
	number, ok := gs.walks.Due(now)
	if !ok {
		return false
	}
	id := op.GroupID(number)
	pool := gs.workers.pools[gs.poolKeyOf(id)]
	if pool == nil {
		return true
	}
	walk := &pool.walk
	if !walk.isUnderWay {
		if !walk.isWanted {
			return true
		}
		if at := walk.nextStart(); at > now {
			gs.walks.Lower(number, at)
			return true
		}
		*walk = offerWalk{isUnderWay: true, version: walk.wantedVersion}
	}
	gs.wakeHeld(id, walk)
	gs.walks.Lower(number, now.Add(walkPause))
	return true
}

// nextStart keeps workers that come and go from having the same jobs replayed
// again and again.
func (w *offerWalk) nextStart() clock.Instant {
	if w.woken == 0 || w.wantedVersion != w.version {
		return w.endedAt
	}
	return w.endedAt.Add(rewalkPause + clock.Duration(w.woken)*rewalkPausePerJob)
}

// wakeHeld proposes the next wakes of a walk.
func (gs *Groups) wakeHeld(id op.GroupID, walk *offerWalk) {
	state, _ := gs.view.Group(id)
	at, wakes := &walk.next, 0
	for visits := 0; visits < walkVisits && wakes < walkWakes; visits++ {
		if uint16(at.Partition) >= state.Partitions {
			walk.isUnderWay, walk.endedAt = false, gs.host.Now()
			return
		}
		gs.work.Visit(1)
		job := op.Origin{Group: id, Partition: at.Partition, Sequence: gs.view.Replays().NextHeld(id, at.Partition, at.Sequence)}
		if job.Sequence == 0 {
			*at = machine.JobPlace{Partition: at.Partition + 1}
			continue
		}
		if hold, _ := gs.view.Replays().Hold(job); walk.version == "" || !hold.Version.Is(walk.version) {
			wake := op.WorkflowChange{Action: op.WorkflowWake, Job: job}
			gs.proposal = op.Op{Kind: op.KindWorkflow, Workflow: wake.Append(nil)}
			if gs.host.Propose(&gs.proposal) != wire.CodeOK {
				return
			}
			wakes++
			walk.woken++
		}
		at.Sequence = job.Sequence + 1
	}
}

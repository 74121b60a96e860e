package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// When a worker dies, every job that it holds gets a failed attempt. So a job
// that may be what kills workers runs alone (queues.md, "Poison messages";
// C18):
//
//  1. The worker gives up its receives, and releases its other waiting jobs.
//  2. Its handlers end, and the broker answers all of that.
//  3. It takes the turn of its process, and the other workers pause.
//  4. The suspect runs, and the broker answers its result.
//
// As in a consumer, nobody waits for a handler that has run for stuckLeases
// leases, not even for the suspect's own.

// process is a worker's link to the other workers of its process, which may
// belong to other Cores. isolation.Member implements it, and has the contract.
type process interface {
	Join()
	Leave()
	Take() (wait clock.Duration, ok bool)
	Release()
	Taken() (pause clock.Duration, taken bool)
	DrainTime() clock.Duration
	Quiet()
}

// onlyWorker is the process of a worker that knows of no others.
type onlyWorker struct{}

func (onlyWorker) Join()                         {}
func (onlyWorker) Leave()                        {}
func (onlyWorker) Take() (clock.Duration, bool)  { return 0, true }
func (onlyWorker) Release()                      {}
func (onlyWorker) Taken() (clock.Duration, bool) { return 0, false }
func (onlyWorker) DrainTime() clock.Duration     { return 0 }
func (onlyWorker) Quiet()                        {}

// serveSuspect takes a suspect's next step. It reports whether the worker is
// still reserved for the suspect.
func (w *worker) serveSuspect() bool {
	j := w.suspect
	w.stuckAt = 0
	if j.state == jobDone || j.isBlocked() || j.state == jobRunning && w.now >= j.stuckAt() {
		// Another one may have come in this turn, or the same one again.
		w.suspect = w.waitingSuspect()
		return w.suspect != nil && w.serveSuspect()
	}
	w.giveBack(j)
	switch {
	case j.state == jobRunning:
		w.stuckAt = j.stuckAt()
	case j.state == jobWaiting && !j.isInDoubt() && w.isAlone(j) && w.takeTurn(j):
		w.waiting.pop()
		j.start()
		w.stuckAt = j.stuckAt()
	}
	return true
}

// waitingSuspect returns the first suspect that waits for a slot, or nil.
func (w *worker) waitingSuspect() *leasedJob {
	for i := range w.waiting.len() {
		if j := *w.waiting.at(i); j.Suspect && j.state == jobWaiting {
			return j
		}
	}
	return nil
}

// isAlone reports whether the worker has a free slot, and holds nothing else
// that would fail if it died. If only handlers are in the way, it sets stuckAt.
func (w *worker) isAlone(suspect *leasedJob) bool {
	at := w.quietAt(suspect, (*leasedJob).stuckAt)
	if w.now < at {
		w.stuckAt = at
		return false
	}
	return len(w.running) < w.opt.Slots
}

// quietAt returns from when the worker holds no job but except, and those whose
// handlers are past their limit. That is Never while it waits for the broker.
func (w *worker) quietAt(except *leasedJob, limit func(*leasedJob) clock.Instant) clock.Instant {
	for _, r := range w.receives {
		if r.state != receiveDone {
			return clock.Never
		}
	}
	var last clock.Instant
	for _, j := range w.jobs { // order-free: any one, and a maximum
		switch {
		case j == except || j.isBlocked():
		case j.state == jobRunning:
			last = max(last, limit(j))
		default:
			return clock.Never
		}
	}
	return last
}

// takeTurn reports whether the other workers of the process let a suspect
// start.
func (w *worker) takeTurn(j *leasedJob) bool {
	w.checkTurn()
	wait, ok := w.opt.Process.Take()
	if !ok {
		return false // another worker was faster, and has woken this one
	}
	w.turn = j
	if wait > 0 {
		w.processAt = w.now.Add(wait)
	}
	return wait == 0
}

// checkTurn ends the worker's turn when its suspect no longer needs it. That
// must not depend on an answer: the other workers may have another broker.
func (w *worker) checkTurn() {
	switch j := w.turn; {
	case j == nil:
	case j.state == jobWaiting && !j.isInDoubt():
	case j.startedAt != 0 && j.state != jobDone && !j.isBlocked() && w.now < j.stuckAt():
		w.processAt = j.stuckAt()
	default:
		w.turn = nil
		w.opt.Process.Release()
	}
}

// suspectDelayMillis is the delay of a suspect that finds the turn taken.
const suspectDelayMillis = 5000

// yieldToOthers gives back the waiting suspects while another worker has the
// turn. Kept here, they would lose an attempt in its crash. It reports whether
// this worker has to pause as well.
func (w *worker) yieldToOthers() bool {
	w.processAt = 0
	pause, taken := w.opt.Process.Taken()
	if !taken {
		return false
	}
	for i := range w.waiting.len() {
		if j := *w.waiting.at(i); j.Suspect && j.state == jobWaiting {
			j.settle(&settlement{settle: SettleDrop, delayed: true, millis: suspectDelayMillis})
		}
	}
	if w.suspect != nil && w.suspect.startedAt == 0 {
		w.suspect, w.stuckAt = nil, 0
	}
	if pause > 0 {
		w.processAt = w.now.Add(pause)
	}
	return pause > 0
}

// reportQuiet tells the process once a worker that yields has no job left that
// is worth waiting for.
func (w *worker) reportQuiet() {
	drain := w.opt.Process.DrainTime()
	if at := w.quietAt(nil, func(j *leasedJob) clock.Instant { return j.startedAt.Add(drain) }); w.now < at {
		w.processAt = min(w.processAt, at)
	} else {
		w.opt.Process.Quiet()
	}
}

// stuckAt returns the instant from which a running handler counts as stuck.
func (j *leasedJob) stuckAt() clock.Instant { return j.startedAt.Add(stuckLeases * j.Lease) }

// isBlocked reports whether the job is rejected and its dead letter cannot be
// stored. That may last until an operator acts.
func (j *leasedJob) isBlocked() bool {
	return j.state == jobSettling && j.result.refusal.Code == wire.CodeDLQUnavailable
}

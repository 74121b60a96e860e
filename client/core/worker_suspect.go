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
//  3. The suspect runs, and the broker answers its result.
//
// As in a consumer, nobody waits for a handler that has run for stuckLeases
// leases, not even for the suspect's own.

// serveSuspect takes the next of these steps. It reports whether the worker is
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
	case j.state == jobWaiting && !j.isInDoubt() && w.isAlone(j):
		w.waiting.pop()
		j.start()
		w.stuckAt = j.stuckAt()
	}
	return true
}

// waitingSuspect returns the first suspect that waits for a slot, or nil.
func (w *worker) waitingSuspect() *heldJob {
	for i := range w.waiting.len() {
		if j := *w.waiting.at(i); j.Suspect && j.state == jobWaiting {
			return j
		}
	}
	return nil
}

// isAlone reports whether the worker has a free slot, and holds nothing else
// that would fail if it died. If only handlers are in the way, it sets stuckAt.
func (w *worker) isAlone(suspect *heldJob) bool {
	for _, r := range w.receives {
		if r.state != receiveDone {
			return false
		}
	}
	var last clock.Instant
	for _, j := range w.jobs { // order-free: any one, and a maximum
		switch {
		case j == suspect || j.isBlocked():
		case j.state == jobRunning:
			last = max(last, j.stuckAt())
		default:
			return false
		}
	}
	if w.now < last {
		w.stuckAt = last
		return false
	}
	return len(w.running) < w.opt.Slots
}

// stuckAt returns the instant from which a running handler counts as stuck.
func (j *heldJob) stuckAt() clock.Instant { return j.startedAt.Add(stuckLeases * j.Lease) }

// isBlocked reports whether the job is rejected and its dead letter cannot be
// stored. That may last until an operator acts.
func (j *heldJob) isBlocked() bool {
	return j.state == jobSettling && j.result.refusal.Code == wire.CodeDLQUnavailable
}

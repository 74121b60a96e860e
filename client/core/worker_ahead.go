package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// With WorkAhead, a worker holds a few milliseconds of work beyond its slots.
// The broker decides which jobs it may hold, and this file how many (queues.md,
// "Working ahead"; C19).

const (
	// A worker prefetches the work of so many round trips for each slot, within
	// the range below.
	aheadRoundTrips = 2
	aheadWorkMin    = 5 * clock.Millisecond
	aheadWorkMax    = 20 * clock.Millisecond
	aheadJobsMax    = 256
	// aheadWaitMax is how long a job may wait for a slot.
	aheadWaitMax = 30 * clock.Millisecond
)

// workAhead is what a worker has learned from its recent jobs.
type workAhead struct {
	window    int           // how many jobs may wait for a slot
	mayRefill bool          // the last receive has brought all that it asked for
	jobTime   movingAverage // in a slot
	roundTrip movingAverage // of a result, which takes a commit as a receive does
}

// movingAverage is 0 until it has a sample.
type movingAverage clock.Duration

// averageWeight is the inverse of the weight of the newest sample.
const averageWeight = 8

func (a *movingAverage) add(d clock.Duration) {
	// Without a bound, one slow job would outweigh dozens of short ones.
	sample := movingAverage(min(max(d, 1), aheadWaitMax))
	if *a == 0 {
		*a = sample
	}
	*a += (sample - *a) / averageWeight
}

// resizeWindow is called with the jobs of each receive.
func (w *worker) resizeWindow(r *receive, jobs []Job) {
	a := &w.ahead
	a.mayRefill = len(jobs) == r.jobsMax()
	if len(jobs) == 0 || a.jobTime == 0 {
		return
	}
	work := min(max(aheadRoundTrips*clock.Duration(a.roundTrip), aheadWorkMin), aheadWorkMax)
	perSlot := int(min(work/clock.Duration(a.jobTime), aheadJobsMax))
	if perSlot == 0 || !jobs[len(jobs)-1].MayWait {
		a.window = 0
		return
	}
	a.window = min(perSlot*w.fastSlots(), max(2*a.window, 1), aheadJobsMax)
}

// fastSlots counts the slots that no slow job occupies.
func (w *worker) fastSlots() int {
	slots := w.opt.Slots
	for _, j := range w.running { // order-free: a count
		if w.now.Sub(j.startedAt) > aheadWorkMax {
			slots--
		}
	}
	return slots
}

// demandAhead asks for jobs for the free slots and the window. It returns false
// if the worker is to ask as it would without WorkAhead.
func (w *worker) demandAhead() bool {
	// A receive for jobs ahead is the worker's only one. Otherwise its jobs
	// could take the slots that another receive has announced as free.
	if slices.ContainsFunc(w.receives, func(r *receive) bool { return r.frame.Ahead > 0 && !r.abandoned }) {
		return true
	}
	window := w.ahead.window
	free := w.opt.Slots - len(w.running)
	unconfirmed := len(w.jobs) - len(w.running) - w.waiting.len()
	if window == 0 || free+window > wire.MaxReceiveMsgs || unconfirmed > w.opt.Slots+aheadJobsMax {
		return false
	}

	switch {
	case len(w.receives) > 0:
	case free > 0 && w.waiting.len() == 0:
		w.ask(free, window, clock.Never)
	case w.ahead.mayRefill && 2*w.waiting.len() <= window:
		// A receive that max_bytes cuts short ends the refills too. That bounds
		// the bytes that wait.
		w.ask(0, window-w.waiting.len(), 0)
	}
	return true
}

// returnAt returns when the jobs that wait for a slot go back to the broker.
func (w *worker) returnAt() clock.Instant {
	// A suspect waits until it is alone, and has sent the others back.
	if !w.opt.WorkAhead || w.waiting.len() == 0 || w.suspect != nil {
		return clock.Never
	}
	return (*w.waiting.at(0)).arrivedAt.Add(aheadWaitMax)
}

// limitWaiting gives the waiting jobs back if one of them may not wait, or has
// waited too long.
func (w *worker) limitWaiting() {
	at := w.returnAt()
	if at != clock.Never && (w.now >= at || w.hasJobThatNeedsSlot()) {
		w.giveBack(nil)
	}
}

// hasJobThatNeedsSlot reports whether a job that has just come waits although
// it may not. A repeated receive brings its jobs in another order, and a
// limit may have been set after the lease.
func (w *worker) hasJobThatNeedsSlot() bool {
	for i := w.waiting.len() - 1; i >= 0; i-- {
		j := *w.waiting.at(i)
		if j.arrivedAt != w.now {
			break
		}
		if !j.MayWait {
			return true
		}
	}
	return false
}

package replay

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// halvingsMax bounds how short the wait for an absent call gets. Each one
	// that was in vain halves it, because a semaphore makes many look absent.
	halvingsMax = 6
	// The persistent schedule waits so often for this part of the patience.
	persistentWaitsMax, persistentShare = 128, 16

	noiseMax = 3 * time.Millisecond
)

// gate is the part of a Replay that makes the calls of a checked run wait.
type gate struct {
	waiting []*waiter
	turn    *waiter // it is returning, and the next one must not overtake it

	timer *time.Timer // runs until the other branches count as resting
	arms  int         // tells the timer from those that were stopped too late

	patience  patience
	delaysEnd time.Time // zero before the first delay
	pauses    map[*savedCall]time.Duration

	cursor       int    // of inOrder: no call before it is waited for
	skippedOrder uint32 // nor is one up to this order
	skips        int

	// isPastPlace says that a branch has got the place while saved calls were
	// missing. It may have held the semaphore that they need, so the replay
	// goes on until they have come or the branches have ended.
	isPastPlace bool

	cleared           []Call          // that have gone on during the replay, and not returned
	clearedGoroutines map[string]bool // whose last call was one of those
}

// waiter is a call of this run.
type waiter struct {
	Call
	saved     *savedCall // nil for a new call
	inBranch  bool
	goroutine string // only with a Proof
	verdict   chan error
	pause     time.Duration // after the verdict
}

func (w *waiter) isNew() bool    { return w.saved == nil }
func (w *waiter) hasEnded() bool { return w.saved != nil && w.saved.hasEnded }

// delay returns how long a saved call of a branch takes under the schedules
// without an order.
func (r *Replay) delay(w *waiter) time.Duration {
	if !r.opt.Checks || r.schedule < withDurations || !w.inBranch || !w.hasEnded() {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.delaysEnd.IsZero() {
		r.delaysEnd = time.Now().Add(r.patience.limit(r.patience.length, false))
	}
	tieBreak := time.Duration(w.saved.order%100) * 10 * time.Microsecond
	if r.schedule == withNoise {
		tieBreak = rand.N(noiseMax)
	}
	return min(w.saved.took+tieBreak, time.Until(r.delaysEnd)/2)
}

// await returns the verdict on a call that waits.
func (r *Replay) await(ctx context.Context, w *waiter) error {
	cancelled := ctx.Done()
	if w.hasEnded() { // after an errgroup's cancel the code still needs to know it
		cancelled = nil
	}
	for {
		select {
		case err := <-w.verdict:
			time.Sleep(w.pause)
			return err
		case <-cancelled:
			cancelled = nil
			// A deadline may be due to this wait, and must not cost an attempt.
			if ctx.Err() == context.Canceled {
				r.mu.Lock()
				r.release(context.Cause(ctx), func(other *waiter) bool { return other == w })
				r.advance(false)
				r.mu.Unlock()
			}
		}
	}
}

// Pass lets the next call return. The caller is about to return to the
// workflow, and so has a head start on the goroutine that it wakes.
func (r *Replay) Pass(c Call) {
	if r.isOpen.Load() || !r.opt.Checks {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.Index(r.cleared, c); i >= 0 {
		r.cleared = slices.Delete(r.cleared, i, i+1)
		r.advance(false)
	}
	if r.turn != nil && r.turn.Call == c {
		r.turn = nil
		r.advance(false)
	}
}

// advance lets the calls go on that may. hasRested says that no call has come
// for as long as the replay waits. The caller holds mu, as for all below.
func (r *Replay) advance(hasRested bool) {
	r.disarm()
	if r.turn != nil || r.stopped != nil || r.isOpen.Load() || r.probe != nil {
		return
	}
	if r.isReplaying.Load() {
		if w := r.firstInOrder(); w != nil {
			r.offer(w, hasRested)
			return
		}
		if len(r.waiting) == 0 || !r.arrive(hasRested) {
			return
		}
		r.isReplaying.Store(false)
	}
	r.open(hasRested)
}

func (r *Replay) firstInOrder() (first *waiter) {
	for _, w := range r.waiting {
		if w.saved != nil && w.saved.returnsInOrder() && (first == nil || w.saved.order < first.saved.order) {
			first = w
		}
	}
	return first
}

func (r *Replay) firstNew() *waiter {
	if i := slices.IndexFunc(r.waiting, (*waiter).isNew); i >= 0 {
		return r.waiting[i]
	}
	return nil
}

// offer gives w the turn, unless a call that ended before it may still come.
func (r *Replay) offer(w *waiter, hasRested bool) {
	for r.cursor < len(r.inOrder) && (!r.isExpected(r.inOrder[r.cursor]) || r.inOrder[r.cursor].order <= r.skippedOrder) {
		r.cursor++
	}
	isEarly := r.cursor < len(r.inOrder) && r.inOrder[r.cursor].order < w.saved.order
	// The main goroutine seldom has a rival, and a removed step should not cost
	// it a second at each wake.
	mayHaveRival := r.schedule == withGaps || r.schedule < withDurations && w.inBranch
	if isEarly && mayHaveRival {
		persists := r.schedule == persistent && r.skips < persistentWaitsMax
		switch {
		case !hasRested && persists:
			r.arm(r.patience.length/persistentShare, false)
			return
		case !hasRested:
			r.arm(r.patience.length>>min(r.skips, halvingsMax), false)
			return
		case !persists:
			r.skippedOrder = w.saved.order
		}
		r.skips++
	}
	r.turn = w
	r.release(nil, func(other *waiter) bool { return other == w })
}

// arrive reports whether the replay is over. Each call that waits is new or
// open, or is the place.
func (r *Replay) arrive(hasRested bool) bool {
	wanted, missing := r.firstNew(), r.firstMissing()
	isBranchNew := slices.ContainsFunc(r.waiting, func(w *waiter) bool { return w.inBranch && w.isNew() })
	switch {
	case missing == nil && r.isPlaceAsked():
		return true
	case slices.ContainsFunc(r.waiting, r.isCleared):
		r.releaseCleared(hasRested)
		return false
	case len(r.cleared) > 0: // its branch does not rest
		return false
	case r.isPastPlace && wanted == nil:
		r.release(nil, everyone)
		return false
	case r.isPastPlace && !isBranchNew:
		return true
	case !hasRested && !r.isAlone():
		r.arm(r.patience.length, wanted != nil)
		return false
	case !r.hasArrived():
		r.diverge(r.Divergence(cmp.Or(wanted, r.waiting[0]).Call))
		return false
	case missing == nil:
		return true
	case wanted != nil:
		d := r.Divergence(wanted.Call)
		d.Missing = &missing.Call
		r.diverge(d)
		return false
	case slices.ContainsFunc(r.waiting, func(w *waiter) bool { return w.inBranch }):
		r.isPastPlace = true
		r.release(nil, everyone)
		return false
	}
	return true
}

func everyone(*waiter) bool { return true }

// mayBlockOthers reports whether the call would wait for good, and may hold a
// semaphore meanwhile.
func (w *waiter) mayBlockOthers() bool { return w.inBranch && !w.hasEnded() }

// isAlone reports whether no branch can be on its way to the place. That spares
// a worker a second for each sleeping job that it holds.
func (r *Replay) isAlone() bool {
	if len(r.place) == 0 || !r.place[0].suspends() {
		return false
	}
	// The last run was suspended, so no call of the main goroutine was under
	// way. Only a failure in a branch can have cancelled one before it was
	// recorded.
	return slices.ContainsFunc(r.waiting, func(w *waiter) bool { return !w.inBranch && !w.hasEnded() }) &&
		!slices.ContainsFunc(r.calls, func(c savedCall) bool { return c.hasFailed && r.isExpected(&c) })
}

// releaseCleared lets the calls of a Proof go on, once the saved ones that are
// not blocked have had their chance to come first.
func (r *Replay) releaseCleared(hasRested bool) {
	if !hasRested {
		r.arm(r.opt.Proof.pause, false)
		return
	}
	r.release(nil, func(w *waiter) bool {
		if !r.isCleared(w) {
			return false
		}
		r.cleared = append(r.cleared, w.Call)
		r.clearedGoroutines[w.goroutine] = true
		return true
	})
}

// open follows the replay. A true patch may lie behind the place, because it is
// saved before the next step begins. So only what comes after that waits for
// it.
func (r *Replay) open(hasRested bool) {
	if len(r.patches.unasked) == 0 {
		r.isOpen.Store(true)
		r.release(nil, everyone)
		return
	}
	hasReleased := r.release(nil, (*waiter).hasEnded)
	switch {
	case len(r.waiting) == 0:
	case !hasReleased && (hasRested || r.isAlone() && r.place[0].order == 0): // then no run was past the place
		d := r.Divergence(r.waiting[0].Call)
		d.Patch = r.patches.unasked[0]
		r.diverge(d)
	default:
		r.arm(r.patience.length, true)
	}
}

func (r *Replay) diverge(d *Divergence) {
	isAsleep := len(r.place) > 0 && r.place[0].suspends() && r.place[0].order == 0
	d.MayBeBlocked = !isAsleep && slices.ContainsFunc(r.waiting, (*waiter).mayBlockOthers)
	r.stop(d)
}

func (r *Replay) stop(err error) {
	r.disarm()
	r.stopped = cmp.Or(r.stopped, err)
	r.release(r.stopped, everyone)
}

// release ends the wait of the selected calls, and reports whether there are
// any.
func (r *Replay) release(verdict error, selects func(*waiter) bool) bool {
	before := len(r.waiting)
	r.waiting = slices.DeleteFunc(r.waiting, func(w *waiter) bool {
		if !selects(w) {
			return false
		}
		if verdict == nil {
			w.pause = r.gapBefore(w.saved)
		}
		w.verdict <- verdict
		return true
	})
	return len(r.waiting) < before
}

// gapBefore returns how long the schedule delays a saved call, which may be
// nil.
func (r *Replay) gapBefore(c *savedCall) time.Duration {
	keepsGap := r.schedule == withGaps || r.schedule == someGaps && rand.N(2) == 0
	if !keepsGap || !r.hasBranches {
		return 0
	}
	if r.pauses == nil {
		r.pauses = r.gaps(r.patience.limit(r.patience.length, false))
	}
	return r.pauses[c]
}

// arm takes the other branches for resting if no call comes for so long.
func (r *Replay) arm(wait time.Duration, endsRun bool) {
	arms := r.arms
	r.timer = time.AfterFunc(r.patience.limit(wait, endsRun), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.arms == arms {
			r.advance(true)
		}
	})
}

func (r *Replay) disarm() {
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
		r.arms++
	}
}

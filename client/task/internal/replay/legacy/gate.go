package legacy

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
)

// halvingsMax bounds how short the wait for an absent call gets. Each one that
// was in vain halves it, because a semaphore makes many look absent.
const halvingsMax = 6

// gate is the part of a Replay that makes the calls of a checked run wait.
type gate struct {
	waiting []*waiter
	turn    *waiter // it is returning, and the next one must not overtake it

	timer    *time.Timer // runs until the other branches count as resting
	armedFor time.Duration
	arms     int // tells the timer from those that were stopped too late

	patience  replay.Patience
	delaysEnd time.Time // zero before the first delay
	pauses    map[*savedCall]time.Duration

	search *search // nil under a schedule that keeps the order
	timing timing

	cursor       int    // of inOrder: no call before it is waited for
	skippedOrder uint32 // nor is one up to this order
	skips        int

	// isPastPlace says that a branch has got the place while saved calls were
	// missing. It may have held the semaphore that they need, so the replay
	// goes on until they have come or the branches have ended.
	isPastPlace bool
	// isPlaceEarly says that the branches may have got there sooner than their
	// steps did at first, and so may have won a race that they had lost.
	isPlaceEarly bool
	spared       time.Duration // what the steps of branches took, since the last wait

	cleared           []replay.Call   // that have gone on during the replay, and not returned
	clearedGoroutines map[string]bool // whose last call was one of those
}

// waiter is a call of this run.
type waiter struct {
	replay.Call
	saved     *savedCall // nil for a new call
	inBranch  bool
	goroutine string // only with a Proof
	verdict   chan error
	pause     time.Duration // after the verdict
}

func (w *waiter) isNew() bool    { return w.saved == nil }
func (w *waiter) hasEnded() bool { return w.saved != nil && w.saved.hasEnded }

// delay returns how long a saved call of a branch takes to be asked for.
func (r *Replay) delay(w *waiter) time.Duration {
	if !r.opt.Checks || r.schedule != withDurations || !w.inBranch || !w.hasEnded() {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.delaysEnd.IsZero() {
		r.delaysEnd = time.Now().Add(r.patience.Limit(r.patience.Length, false))
	}
	tieBreak := time.Duration(w.saved.order%100) * 10 * time.Microsecond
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
func (r *Replay) Pass(c replay.Call) {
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
	if r.probe != nil {
		r.advanceProbe(hasRested)
		return
	}
	if r.turn != nil || r.stopped != nil || r.isOpen.Load() {
		return
	}
	if r.isReplaying.Load() {
		if w := r.firstInOrder(); w != nil {
			r.offer(w, hasRested)
			return
		}
		if len(r.waiting) == 0 || r.releaseKept(hasRested) || !r.arrive(hasRested) {
			return
		}
		r.isReplaying.Store(false)
	}
	r.open(hasRested)
}

func (r *Replay) firstInOrder() (first *waiter) {
	for _, w := range r.waiting {
		if w.saved != nil && w.saved.returnsInOrder() && !r.timing.keeps(w) && (first == nil || w.saved.order < first.saved.order) {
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
	mayHaveRival := r.schedule == withGaps || r.schedule == inOrder && w.inBranch
	if isEarly && mayHaveRival {
		if !hasRested {
			r.arm(r.patience.Length>>min(r.skips, halvingsMax), false)
			return
		}
		r.skippedOrder = w.saved.order
		r.skips++
	}
	r.turn = w
	r.release(nil, func(other *waiter) bool { return other == w })
}

// releaseKept reports whether a search keeps calls back. After each rest some
// of them return, but not all, since two may be rivals.
func (r *Replay) releaseKept(hasRested bool) bool {
	var kept []*waiter
	for _, w := range r.waiting {
		if r.timing.keeps(w) && (r.probe != nil || w.saved.returnsInOrder()) {
			kept = append(kept, w)
		}
	}
	switch {
	case len(kept) == 0:
		return false
	case !hasRested:
		r.arm(r.search.rest, false)
		return true
	}
	rand.Shuffle(len(kept), func(i, j int) { kept[i], kept[j] = kept[j], kept[i] })
	for _, w := range kept[:(len(kept)+1)/2] {
		delete(r.timing.kept, w.Call)
	}
	r.timing.rests--
	r.advance(false)
	return true
}

// arrive reports whether the replay is over. Each call that waits is new or
// open, or is the place.
func (r *Replay) arrive(hasRested bool) bool {
	wanted, missing := r.firstNew(), r.firstMissing()
	isBranchNew := slices.ContainsFunc(r.waiting, func(w *waiter) bool { return w.inBranch && w.isNew() })
	switch {
	case missing == nil && r.isPlaceAsked():
		return true
	case r.mayBeBlocked() && slices.ContainsFunc(r.waiting, r.isCleared):
		r.releaseCleared(hasRested)
		return false
	case len(r.cleared) > 0: // its branch does not rest
		return false
	case r.isPastPlace && wanted == nil:
		r.release(nil, everyone)
		return false
	case r.isPastPlace && !isBranchNew && !r.isPlaceEarly:
		return true
	case !hasRested && !r.isAlone():
		r.arm(r.patience.Length, wanted != nil)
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
		r.isPastPlace, r.isPlaceEarly = true, r.armedFor < r.spared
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
	if len(r.place) == 0 || !r.place[0].Suspends() {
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
		r.arm(r.pause(), false)
		return
	}
	r.timing.rests--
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
	if len(r.patches.Unasked) == 0 {
		r.isOpen.Store(true)
		r.release(nil, everyone)
		return
	}
	hasReleased := r.release(nil, (*waiter).hasEnded)
	switch {
	case len(r.waiting) == 0:
	case !hasReleased && (hasRested || r.isAlone() && r.place[0].order == 0): // then no run was past the place
		d := r.Divergence(r.waiting[0].Call)
		d.Patch = r.patches.Unasked[0]
		r.diverge(d)
	default:
		r.arm(r.patience.Length, true)
	}
}

func (r *Replay) diverge(d *replay.Divergence) {
	d.MayBeBlocked = r.mayBeBlocked()
	d.MayBeRace = r.search != nil && r.hasBranches && d.Patch == ""
	r.stop(d)
}

func (r *Replay) mayBeBlocked() bool {
	isAsleep := len(r.place) > 0 && r.place[0].Suspends() && r.place[0].order == 0
	return !isAsleep && slices.ContainsFunc(r.waiting, (*waiter).mayBlockOthers)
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
			r.timing.noteReturn(w)
		}
		w.verdict <- verdict
		return true
	})
	return len(r.waiting) < before
}

// gapBefore returns how long the schedule delays a saved call, which may be
// nil.
func (r *Replay) gapBefore(c *savedCall) time.Duration {
	if r.schedule != withGaps || !r.hasBranches || r.probe != nil {
		return 0
	}
	if r.pauses == nil {
		r.pauses = r.gaps(r.patience.Limit(r.patience.Length, false))
	}
	return r.pauses[c]
}

// arm takes the other branches for resting if no call comes for so long.
func (r *Replay) arm(wait time.Duration, endsRun bool) {
	arms := r.arms
	r.armedFor = r.patience.Limit(wait, endsRun)
	r.timer = time.AfterFunc(r.armedFor, func() {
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

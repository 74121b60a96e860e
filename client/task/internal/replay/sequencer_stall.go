package replay

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// elapsedMax bounds, in patiences, how much of a missing call's elapsed
	// time a stall waits for.
	elapsedMax = 10
	// After its first stall, a delivery divides its patience by haste.
	haste = 20
)

// stall is what a run has waited for in vain.
type stall struct {
	next      *waiter // the first ended call that waits, or nil
	awaited   []*Span
	isBlocked bool // no ended call waits, and skipping would not help
	isEarly   bool // an awaited call may still be behind its timer
}

// awaitStall calls onStall unless something happens within the patience.
func (s *Sequencer) awaitStall() {
	st := stall{awaited: s.missing}
	switch {
	case len(s.waiting) == 0:
		return
	case s.hasEndedWaiter():
		st.next, st.awaited = s.waiting[0], s.missingBefore(s.waiting[0])
	default:
		st.isBlocked = len(s.missing) == 0 || len(s.required()) > 0
	}
	if s.isAlone(&st) {
		s.onStall(&st)
		s.advance()
		return
	}
	s.setTimer(s.allow(&st), func() {
		s.hints.stalls++
		s.onStall(&st)
	})
}

// isAlone reports whether the handler's own goroutine waits, and no branch can
// be on its way. That spares a wait for each job after a deploy.
func (s *Sequencer) isAlone(st *stall) bool {
	own := slices.IndexFunc(s.waiting, func(w *waiter) bool { return !w.inBranch })
	switch {
	case own < 0 || len(st.awaited) == 0:
		return false
	case !st.isBlocked, s.hints.redraws > 0:
		return !slices.ContainsFunc(st.awaited, func(c *Span) bool { return c.isParallel })
	}
	// Waits run alone. But a failure in a branch may be about to cancel the
	// call, and a relaxed group has not waited for its branches.
	mayCome := slices.ContainsFunc(s.missing, func(c *Span) bool {
		return c.isParallel && (slices.Contains(s.catches, c.order) || s.hints.has(c.Call, relaxed))
	})
	return slices.ContainsFunc(s.place, Call.Suspends) && !mayCome && (s.page.Holds == 0 || s.lacksPlace())
}

// allow returns how long to wait, and sets isEarly if that may be too short.
func (s *Sequencer) allow(st *stall) time.Duration {
	// A late call may follow a timer, which began at some time since the start
	// of its run. Any other call has followed its predecessor, as for a
	// semaphore. Only a held job allows for a coincidence.
	var timer time.Duration
	// A call ahead of its turn shows that the branches are in another order, so
	// the time of earlier steps is no timer. And waiting for all of that time
	// at each stall would take too long.
	isAhead := func(w *waiter) bool { return w.saved == nil || w.saved.after > s.returned }
	countsFromNext := st.next != nil && (s.hints.stalls > 0 || slices.ContainsFunc(s.waiting, isAhead))
	mayBeRace := false
	for _, c := range st.awaited {
		switch {
		case !c.mayFollowTimer && s.page.Holds == 0:
		case countsFromNext:
			timer = max(timer, s.timerBefore(c, st.next))
		default:
			timer = max(timer, c.elapsed)
		}
		mayBeRace = mayBeRace || c.mayFollowTimer && c.overlaps != nil && st.next != nil
	}
	base, endsRun := s.patience.Length, st.isBlocked && !s.isProbe
	if s.hints.stalls > 0 && !endsRun {
		base /= haste
	}
	wait := s.patience.Limit(base+min(timer, elapsedMax*s.patience.Length), endsRun || mayBeRace)
	st.isEarly = mayBeRace && wait < timer && s.opt.Checks && !s.isProbe && !s.patience.isAtLimit()
	return wait
}

func (s *Sequencer) onStall(st *stall) {
	required := filter(s.required(), func(c *Span) bool { return slices.Contains(st.awaited, c) })
	if st.next != nil && s.hasBranches && time.Since(st.next.since) >= lateMin {
		s.mustRerun = true
	}
	switch {
	case st.isBlocked:
		s.onBlocked()
	case st.isEarly: // the next delivery has more patience
		s.stop(s.explain(required))
	case len(required) == 0:
		s.skip(st.awaited)
	default:
		s.relax(st.next)
	}
}

func (s *Sequencer) skip(calls []*Span) {
	for _, c := range calls {
		s.hints.flags[c.Call] |= skipped
	}
	s.skipped, s.passed = append(s.skipped, calls...), append(s.passed, calls...)
	s.missing = slices.DeleteFunc(s.missing, func(c *Span) bool { return s.hints.has(c.Call, skipped) })
}

// Skipped returns the calls that have left the code, or seem to. A note of them
// keeps later runs from waiting for them, and new calls from overlapping them.
func (s *Sequencer) Skipped() []Call {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.opt.Complete { // after a proceed, a call that has only moved must not hold the job again
		return callsOf(slices.Concat(s.retired, s.passed))
	}
	return callsOf(s.skipped)
}

// HasStalled reports whether the delivery has waited for a call in vain.
func (s *Sequencer) HasStalled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hints.stalls > 0
}

// relax is for a call that may hold a semaphore which the missing ones need.
func (s *Sequencer) relax(w *waiter) {
	start, end := min(w.saved.after, w.after), s.endOfGroup(w.saved.order)
	group := filter(s.spans, func(c *Span) bool { return c.after < end && (c.order > start || slices.Contains(s.missing, c)) })
	added := relaxed
	// Slow code before the group makes its first calls late, all at once.
	if slices.ContainsFunc(group, func(c *Span) bool { return c.isLate && c.gapTo(group[0]) > lateMin }) {
		added |= amidTimers
	}
	for _, c := range append(group, w.saved) {
		s.hints.flags[c.Call] |= added
	}
}

// onBlocked is for a stall at which only new and unfinished calls wait.
func (s *Sequencer) onBlocked() {
	if s.isProbe {
		s.hasRefused = true
		s.release(ErrNotRun, everyone)
		return
	}
	s.blamed = s.required()
	// Unchanged code has made all earlier calls of the handler's own goroutine.
	lacksOwnCall := slices.ContainsFunc(s.blamed, func(c *Span) bool { return !c.isParallel })
	if !s.opt.Complete && s.guessAtLoop(lacksOwnCall) {
		return
	}
	d := s.explain(s.blamed)
	// Before a suspension, every branch had come to its end.
	wasAsleep := s.lacksPlace() && s.place[0].Suspends()
	d.MayBeBlocked = !wasAsleep && slices.ContainsFunc(s.waiting, func(w *waiter) bool {
		return w.inBranch || w.Kind == api.CallStep && len(s.blamed) > 0 && !lacksOwnCall
	})
	s.stop(d)
}

func (s *Sequencer) explain(required []*Span) *Divergence {
	firstNew := slices.IndexFunc(s.waiting, func(w *waiter) bool { return w.saved == nil })
	w := s.waiting[max(firstNew, 0)]
	switch {
	case len(required) == 0:
		return &Divergence{Wanted: w.Call, Place: s.place, Patch: s.patches.Unasked[0]}
	case s.opt.Complete:
		return s.explainLack(w, required)
	}
	return s.explainFailedGuess(w, required)
}

func (s *Sequencer) explainLack(w *waiter, lacking []*Span) *Divergence {
	d := s.Divergence(w.Call)
	d.Lacking = s.inSavedOrder(lacking)
	if w.hasEnded() {
		d.Remaining = s.inSavedOrder(append(slices.Clone(s.missing), w.saved))
	}
	return d
}

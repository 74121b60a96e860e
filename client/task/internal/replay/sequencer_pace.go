package replay

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// paceMargin is how much later than recorded a call may come. No clock
	// resolves a closer race.
	paceMargin = 25 * time.Millisecond
	// stretchMin is how much longer than recorded a step may take.
	stretchMin = 10 * time.Millisecond
	// paceWindow is how long before a call its timer may have begun.
	paceWindow = 10 * time.Second
	// These bound, in patiences, the time for which one run and all runs of a
	// delivery delay calls that rule 1 would return.
	paceMax, paceTotalMax = 30, 180
)

// checkTiming compares a saved call with each recent call of a branch, because
// nothing shows which of those was in a race with its timer.
func (s *Sequencer) checkTiming(w *waiter) {
	c := w.saved
	if len(s.recent) == 0 || c.Kind == api.CallResult || c.Kind == api.CallCancel {
		return // the latter have no stamp
	}
	delay := millis(s.opt.Clock.Stamp(false).DelayMs)
	if delay == 0 && !c.isLate() {
		return
	}
	isOverdue := false
	for _, step := range s.recent {
		if c.after < step.saved.order {
			if step.returnedAt.IsZero() && s.mayBeRival(c, step) {
				step.met = append(step.met, w)
			}
			continue
		}
		shortest, longest := c.timeSince(step.saved)
		sinceReturn := time.Duration(0)
		if !step.returnedAt.IsZero() {
			sinceReturn = w.since.Sub(step.returnedAt)
		}
		// A busy machine stretches steps too. That must not cost the order if
		// the call still follows the same return.
		isPrompt := delay < lateMin && (!w.inBranch || c.after != step.saved.order)
		followsReturn := !step.returnedAt.IsZero() && w.after == c.after && (isPrompt || !w.inBranch && delay >= c.delay)
		excess := w.since.Sub(step.since) - step.saved.took
		if !followsReturn && excess > max(sinceReturn, shortest)+stretchMin && sinceReturn <= longest+stretchMin {
			s.avoidStretch(step, c)
		}
		if sinceReturn > shortest+paceMargin && (c.isLate() || delay > paceMargin) {
			isOverdue = true
		}
	}
	if !isOverdue {
		return
	}
	s.paceBefore(c)
	// All has gone as recorded, but for the time of the code outside steps.
	isAsRecorded := !s.mustRerun && !s.isShuffled && len(s.rivals) == 0 && c.resumed < c.after
	if isAsRecorded && !s.paceEnd.IsZero() && c.isLate() && delay > c.delay+paceMargin {
		s.opt.OnUnsteady()
	}
}

// avoidStretch is for a step that has waited for longer than it once took, so
// that a timer may have led to c. Each run gives up a little more of the order.
func (s *Sequencer) avoidStretch(step *waiter, c *Span) {
	switch {
	case step.hint&(stretched|relaxed) == 0: // it may have waited for a timer that began earlier
		s.hints[step.Call] |= stretched
		s.paceBefore(c)
	case step.hint&relaxed == 0:
		if s.hints[step.Call]&relaxed == 0 {
			s.relax(step)
		}
	case !s.narrowRivals(step, step.saved.took+stretchMin):
		return
	}
	s.mustRerun = true
}

// paceBefore lets the steps that ended shortly before c take their recorded
// time.
func (s *Sequencer) paceBefore(c *Span) {
	var steps []*Span
	for _, step := range s.spans {
		gap, _ := c.timeSince(step)
		if step.order <= c.after && step.took > 0 && step.timedIn >= c.resumed && gap < paceWindow {
			steps = append(steps, step)
		}
	}
	if !slices.ContainsFunc(steps, func(step *Span) bool { return step.isParallel }) {
		return // a race needs a branch
	}
	for _, step := range steps {
		s.mustRerun = s.mustRerun || s.hints[step.Call]&paced == 0 && step.order <= s.returned
		s.hints[step.Call] |= paced
	}
}

// mayBeRival reports whether c may follow a timer that has beaten w. Such a
// call comes in every run while w waits.
func (s *Sequencer) mayBeRival(c *Span, w *waiter) bool {
	rivals, isKnown := s.rivals[w.Call]
	wasInFlight := c.resumed != w.saved.resumed || c.after >= w.saved.after
	return c.isLate() && wasInFlight && (!isKnown || slices.Contains(rivals, c.Call))
}

// narrowRivals keeps the rivals that have come within a time from the request
// of w, and reports whether that is news.
func (s *Sequencer) narrowRivals(w *waiter, within time.Duration) bool {
	var rivals []Call
	for _, other := range w.met {
		if other.since.Sub(w.since) <= within && s.mayBeRival(other.saved, w) {
			rivals = append(rivals, other.Call)
		}
	}
	before, wasKnown := s.rivals[w.Call]
	s.rivals[w.Call] = rivals
	return !wasKnown || len(rivals) < len(before)
}

// waitOf returns how long after its request an ended call returns, unless a
// missing call comes first.
func (s *Sequencer) waitOf(w *waiter) (wait time.Duration, lacksRival bool) {
	if s.hints[w.Call]&paced != 0 {
		wait = min(w.saved.took, paceWindow)
	}
	for _, c := range s.missingBefore(w) {
		// A timer that fires just after an unrelated return leaves no delay.
		if !w.inBranch || !c.isLate() && s.hints[w.Call]&amidTimers == 0 {
			continue
		}
		// To wait for as long as the call once took changes no winner.
		harmless := min(w.saved.took, c.elapsed) + lateMin
		wait = max(wait, harmless)
		if s.mayBeRival(c, w) {
			wait, lacksRival = max(wait, harmless+s.grace), true
		}
	}
	return wait, lacksRival
}

// returnWhenDue hands over next, which rule 1 allows. In a relaxed group its
// wait must not stretch other calls, or they could lose races of their own.
func (s *Sequencer) returnWhenDue(next *waiter) {
	wait, _ := s.waitOf(next)
	if wait == 0 || s.isProbe {
		s.handOver(next)
		return
	}
	first, due := next, next.since.Add(wait)
	for _, w := range s.waiting {
		if w.hasEnded() && (s.hints[w.Call]|s.hints[next.Call])&relaxed != 0 && len(s.awaitedBy(w)) == 0 {
			wait, _ := s.waitOf(w)
			// Times are rounded, so the order decides a tie.
			own := w.since.Add(max(wait, w.saved.took))
			if lead := due.Sub(own); lead > 2*lateMin || lead > -2*lateMin && w.saved.order < first.saved.order {
				first, due = w, own
			}
		}
	}
	if s.paceEnd.IsZero() {
		allowed := min(paceMax*s.patience.Length, paceTotalMax*s.patience.Length-time.Since(s.began))
		s.paceEnd = time.Now().Add(s.patience.Limit(allowed, false))
	}
	pause, left := time.Until(due), time.Until(s.paceEnd)
	switch _, lacksRival := s.waitOf(first); {
	case pause > 0 && left > 0:
		s.setTimer(min(pause, left), s.advance)
		return
	case pause > 0:
		s.opt.OnUnsteady()
		first = next
	case lacksRival:
		s.mustRerun, s.grace = true, max(s.grace/2, s.patience.Length/haste)
	}
	s.handOver(first)
}

// noteReturn is called when a saved call returns.
func (s *Sequencer) noteReturn(w *waiter) {
	if !w.inBranch {
		return
	}
	w.returnedAt = time.Now()
	waited := w.returnedAt.Sub(w.since)
	if s.hints[w.Call]&relaxed != 0 || len(s.missingBefore(w)) > 0 {
		s.narrowRivals(w, waited)
	}
	if (waited - w.saved.took).Abs() < stretchMin {
		waited = w.saved.took // so that the errors of timers do not add up over the runs
	}
	s.opt.Clock.noteKept(w.saved.order, waited)
}

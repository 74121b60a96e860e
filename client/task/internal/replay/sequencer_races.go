package replay

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// lostMax bounds, in patiences, the time that a delivery spends in runs that it
// has to repeat. After that, no call waits for its rivals.
const lostMax = 60

// awaitedBy returns the missing calls that keep an ended or a cleared call
// waiting.
func (s *Sequencer) awaitedBy(w *waiter) []*Span {
	if w.hasEnded() && !s.hints.has(w.Call, relaxed) {
		return s.missingBefore(w)
	}
	if s.timeForRivals() <= 0 {
		return nil
	}
	possible, isNarrowed := s.hints.rivals[w.Call]
	return filter(s.missingBefore(w), func(c *Span) bool {
		return c.mayFollowTimer && w.mayRace(c) && (!isNarrowed || slices.Contains(possible, c.Call))
	})
}

// awaitRivals gives up on the rivals of w, unless something happens in time.
func (s *Sequencer) awaitRivals(w *waiter) {
	var timer time.Duration
	for _, c := range s.awaitedBy(w) {
		timer = max(timer, s.timerBefore(c, w))
	}
	// A busy machine delays timers, but many waits must not take too long.
	grace := s.patience.Length / time.Duration(min(max(s.hints.stalls, 1), haste))
	s.setTimer(min(timer+grace-time.Since(w.since), s.timeForRivals()), func() {
		s.hints.stalls++
		s.narrowRivals(w, time.Since(w.since))
	})
}

func (s *Sequencer) timeForRivals() time.Duration {
	limit := lostMax * s.patience.Length
	return min(limit, cmp.Or(s.opt.Timeout/2, limit)) - s.lostTime()
}

func (s *Sequencer) lostTime() time.Duration {
	if s.mustRerun {
		return s.hints.lost + time.Since(s.began)
	}
	return s.hints.lost
}

// narrowRivals lets w wait only for the calls that have come within a time from
// its request. The call after a timer that has beaten w does so in every run.
func (s *Sequencer) narrowRivals(w *waiter, within time.Duration) {
	before, wasNarrowed := s.hints.rivals[w.Call]
	var possible []Call
	for _, other := range s.requested[slices.Index(s.requested, w)+1:] {
		if other.since.Sub(w.since) <= within && (!wasNarrowed || slices.Contains(before, other.Call)) {
			possible = append(possible, other.Call)
		}
	}
	s.hints.rivals[w.Call] = possible
	s.mustRerun = s.mustRerun || !wasNarrowed || len(possible) < len(before)
}

// onLateCall looks for overtaken calls. If c once followed a return that is
// still kept waiting, a timer has now beaten that call. c is nil if it is new.
func (s *Sequencer) onLateCall(c *Span) {
	wasPrompt := c != nil && !c.isLate && c.Kind != api.CallResult && c.Kind != api.CallCancel // these have no stamp
	for _, w := range s.waiting {
		w.hasMetTimer, w.isSettled = true, false
		waited := time.Since(w.since) - lateMin
		if wasPrompt && w.order() <= c.after && waited >= 0 && s.isStretched(w, c) {
			s.mustRerun = s.mustRerun || !s.hints.has(w.Call, overtaken)
			s.hints.flags[w.Call] |= overtaken
			s.relax(w)
			s.narrowRivals(w, min(waited, c.gapTo(w.saved)))
		}
	}
}

// isStretched reports whether c now comes later than it did, counted from w or
// from the steps that led directly to w. Otherwise no timer that lost can have
// fired, and c follows slow code that once ended just after a return.
func (s *Sequencer) isStretched(w *waiter, c *Span) bool {
	isLater := func(from *waiter) bool { return time.Since(from.since)-lateMin > c.gapTo(from.saved) }
	// Goroutines run in parallel, so c may have followed an earlier return than
	// the latest.
	if w.order() < c.after {
		return isLater(w)
	}
	for _, earlier := range slices.Backward(s.requested) {
		if earlier.order() == w.saved.after && !w.saved.isLate && !isLater(w) {
			w = earlier
		}
	}
	return isLater(w)
}

// noteMissingRival is called when w returns or proceeds during the replay.
func (s *Sequencer) noteMissingRival(w *waiter) {
	for _, c := range s.missingBefore(w) {
		// A timer that fires just after an unrelated return makes no late call.
		// So in a group with late calls, any other call may be a rival too.
		if s.disorder == "" && (c.mayFollowTimer || s.hints.has(c.Call, amidTimers)) && w.mayRace(c) {
			s.disorder = fmt.Sprintf("%v could not wait for %v", w.Call, c.Call)
		}
	}
}

// rerunIfDisturbed precedes each call that proceeds. It reports whether it has
// ended the run, because a wait may have changed the winner of a race.
func (s *Sequencer) rerunIfDisturbed() bool {
	switch {
	case s.isProbe:
	case s.mustRerun:
		s.rerun()
	case s.disorder != "": // slow code behind a semaphore looks the same, and must not be held
		s.opt.OnDisorder(s.disorder)
		s.disorder = ""
	}
	return s.stopped != nil
}

// rerun ends the run. Probe then returns the engine of the next.
func (s *Sequencer) rerun() {
	s.stop(&Divergence{Mismatch: "its replay has to begin again", MayBeRace: true})
}

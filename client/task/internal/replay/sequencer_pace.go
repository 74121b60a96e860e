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
	// paceLead is the most by which a paced step outlasts a call. It covers
	// the delay of a timer on a busy machine.
	paceLead = 500 * time.Millisecond
	// paceWindow is how long before a call its timer may have begun.
	paceWindow = 10 * time.Second
	// paceMax bounds the time for which one run paces its steps.
	paceMax = 30 * time.Second
)

// noteOverdue finds a call that comes later after a return than it once did.
// Its timer may have begun before steps that now took no time, and so may have
// lost a race that it had won.
func (s *Sequencer) noteOverdue(w *waiter) {
	hasStamp := w.saved != nil && w.Kind != api.CallResult && w.Kind != api.CallCancel
	if !hasStamp || w.saved.after > w.after || w.since.Sub(s.lastReturn) <= w.saved.delay+paceMargin {
		return
	}
	s.paceBefore(w.saved)
	// The run has paced its steps in vain, so the code outside steps varies.
	if !s.paceEnd.IsZero() && !s.mustRerun && !s.isShuffled && w.saved.isLate {
		s.opt.OnUnsteady()
	}
}

// noteStretch finds a step that has waited for longer than it once took, only
// because the branches run in another order. It may thereby lose a race.
func (s *Sequencer) noteStretch(w *waiter) {
	waited := time.Since(w.since)
	if w.inBranch && w.Kind == api.CallStep && waited >= lateMin {
		s.opt.Clock.noteKept(w.Name, waited)
	}
	isStretched := w.inBranch && waited > w.saved.took+paceMargin
	if isStretched && s.isShuffled && s.relax(w) {
		s.mustRerun = true
	}
}

// paceBefore lets the steps that ran shortly before c take their recorded time.
// Those of other runs took only as long as they were kept waiting.
func (s *Sequencer) paceBefore(c *Span) {
	for name, ms := range c.keptMs {
		if step := s.byCall[Call{name, api.CallStep}]; step != nil {
			s.pace(step, time.Duration(ms)*time.Millisecond)
		}
	}
	var steps []*Span
	for _, step := range s.spans {
		isRecent := step.resumed == c.resumed && step.after <= c.after && c.elapsed-step.elapsed-step.took < paceWindow
		if isRecent && step != c && step.Kind == api.CallStep && step.hasEnded && step.took > 0 {
			steps = append(steps, step)
		}
	}
	if !slices.ContainsFunc(steps, func(step *Span) bool { return step.isParallel }) {
		return // a race needs a branch
	}
	for _, step := range steps {
		// A step that outlasted the call need only do so again.
		s.pace(step, min(step.took, c.elapsed-step.elapsed+elapsedMin+paceLead))
	}
}

func (s *Sequencer) pace(step *Span, length time.Duration) {
	if length > s.paced[step.Call] {
		s.paced[step.Call] = length
		s.mustRerun = s.mustRerun || step.order <= s.returned
	}
}

// pause returns how much longer a paced call waits.
func (s *Sequencer) pause(w *waiter) time.Duration {
	if s.paced[w.Call] == 0 || s.hints[w.Call]&overtaken != 0 || s.isProbe {
		return 0
	}
	if s.paceEnd.IsZero() {
		s.paceEnd = time.Now().Add(s.patience.Limit(paceMax, false))
	}
	pause, left := s.paced[w.Call]-time.Since(w.since), time.Until(s.paceEnd)
	if pause > 0 && left <= 0 {
		s.opt.OnUnsteady()
	}
	return min(pause, left)
}

// awaitPace waits for next, which is paced. In a relaxed group that must not
// delay the other calls, or they could lose races of their own.
func (s *Sequencer) awaitPace(next *waiter) {
	first, pause := next, s.pause(next)
	for _, w := range s.waiting {
		mayOvertake := w.hasEnded() && (s.hints[w.Call]|s.hints[next.Call])&relaxed != 0 && s.mayReturn(w)
		if !mayOvertake {
			continue
		}
		// Durations are rounded, so the order decides a tie.
		lead := pause - (max(w.saved.took, s.paced[w.Call]) - time.Since(w.since))
		if lead >= lateMin || lead > -lateMin && w.saved.order < first.saved.order {
			first, pause = w, pause-lead
		}
	}
	if pause <= 0 {
		s.handOver(first)
		return
	}
	s.setTimer(pause, s.advance)
}

package replay

import (
	"context"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/wire/api"
)

// These bound the runs of probes in one delivery: until they have requested the
// missing calls, and in all.
const vainProbesMax, probesMax = 8, 32

// Probe implements Engine. It refuses each call that has not ended, which frees
// the semaphore that the saved calls may need. One run is enough, unless the
// refusal cancels the other branches, as in an errgroup. Then only another
// order of the goroutines helps, in a further probe or in a real run.
func (s *Sequencer) Probe(run func(Engine) bool) Rerun {
	h := s.hints.clone()
	h.lost = s.lostTime()
	rerun := func(page *api.Steps, opt Options) Engine { return newSequencer(page, opt, h) }
	if d, _ := s.stopped.(*Divergence); d != nil && d.MayBeRace {
		return rerun
	}
	for limit := probesMax; !h.isProbed && len(h.probes) < limit; limit = vainProbesMax {
		probe := newSequencer(s.page, s.opt, h.clone())
		probe.isProbe = true
		if !run(probe) {
			return nil
		}
		requested, wasCancelled := probe.findings()
		h.probes, h.isProbed = append(h.probes, requested), !wasCancelled
		if haveRequested(h.probes, s.blamed) {
			return rerun
		}
	}
	return nil
}

// findings returns the calls and patches that a probe has requested, and
// whether a refusal has cancelled its branches.
func (s *Sequencer) findings() (requested map[Call]bool, wasCancelled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	requested = map[Call]bool{allPatches: len(s.patches.Unasked) == 0}
	for _, w := range s.requested {
		requested[w.Call] = true
		wasCancelled = wasCancelled || errors.Is(context.Cause(w.ctx), ErrNotRun)
	}
	return requested, wasCancelled
}

// allPatches counts as requested once no patch is missing.
var allPatches = Call{Kind: "patches"}

// haveRequested reports whether each of the calls is in one of the probes.
func haveRequested(probes []map[Call]bool, calls []*Span) bool {
	has := func(c Call) bool {
		return slices.ContainsFunc(probes, func(requested map[Call]bool) bool { return requested[c] })
	}
	return has(allPatches) && !slices.ContainsFunc(calls, func(c *Span) bool { return !has(c.Call) })
}

// cleared returns the waiting calls that replace no required call. A probe has
// requested both, so neither is a new name or another outcome of a race.
func (s *Sequencer) cleared() []*waiter {
	if len(s.hints.probes) == 0 || s.isProbe {
		return nil
	}
	required := s.required()
	return filter(s.waiting, func(w *waiter) bool {
		if len(s.predecessors(w)) > 0 { // a loop that ignores errors passes any probe
			return false
		}
		withCall := filter(s.hints.probes, func(requested map[Call]bool) bool { return requested[w.Call] })
		return (w.inBranch || w.Kind == api.CallStep) && (w.saved != nil || haveRequested(withCall, required))
	})
}

// admitCleared lets the cleared calls proceed once their rivals have come, and
// reports whether there are any.
func (s *Sequencer) admitCleared() bool {
	cleared := s.cleared()
	if len(cleared) == 0 {
		return false
	}
	for _, w := range cleared {
		if len(s.awaitedBy(w)) > 0 {
			s.awaitRivals(w)
			return true
		}
	}
	for _, w := range cleared {
		s.noteMissingRival(w)
	}
	if s.opt.Complete {
		s.opt.OnEarlyCall()
	}
	s.hints.isProbed = false // further new calls may follow these
	s.admit(cleared)
	return true
}

package replay

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// probeRunsMax bounds the calls of the handler in one probe.
const probeRunsMax = 8

// proof has, for each call that a probe has refused, the saved calls that no
// run with that refusal has requested. It replaces none of the others: it is
// neither a new name for one, nor the other outcome of a race.
type proof map[Call][]*Span

// Probe implements Engine. It refuses each call that has not ended, which frees
// the semaphore that the saved calls may need. One run is enough, unless the
// refusal cancels the other branches, as in an errgroup. The goroutines of a
// further run may then start in another order.
func (s *Sequencer) Probe(run func(Engine) bool) Rerun {
	if d, _ := s.stopped.(*Divergence); d != nil && d.MayBeRace {
		return s.rerunWith(s.proof)
	}
	if s.proof != nil {
		return nil
	}
	found, unseen, unasked := proof{}, s.blamed, Binding(s.page.Patches, s.opt.Retired)
	for range probeRunsMax {
		probe := s.successor(s.page, s.opt)
		probe.isProbe = true
		if !run(probe) {
			return nil
		}
		probe.mu.Lock()
		absent, wasCancelled := slices.Concat(probe.skipped, probe.missing), false
		for _, w := range probe.refused {
			wasCancelled = wasCancelled || errors.Is(context.Cause(w.ctx), ErrNotRun)
			if _, isKnown := found[w.Call]; !isKnown {
				found[w.Call] = s.spans
			}
			found[w.Call] = common(found[w.Call], absent)
		}
		unseen = common(unseen, absent)
		unasked = slices.DeleteFunc(unasked, func(name string) bool { return !slices.Contains(probe.patches.Unasked, name) })
		isWhole := !wasCancelled || len(absent) == 0
		probe.mu.Unlock()
		if isWhole {
			break
		}
	}
	if len(unseen)+len(unasked) > 0 {
		return nil
	}
	return s.rerunWith(found)
}

func (s *Sequencer) rerunWith(found proof) Rerun {
	return func(page *api.Steps, opt Options) Engine {
		next := s.successor(page, opt)
		next.proof = found
		return next
	}
}

// successor returns an engine that need not repeat the stalls of s.
func (s *Sequencer) successor(page *api.Steps, opt Options) *Sequencer {
	next := NewSequencer(page, opt)
	next.hints, next.rivals, next.began, next.hasStalled = maps.Clone(s.hints), maps.Clone(s.rivals), s.began, true
	next.index, next.redraws, next.redrawEnd = s.index, s.redraws, s.redrawEnd
	next.skip(slices.DeleteFunc(slices.Clone(next.missing), func(c *Span) bool { return s.hints[c.Call]&skipped == 0 }))
	next.advance()
	return next
}

// common returns the calls of a that are also in b.
func common(a, b []*Span) []*Span {
	inB := map[Call]bool{}
	for _, c := range b {
		inB[c.Call] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(c *Span) bool { return !inB[c.Call] })
}

// refuse fails the selected calls of a probe.
func (s *Sequencer) refuse(selects func(*waiter) bool) {
	for _, w := range s.waiting {
		if selects(w) && w.Call != Return {
			s.refused = append(s.refused, w)
		}
	}
	s.release(ErrNotRun, selects)
}

// isProven reports whether a probe has shown that w replaces no required call.
func (s *Sequencer) isProven(w *waiter) bool {
	unseen, wasRefused := s.proof[w.Call]
	mayBlock := s.proof != nil && (w.inBranch || wasRefused && w.Kind == api.CallStep)
	return mayBlock && (w.saved != nil || wasRefused && (len(unseen) == 0 || len(common(unseen, s.required())) == 0))
}

// awaitsLateCalls reports whether the proven calls proceed only at a stall,
// because they may have rivals too.
func (s *Sequencer) awaitsLateCalls() bool {
	if s.proof == nil || !slices.ContainsFunc(s.missing, (*Span).isLate) {
		return false
	}
	if time.Since(s.began) >= paceTotalMax*s.patience.Length {
		s.opt.OnUnsteady()
		return false
	}
	return true
}

// releaseProven lets the proven calls proceed, and reports whether any of them
// is running.
func (s *Sequencer) releaseProven() bool {
	s.admit(s.isProven)
	return len(s.proven) > 0
}

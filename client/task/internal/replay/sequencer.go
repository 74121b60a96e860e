package replay

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Sequencer is the Engine of a workflow whose calls all have a Stamp.
//
//  1. An ended call returns once all calls that began before its end are
//     requested. So a race keeps its winner.
//  2. Any other call proceeds once all calls and patches are requested, and the
//     ended ones have returned.
//  3. At a stall, the run skips the missing calls that are not required. If
//     that does not help, it relaxes rule 1 for one group, or else admits
//     other items of a loop, or else probes, or else diverges.
//  4. In a relaxed group, a call still waits for its rivals: the late calls
//     that began before its end.
//  5. A wait may let a timer beat a step that had won. So if a step has waited
//     in vain, or may have been overtaken, the handler runs again with a hint
//     before any call proceeds.
//  6. A step that takes no time may beat a timer that had won. So before an
//     overdue call, and before a late call of a relaxed group, steps take their
//     recorded time.
//
// Invariant 1: at most one saved call is between Request and Pass.
// Invariant 2: while a call waits, the timer runs or another call is under way.
type Sequencer struct {
	*Timeline
	opt      Options
	page     *api.Steps
	patience Patience
	proof    proof // nil before a probe
	isProbe  bool

	isReplaying, isOpen, isReordered atomic.Bool

	mu         sync.Mutex
	patches    Patches
	missing    []*Span // neither requested nor skipped, sorted by after
	waiting    []*waiter
	turn       *waiter       // the saved call that is returning
	proven     map[Call]bool // calls that run during the replay
	skipped    []*Span       // no longer awaited, and still not requested
	hints      hints
	mustRerun  bool // see rule 5
	hasStalled bool

	recent     []*waiter       // the ended calls of branches since the last wait
	rivals     map[Call][]Call // see mayBeRival; they pass on as the hints do, and only shrink
	grace      time.Duration   // how long a rival may be overdue
	isShuffled bool            // a branch has come before a return that it once followed
	began      time.Time       // the first run of the delivery
	paceEnd    time.Time

	requested []Call
	index     *loopIndex // nil until a call is blocked
	redraws   int        // see mayRedraw
	redrawEnd time.Time

	// These are the highest orders that have returned: to any goroutine, and to
	// the handler's own.
	returned, returnedToMain uint32
	asked                    int
	hasBranches              bool
	refused                  []*waiter // by a probe
	blamed                   []*Span   // missing at the divergence
	stopped                  error
	timer                    *time.Timer
}

// hints is what the runs of one delivery pass on about each saved call. They
// only grow, so the runs come to an end.
type hints map[Call]hint

type hint uint8

const (
	skipped    hint = 1 << iota // nothing waits for it
	relaxed                     // rule 4 replaces rule 1 for it
	amidTimers                  // its relaxed group has timers or other slow code
	paced                       // it takes its recorded time
	stretched                   // a timer may have overtaken it
)

// waiter is a call of this run.
type waiter struct {
	Call
	ctx      context.Context
	saved    *Span // nil for a new call
	inBranch bool
	after    uint32 // the highest order that had returned
	// A new call may be a missing one under another name, if that ended after
	// these orders. The second is for the calls of branches.
	suspectsAfter, suspectsBranchAfter uint32
	since, returnedAt                  time.Time
	hint                               hint      // at its request
	met                                []*waiter // the rivals that came while it waited
	verdict                            chan error
}

func (w *waiter) hasEnded() bool { return w.saved != nil && w.saved.hasEnded }

// NewSequencer returns the engine of a run that has read page.
func NewSequencer(page *api.Steps, opt Options) *Sequencer {
	s := &Sequencer{
		Timeline: newTimeline(page, &opt), page: page, opt: opt, patience: NewPatience(page.Holds, opt.Timeout),
		patches: NewPatches(page.Patches, opt.Retired), hints: hints{}, rivals: map[Call][]Call{},
		began: time.Now(), proven: map[Call]bool{},
	}
	s.missing, s.grace = slices.Clone(s.spans), s.patience.Length
	if !opt.Checks { // an operator lets the job proceed
		s.patches.Unasked = nil
	} else if name := RetiredEarly(page.Patches, opt.Retired); name != "" {
		s.stopped = &Divergence{RetiredEarly: name}
	}
	s.isReplaying.Store(true)
	s.advance()
	return s
}

// IsNextInSequence reports whether a woken workflow without branches is about
// to repeat its next saved call. It then does not matter which goroutine asks.
func (s *Sequencer) IsNextInSequence(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasBranches || len(s.waiting)+len(s.skipped) > 0 || len(s.missing) == 0 || !slices.ContainsFunc(s.place, Call.Suspends) {
		return false
	}
	next := s.missing[0]
	return next.Name == name && next.hasEnded && !next.isParallel && !next.isRequired
}

// Request implements Engine.
func (s *Sequencer) Request(ctx context.Context, c Call, inBranch bool) error {
	s.mu.Lock()
	if s.stopped != nil || s.isOpen.Load() && len(s.skipped) == 0 && !s.isProbe {
		defer s.mu.Unlock()
		return s.stopped
	}
	w := s.markRequested(ctx, c, inBranch)
	// A cancelled call is about to fail, as it may have in the last run. The
	// cancel of a finished child does nothing, so no run has recorded it.
	result := s.byCall[Call{c.Name, api.CallResult}]
	isVoid := ctx.Err() == context.Canceled || c.Kind == api.CallCancel && result != nil && result.order != open
	if isVoid && !w.hasEnded() {
		w.verdict <- nil
	} else {
		s.waiting = append(s.waiting, w)
	}
	s.advance()
	s.mu.Unlock()

	// After an errgroup's cancel, the code still needs to know the saved calls.
	// A deadline may be due to this wait, and must not cost an attempt.
	if !w.hasEnded() && len(w.verdict) == 0 {
		defer context.AfterFunc(ctx, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if ctx.Err() == context.Canceled {
				s.release(context.Cause(ctx), func(other *waiter) bool { return other == w })
				s.advance()
			}
		})()
	}
	return <-w.verdict
}

// markRequested returns the waiter of a call. The caller holds mu, as for all
// unexported methods.
func (s *Sequencer) markRequested(ctx context.Context, c Call, inBranch bool) *waiter {
	w := &waiter{Call: c, ctx: ctx, saved: s.byCall[c], inBranch: inBranch, suspectsAfter: open, suspectsBranchAfter: open, verdict: make(chan error, 1)}
	w.since, w.after, w.hint = time.Now(), s.returned, s.hints[c]
	s.isShuffled = s.isShuffled || w.inBranch && w.saved != nil && w.saved.after > w.after
	if w.saved != nil {
		s.checkTiming(w)
	}
	if w.inBranch && w.hasEnded() {
		s.recent = append(s.recent, w)
	} else if w.hasEnded() && w.Suspends() { // it runs alone, so all races are decided
		s.recent = nil
		s.opt.Clock.forgetKept()
	}
	s.requested = append(s.requested, c)
	s.hasBranches = s.hasBranches || w.inBranch
	s.missing, s.skipped = without(s.missing, w.saved), without(s.skipped, w.saved)
	if w.saved != nil && !s.isOpen.Load() {
		s.asked++
	}
	if w.saved == nil && s.lacksPlace() {
		w.suspectsAfter, w.suspectsBranchAfter = s.returned, s.returnedToMain
	} else if w.saved == nil && w.inBranch {
		w.suspectsBranchAfter = s.returnedToMain
	}
	return w
}

// without removes a call, which is usually among the first.
func without(calls []*Span, c *Span) []*Span {
	i := slices.Index(calls, c)
	if i < 0 {
		return calls
	}
	copy(calls[1:], calls[:i])
	return calls[1:]
}

func (s *Sequencer) lacksPlace() bool {
	return slices.ContainsFunc(s.missing, func(c *Span) bool { return slices.Contains(s.place, c.Call) })
}

// Pass implements Engine. The caller is about to return to the handler, and so
// has a head start on the goroutine that it wakes.
func (s *Sequencer) Pass(c Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.turn != nil && s.turn.Call == c {
		s.turn = nil
	} else if !s.proven[c] {
		return
	}
	delete(s.proven, c)
	s.advance()
}

// advance releases the calls that may return or proceed.
func (s *Sequencer) advance() {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
	if s.stopped != nil || s.turn != nil {
		return
	}
	switch next := s.nextEnded(); {
	case next != nil && len(s.awaitedBy(next)) == 0:
		s.returnWhenDue(next)
	case next != nil:
		s.awaitStall(next)
	case s.isProbe && s.mayProceed():
		s.refuse(everyone)
	case s.isProbe && len(s.refused) > 0:
		// The return waits for the branches that have now got the semaphore.
		s.refuse(func(w *waiter) bool { return w.Call != Return })
		if len(s.waiting) > 0 {
			s.awaitStall(nil)
		}
	case s.mustRerun && !s.isProbe && len(s.waiting) > 0:
		s.rerun()
	case s.mayProceed():
		s.release(nil, everyone)
	case s.IsReordered() && s.releaseOtherItems():
	case len(s.waiting) > 0 && (s.awaitsLateCalls() || !s.releaseProven()):
		s.awaitStall(nil)
	}
}

// setTimer calls f with mu, unless the run advances first.
func (s *Sequencer) setTimer(wait time.Duration, f func()) {
	var timer *time.Timer
	timer = time.AfterFunc(wait, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.timer == timer {
			f()
		}
	})
	s.timer = timer
}

func everyone(*waiter) bool { return true }

// nextEnded returns the waiting call whose turn it is, or nil.
func (s *Sequencer) nextEnded() (next *waiter) {
	for _, w := range s.waiting {
		if w.hasEnded() && (next == nil || w.saved.order < next.saved.order) {
			next = w
		}
	}
	return next
}

// missingBefore returns the missing calls that began before the end of w.
func (s *Sequencer) missingBefore(w *waiter) []*Span {
	if end := slices.IndexFunc(s.missing, func(c *Span) bool { return c.after >= w.saved.order }); end >= 0 {
		return s.missing[:end]
	}
	return s.missing
}

// awaitedBy returns the calls for which rule 1 keeps w waiting.
func (s *Sequencer) awaitedBy(w *waiter) (calls []*Span) {
	for _, c := range s.missingBefore(w) {
		if (s.hints[c.Call]|s.hints[w.Call])&relaxed == 0 {
			calls = append(calls, c)
		}
	}
	return calls
}

func (s *Sequencer) handOver(w *waiter) {
	if order := w.saved.order; order != open {
		s.opt.Clock.Advance(order)
		s.returned = max(s.returned, order)
		if !w.inBranch {
			s.returnedToMain = max(s.returnedToMain, order)
		}
	}
	s.noteReturn(w)
	s.turn = w
	s.waiting = slices.DeleteFunc(s.waiting, func(other *waiter) bool { return other == w })
	if s.IsReordered() && !s.IsOpen() {
		s.isReplaying.Store(true)
	}
	s.mayProceed() // the code after the last saved call is no longer replaying
	w.verdict <- s.stopped
}

// mayProceed reports whether new and unfinished calls may run. It ends the
// replay when only patches are missing, since those may lie behind the place.
func (s *Sequencer) mayProceed() bool {
	if len(s.missing) > 0 || s.nextEnded() != nil || len(s.required()) > 0 {
		return false
	}
	if s.mustRerun && !s.isProbe {
		s.rerun()
		return false
	}
	s.isReplaying.Store(false)
	s.isOpen.Store(len(s.patches.Unasked) == 0)
	return s.isOpen.Load()
}

// required returns the calls without which nothing may proceed. A skipped one
// counts too, because its new name may only have waited for a semaphore.
func (s *Sequencer) required() []*Span {
	var after, branchAfter uint32 = open, open
	for _, w := range s.waiting {
		after, branchAfter = min(after, w.suspectsAfter), min(branchAfter, w.suspectsBranchAfter)
	}
	return slices.DeleteFunc(slices.Concat(s.skipped, s.missing), func(c *Span) bool {
		hasOwnName := c.Kind == api.CallStep || c.Kind == api.CallStart
		mayBeRenamed := hasOwnName && (c.order > after || c.isParallel && c.order > branchAfter)
		return !s.opt.Checks || !c.isRequired && !mayBeRenamed
	})
}

// rerun ends the run. Probe then returns the engine of the next.
func (s *Sequencer) rerun() {
	s.stop(&Divergence{Mismatch: "its replay has to begin again", MayBeRace: true})
}

func (s *Sequencer) stop(err error) {
	if s.stopped == nil { // it is written once, because Probe then reads it without mu
		s.stopped = err
	}
	s.release(s.stopped, everyone)
}

// release ends the wait of the selected calls.
func (s *Sequencer) release(verdict error, selects func(*waiter) bool) {
	s.waiting = slices.DeleteFunc(s.waiting, func(w *waiter) bool {
		if !selects(w) {
			return false
		}
		w.verdict <- verdict
		return true
	})
}

// admit lets the selected calls run although the replay is not over.
func (s *Sequencer) admit(selects func(*waiter) bool) {
	for _, w := range s.waiting {
		if selects(w) {
			s.proven[w.Call] = true
		}
	}
	s.release(nil, func(w *waiter) bool { return s.proven[w.Call] })
}

// Stop implements Engine. The first error stays.
func (s *Sequencer) Stop(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isOpen.Load() && len(s.waiting) == 0 {
		return // the replay is over, and the run knows its own end
	}
	s.stop(err)
	s.advance()
}

// Patched implements Engine.
func (s *Sequencer) Patched(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.patches.Ask(name) {
		s.advance()
	}
	return s.patches.Answer(name, s.IsReplaying() || s.IsReordered() && !s.IsOpen())
}

// TakeUnsaved implements Engine.
func (s *Sequencer) TakeUnsaved() []api.Patch {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.patches.TakeUnsaved()
}

// Checks implements Engine.
func (s *Sequencer) Checks() bool { return s.opt.Checks && len(s.place) > 0 }

// IsReplaying implements Engine.
func (s *Sequencer) IsReplaying() bool { return s.isReplaying.Load() }

// IsOpen implements Engine.
func (s *Sequencer) IsOpen() bool { return s.isOpen.Load() }

// Asked implements Engine.
func (s *Sequencer) Asked() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asked
}

// HasBranches implements Engine.
func (s *Sequencer) HasBranches() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasBranches
}

// Offers implements Engine. Each offer follows the same rules.
func (s *Sequencer) Offers() uint32 { return 1 }

// Divergence implements Engine.
func (s *Sequencer) Divergence(wanted Call) *Divergence {
	return &Divergence{Wanted: wanted, Place: s.place}
}

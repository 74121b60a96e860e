package replay

// This file has the guesses of a replay without Options.Complete: that a deploy
// has removed a missing call, and that the items of a loop are independent.

import (
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// A run begins again so often in the hope of another order of a map, and so
	// many times more for each item, up to a bound.
	redrawsMin     = 32
	redrawsPerItem = 4
	redrawsMax     = 1024
)

// Guessed returns the saved calls that a guess has let the run pass.
func (s *Sequencer) Guessed() []Call {
	if s.opt.Complete || !s.opt.Checks {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// The call of a branch that has come after all was only behind a semaphore.
	guessed := slices.Concat(filter(s.passed, (*Span).isSequential), s.skipped)
	if s.IsReordered() {
		guessed = append(guessed, s.missing...)
	}
	if len(guessed) == 0 {
		return nil
	}
	return s.inSavedOrder(guessed)
}

// suspects says that a new call may be a missing one under another name, if
// that ended after these orders. The second is for the calls of branches.
type suspects struct{ after, branchAfter uint32 }

func (s *Sequencer) suspectsOf(w *waiter) suspects {
	switch {
	case w.saved == nil && s.lacksPlace():
		return suspects{s.returned, s.returnedToMain}
	case w.saved == nil && w.inBranch:
		return suspects{open, s.returnedToMain}
	}
	return suspects{open, open}
}

// guessRequired returns the calls that a deploy cannot simply have removed. A
// skipped one counts too, because its new name may only have waited for a
// semaphore.
func (s *Sequencer) guessRequired() []*Span {
	var after, branchAfter uint32 = open, open
	for _, w := range s.waiting {
		after, branchAfter = min(after, w.suspects.after), min(branchAfter, w.suspects.branchAfter)
	}
	return slices.DeleteFunc(slices.Concat(s.skipped, s.missing), func(c *Span) bool {
		hasOwnName := c.Kind == api.CallStep || c.Kind == api.CallStart
		mayBeRenamed := hasOwnName && (c.order > after || c.isParallel && c.order > branchAfter)
		return !c.isRequired && !mayBeRenamed
	})
}

// guessAtLoop reports whether it has taken a stall for a loop in another order,
// and has admitted a call or ended the run.
func (s *Sequencer) guessAtLoop(lacksOwnCall bool) bool {
	if s.admitOtherItems() {
		return true
	}
	if !lacksOwnCall || !s.mayRedraw() {
		return false
	}
	s.hints.redraws++
	s.rerun()
	return true
}

// explainFailedGuess says why one of the required calls cannot be skipped.
func (s *Sequencer) explainFailedGuess(w *waiter, required []*Span) *Divergence {
	d := s.Divergence(w.Call)
	overlapping := slices.IndexFunc(required, func(c *Span) bool { return c.overlaps != nil })
	switch {
	case overlapping >= 0:
		d.Missing, d.Overlapped = &required[overlapping].Call, &required[overlapping].overlaps.Call
	case !s.lacksPlace():
		d.Missing = &required[0].Call
	}
	return d
}

// loop has the recorded calls that are named by the ids of one collection.
type loop struct {
	ids       collection
	items     map[Call]string
	patterns  map[Call]Call
	byPattern map[Call]string // an item of each
	firstItem string
	// hasRepeated says that a pattern has two items. A single one may be a
	// random choice, or the winner of a race.
	hasRepeated bool
}

func newLoop(ids collection, recorded []*Span) *loop {
	l := &loop{ids: ids, items: map[Call]string{}, patterns: map[Call]Call{}, byPattern: map[Call]string{}}
	for _, c := range recorded {
		item, pattern := ids.split(c.Call)
		if item == "" {
			continue
		}
		if l.firstItem == "" {
			l.firstItem = item
		}
		l.hasRepeated = l.hasRepeated || l.byPattern[pattern] != ""
		l.items[c.Call], l.patterns[c.Call], l.byPattern[pattern] = item, pattern, item
	}
	return l
}

// loopIndex finds the loops of a workflow in its arguments and saved values.
type loopIndex struct {
	collections []collection
	loops       []*loop // of each collection, or nil until it is needed
}

// loopsOf returns the loops in which a call has an item.
func (s *Sequencer) loopsOf(c Call) (loops []*loop) {
	if s.index == nil {
		found := findCollections(s.opt.Arguments)
		for _, step := range Steps(s.page) {
			found = append(found, findCollections(step.Value)...)
			if step.Child != nil && step.Child.Result != nil {
				found = append(found, findCollections([]byte(*step.Child.Result))...)
			}
		}
		s.index = &loopIndex{found, make([]*loop, len(found))}
	}
	for i, ids := range s.index.collections {
		if item, _ := ids.split(c); item == "" {
			continue
		}
		if s.index.loops[i] == nil {
			s.index.loops[i] = newLoop(ids, s.recorded)
		}
		loops = append(loops, s.index.loops[i])
	}
	return loops
}

// isOtherItem reports whether c belongs to an item that the loop now reaches
// earlier, and so replaces none of the loop's absent calls.
func (l *loop) isOtherItem(c Call, requested []*waiter) bool {
	item, pattern := l.ids.split(c)
	firstItem, seen := "", map[Call]bool{} // calls and their patterns
	for _, earlier := range requested {
		item, pattern := l.ids.split(earlier.Call)
		seen[earlier.Call], seen[pattern] = true, true
		if firstItem == "" {
			firstItem = item
		}
	}
	// A loop that begins as before may have a new stride, and not a new order.
	if !l.hasRepeated || firstItem == l.firstItem {
		return false
	}
	for saved, savedItem := range l.items {
		mayBeRenamed := savedItem == item || l.byPattern[pattern] == "" && !seen[l.patterns[saved]]
		if mayBeRenamed && !seen[saved] {
			return false
		}
	}
	return true
}

// admitOtherItems lets calls proceed if all required ones belong to other
// items of their loops, and reports whether it has. Those stay required.
func (s *Sequencer) admitOtherItems() bool {
	var items []*waiter
	required := s.required()
	if s.isProbe || len(s.patches.Unasked) > 0 || len(required) == 0 {
		return false
	}
	for _, w := range s.waiting {
		for _, l := range s.loopsOf(w.Call) {
			if l.isOtherItem(w.Call, s.requested) {
				items = append(items, w)
				required = slices.DeleteFunc(required, func(c *Span) bool { return l.items[c.Call] != "" })
			}
		}
	}
	if len(required) > 0 {
		return false
	}
	s.isReordered.Store(true)
	s.isReplaying.Store(false) // until a saved call returns
	s.admit(items)
	return true
}

// IsReordered reports whether the items of a loop run before the replay is
// over.
func (s *Sequencer) IsReordered() bool { return s.isReordered.Load() }

// mayRedraw reports whether another run may get further, because Go draws the
// order of a map each time. It serves the loops that the record cannot prove.
func (s *Sequencer) mayRedraw() bool {
	w := s.waiting[0]
	word := w.Name[:strings.IndexFunc(w.Name, isSeparator)+1]
	isAlike := func(c *Span) bool { return c.Kind == w.Kind && word != "" && strings.HasPrefix(c.Name, word) }
	limit := 0
	if slices.ContainsFunc(slices.Concat(s.skipped, s.missing), isAlike) {
		limit = redrawsMin
	}
	for _, l := range s.loopsOf(w.Call) {
		if _, pattern := l.ids.split(w.Call); l.byPattern[pattern] != "" {
			limit = max(limit, redrawsMin+redrawsPerItem*len(l.ids))
		}
	}
	if s.hints.redrawEnd.IsZero() {
		s.hints.redrawEnd = time.Now().Add(elapsedMax * s.patience.Length)
	}
	return !w.inBranch && s.hints.redraws < min(limit, redrawsMax) && time.Now().Before(s.hints.redrawEnd)
}

package legacy

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
)

const (
	// suspectsMax is how far back from a new call a search looks.
	suspectsMax = 64
	// restMax bounds a rest, runRestsMax those of one run, and searchRestsMax
	// the time of a search.
	restMax        = 16 * time.Second
	runRestsMax    = 32
	searchRestsMax = 96
)

// search looks for the timing under which each race has its saved winner. A
// wrong winner shows as a new call, and the saved call that has won returned
// before it. So the next run keeps that one back, until all branches rest.
//
// A search only delays saved calls. Whether a new one goes on is not up to it.
type search struct {
	rest     time.Duration // so long without a call counts as one
	ends     time.Time
	suspects map[replay.Call]*suspects // by new call
}

// suspects are the saved calls that have returned before a new call in every
// run. The last is its most likely cause.
type suspects struct {
	calls []replay.Call
	kept  int // so many of the last ones
}

func newSearch(p replay.Patience) *search {
	rest := min(p.Length/4, restMax)
	return &search{rest: rest, ends: time.Now().Add(searchRestsMax * rest), suspects: map[replay.Call]*suspects{}}
}

func (s *search) isOver() bool { return time.Now().After(s.ends) }

// timing is what one run does for a search, and what it sees. The zero value
// keeps nothing back.
type timing struct {
	kept     map[replay.Call]bool
	rests    int                 // that it may still wait for
	returned []replay.Call       // the saved calls of branches
	position map[replay.Call]int // in returned
	newCalls map[replay.Call]int // each with the length of returned when it came
}

// plan returns the timing of the next run. proof may be nil.
func (s *search) plan(proof *Proof) timing {
	t := timing{kept: map[replay.Call]bool{}, rests: runRestsMax, position: map[replay.Call]int{}, newCalls: map[replay.Call]int{}}
	for c, of := range s.suspects {
		if proof != nil && proof.showsAll(c) {
			continue
		}
		for _, suspect := range of.calls[max(len(of.calls)-of.kept, 0):] {
			t.kept[suspect] = true
		}
	}
	return t
}

// learn reports whether a run that has ended changes the plan.
func (s *search) learn(t *timing) (hasLearned bool) {
	for c, returned := range t.newCalls {
		of := s.suspects[c]
		if of == nil {
			s.suspects[c] = &suspects{calls: slices.Clone(t.returned[max(returned-suspectsMax, 0):returned]), kept: 1}
			hasLearned = hasLearned || returned > 0
			continue
		}
		cameLater := func(suspect replay.Call) bool {
			i, hasReturned := t.position[suspect]
			return !hasReturned || i >= returned
		}
		// Slow code lets many calls of other branches come between cause and
		// effect, so each miss doubles the calls that are tried at once.
		kept := 1
		if len(of.calls) > 0 && cameLater(of.calls[len(of.calls)-1]) {
			kept = min(2*of.kept, suspectsMax)
		}
		hasLearned = hasLearned || kept > 1 || of.kept > 1
		of.calls, of.kept = slices.DeleteFunc(of.calls, cameLater), kept
	}
	return hasLearned
}

func (t *timing) keeps(w *waiter) bool { return t.rests > 0 && w.hasEnded() && t.kept[w.Call] }

func (t *timing) noteReturn(w *waiter) {
	if _, isRepeat := t.position[w.Call]; t.position != nil && w.inBranch && w.hasEnded() && !isRepeat {
		t.position[w.Call] = len(t.returned)
		t.returned = append(t.returned, w.Call)
	}
}

func (t *timing) noteNew(c replay.Call) {
	if _, isRepeat := t.newCalls[c]; t.newCalls != nil && !isRepeat {
		t.newCalls[c] = len(t.returned)
	}
}

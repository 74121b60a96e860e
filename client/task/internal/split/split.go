// Package split decides what happens to the events of a batch whose handler
// fails. It does no I/O: its caller makes the calls and settles the events.
//
// A failed call is split in halves, down to single events, so that only a bad
// event loses an attempt. During an outage of the handler's database, that
// would take two calls for each event. So when two events have failed alone
// and no call has succeeded, a random third one is tried alone. If it fails
// too, the rest of the batch fails without further calls, and the subscriber
// pauses. The libraries for Python and TypeScript follow the same rule.
//
// Invariants:
//
//  1. An event loses its last attempt only in a call of its own, or because it
//     is invalid, or because the handler has failed it by name.
//  2. Behind an event that is not acknowledged, each later event of its key is
//     released.
package split

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	strikesToProbe  = 2
	strikesOfOutage = 3

	pauseMin = time.Second
	pauseMax = 30 * time.Second
	// pausePerEvent keeps a run of bad events from stalling small batches for
	// longer than large ones.
	pausePerEvent = 300 * time.Millisecond
)

// Outcome is how an event is to be settled.
type Outcome uint8

// The outcomes.
const (
	Undecided Outcome = iota
	Acked
	Failed   // with Event.Err
	Released // without losing an attempt
)

// Event is what the rule knows of an event, and what it decides.
type Event struct {
	Key      string // "" if the event has no order
	Failures int
	IsLast   bool // this attempt is

	Outcome Outcome
	Err     error
	// HasFailedTogether says that Err is not from a call of this event alone,
	// but from an outage or a RetryLater. That never makes an event dead.
	HasFailedTogether bool
}

// Failure is the kind of a call's error.
type Failure uint8

// The kinds of failures.
const (
	// Fault is an error, a panic or a timeout, which an outage may cause.
	Fault Failure = iota
	// Refusal is a rejection or a decline, which is no sign of an outage.
	Refusal
	// RetryLater applies to the whole batch.
	RetryLater
	// Release applies to the whole batch, and costs no attempt.
	Release
)

// History is what one worker remembers of a subscriber since its last
// successful call. The zero value works, for concurrent batches too.
type History struct {
	mu               sync.Mutex
	strikes          int // events that have failed alone: see strike
	pauses           int
	hasEverSucceeded bool
	random           rand.PCG // unseeded, so that a simulation repeats exactly
}

// Batch is one batch while it is being handled. A part is a list of indexes
// into Events.
type Batch struct {
	Events []Event

	history      *History
	parts        [][]int // that are still to be called
	isDrained    bool    // no further event was ready
	hasSucceeded bool
	hadOutage    bool
	pause        time.Duration
}

// Begin starts a batch, which fills in the outcomes of events. isDrained says
// that no further event was ready.
func (h *History) Begin(events []Event, isDrained bool) *Batch {
	all := make([]int, len(events))
	for i := range all {
		all[i] = i
	}
	return &Batch{Events: events, history: h, parts: [][]int{all}, isDrained: isDrained}
}

// Next returns the events of the next call, or nil if all are decided.
func (b *Batch) Next() []int {
	for len(b.parts) > 0 {
		part := slices.DeleteFunc(b.parts[0], b.IsDecided)
		b.parts = b.parts[1:]
		if len(part) > 0 {
			return part
		}
	}
	return nil
}

// IsDecided reports whether an event needs no further call.
func (b *Batch) IsDecided(i int) bool { return b.Events[i].Outcome != Undecided }

// Decide acknowledges an undecided event, or fails it if err is not nil.
func (b *Batch) Decide(i int, err error) {
	switch e := &b.Events[i]; {
	case b.IsDecided(i):
	case err == nil:
		e.Outcome = Acked
	default:
		e.Outcome, e.Err = Failed, err
		b.releaseBehind(i)
	}
}

// releaseBehind keeps invariant 2. It also overrides earlier decisions, because
// the broker would accept an ack or a rejection behind a failed event.
func (b *Batch) releaseBehind(i int) {
	key := b.Events[i].Key
	for later := i + 1; key != "" && later < len(b.Events); later++ {
		if e := &b.Events[later]; e.Key == key {
			e.Outcome, e.Err = Released, nil
		}
	}
}

// Returned follows a call without an error. failures has, for each event of the
// call, the error with which the handler has failed it, or nil.
func (b *Batch) Returned(part []int, failures []error) {
	isSuccess := false
	for at, i := range part {
		b.Decide(i, failures[at])
		isSuccess = isSuccess || b.Events[i].Outcome == Acked
	}
	if !isSuccess {
		return
	}
	b.hasSucceeded, b.pause = true, 0
	b.history.mu.Lock()
	defer b.history.mu.Unlock()
	b.history.strikes, b.history.pauses, b.history.hasEverSucceeded = 0, 0, true
}

// Failed follows a call that has ended with an error.
func (b *Batch) Failed(part []int, err error, kind Failure) {
	b.history.mu.Lock()
	defer b.history.mu.Unlock()
	isAlone := len(part) == 1
	if isAlone {
		b.Decide(part[0], err)
	}
	switch {
	case kind == RetryLater || kind == Release:
		b.failRest(err, kind == Release)
		return
	case !isAlone:
		half := len(part) / 2
		b.parts = slices.Insert(b.parts, 0, part[:half], part[half:])
	case kind == Fault:
		b.strike(part[0], err)
	}
	if b.history.strikes >= strikesToProbe && b.mayBeOutage() {
		b.probe()
	}
}

// mayBeOutage is false after a success, because failures among successes come
// from bad events.
func (b *Batch) mayBeOutage() bool { return !b.hasSucceeded && !b.hadOutage }

// strike counts an event that has failed alone. The caller holds the mutex.
func (b *Batch) strike(i int, err error) {
	h, isFresh := b.history, b.Events[i].Failures == 0
	// An event that has failed before may simply be bad. It counts only in a
	// worker that may have started during an outage.
	if isFresh || !h.hasEverSucceeded {
		h.strikes++
	}
	if h.strikes < strikesOfOutage || !b.mayBeOutage() {
		return
	}
	b.hadOutage = true
	b.failRest(err, false)
	if !isFresh {
		// Retries come due one by one, and a short pause gathers them into
		// batches. With a backlog, it would let bad events starve healthy ones.
		if b.isDrained {
			b.pause = pauseMin
		}
		return
	}
	var limit time.Duration
	for _, e := range b.Events {
		if e.Failures == 0 {
			limit += pausePerEvent
		}
	}
	const doublingsMax = 5
	b.pause = min(pauseMin<<min(h.pauses, doublingsMax), pauseMax, max(limit, pauseMin))
	h.pauses++
}

// failRest fails all undecided events, except for those of invariant 1.
func (b *Batch) failRest(err error, isFree bool) {
	b.parts = nil
	for i := range b.Events {
		switch {
		case b.IsDecided(i):
		case b.Events[i].IsLast && !isFree:
			b.parts = append(b.parts, []int{i})
			b.releaseBehind(i)
		default:
			b.Decide(i, err)
			b.Events[i].HasFailedTogether = true
		}
	}
}

// CountFailedTogether counts the failed events with HasFailedTogether.
func (b *Batch) CountFailedTogether() (count int) {
	for i := range b.Events {
		if e := &b.Events[i]; e.Outcome == Failed && e.HasFailedTogether {
			count++
		}
	}
	return count
}

// probe makes a random event the next call. It prefers those with the fewest
// failures, which are the most likely to be healthy. The caller holds the
// mutex.
func (b *Batch) probe() {
	var candidates []int
	isBehind := map[string]bool{} // an undecided event of the key must go first
	for i, e := range b.Events {
		if b.IsDecided(i) || isBehind[e.Key] {
			continue
		}
		isBehind[e.Key] = e.Key != ""
		switch {
		case len(candidates) == 0 || e.Failures < b.Events[candidates[0]].Failures:
			candidates = []int{i}
		case e.Failures == b.Events[candidates[0]].Failures:
			candidates = append(candidates, i)
		}
	}
	if len(candidates) == 0 {
		return
	}
	// Its call decides it, so Next then drops it from its present part.
	drawn := candidates[rand.New(&b.history.random).IntN(len(candidates))]
	b.parts = slices.Insert(b.parts, 0, []int{drawn})
}

// End releases the events that a stop has left undecided. It returns for how
// long the worker should receive nothing for this subscriber.
func (b *Batch) End() (pause time.Duration) {
	for i := range b.Events {
		if !b.IsDecided(i) {
			b.Events[i].Outcome = Released
			b.releaseBehind(i)
		}
	}
	return b.pause
}

package legacy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Replay is the way of one run back to its place. Its methods may be called
// from any goroutine.
//
// Invariant 1: once it is open, it is not replaying and nothing waits.
// Invariant 2: while a call waits, the timer runs, or another call is under
// way.
type Replay struct {
	opt      replay.Options
	page     *api.Steps
	schedule schedule
	proof    *Proof // lets its calls go on when the replay is blocked

	isReplaying atomic.Bool
	isOpen      atomic.Bool // new calls go on

	mu sync.Mutex
	record
	patches     replay.Patches
	asked       int  // saved calls
	hasBranches bool // a goroutine other than that of Main has asked
	// Saved calls before these that were not asked for have left the code.
	forgottenOrder uint32
	forgottenRow   int
	stopped        error // why no call goes on

	gate
	early atomic.Pointer[waiter] // the new call that ended an unchecked replay

	probe *probeRun // nil unless this is the Replay of a Probe
}

// New returns the replay of a run that has read page.
func New(page *api.Steps, opt replay.Options) *Replay { return newReplay(page, opt, nil) }

func newReplay(page *api.Steps, opt replay.Options, proof *Proof) *Replay {
	r := &Replay{opt: opt, page: page, proof: proof, schedule: scheduleOf(page.Holds), patches: replay.NewPatches(page.Patches, opt.Retired)}
	if len(page.Items)+len(page.Failures)+len(page.Begun) > 0 {
		r.record = newRecord(page)
	}
	if !opt.Checks {
		r.patches.Unasked = nil
	} else if name := replay.RetiredEarly(page.Patches, opt.Retired); name != "" {
		// The steps need not show that the job is on an old path.
		r.stopped = &replay.Divergence{RetiredEarly: name}
	}
	r.isReplaying.Store(len(r.place) > 0)
	r.isOpen.Store(len(r.place) == 0 && len(r.patches.Unasked) == 0 && r.stopped == nil)
	r.patience = replay.NewPatience(page.Holds, opt.Timeout)
	if proof != nil {
		r.clearedGoroutines, r.search = map[string]bool{}, proof.search
	} else if !r.schedule.keepsOrder() {
		r.search = newSearch(r.patience)
	}
	if r.search != nil {
		r.timing = r.search.plan(proof)
	}
	return r
}

// IsReplaying reports whether the run has yet to come back to its place.
func (r *Replay) IsReplaying() bool { return r.isReplaying.Load() }

// IsOpen reports whether the run may do new things. That is after the replay,
// once it has asked for its patches.
func (r *Replay) IsOpen() bool { return r.isOpen.Load() }

// Checks reports whether the run has a place that it must come back to.
func (r *Replay) Checks() bool { return r.opt.Checks && len(r.place) > 0 }

// HasMissed reports whether a run without the check has made a new call before
// its place.
func (r *Replay) HasMissed() bool { return r.early.Load() != nil }

// Asked counts the saved calls that the replay has been asked for.
func (r *Replay) Asked() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.asked
}

// HasBranches reports whether a call has come from a further goroutine.
func (r *Replay) HasBranches() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hasBranches
}

// Request waits until the call may return what is saved, or may go on. Pass
// must follow, unless it fails: with a *Divergence, with the error of Stop, or
// because ctx of a new call is cancelled.
func (r *Replay) Request(ctx context.Context, c replay.Call, inBranch bool) error {
	if r.isOpen.Load() && !r.HasMissed() {
		return nil
	}
	w := &waiter{Call: c, saved: r.byCall[c], inBranch: inBranch}
	if w.isNew() && r.search != nil {
		r.mu.Lock()
		r.timing.noteNew(c)
		r.mu.Unlock()
	}
	if w.isNew() && ctx.Err() == context.Canceled {
		return nil // it is about to fail, as it may have in the last run
	}
	if w.isNew() && c.Kind == api.CallCancel && r.isFinalSet(c.Name) {
		return nil // it does nothing, so no run has recorded it
	}
	time.Sleep(r.delay(w))

	r.mu.Lock()
	isRepeat := w.saved != nil && w.saved.isAsked
	r.note(w)
	switch {
	case r.probe != nil:
		return r.askInProbe(w)
	case !r.opt.Checks:
		r.follow(w)
		r.mu.Unlock()
		return nil
	case r.stopped != nil || r.isOpen.Load() || isRepeat && w.hasEnded():
		defer r.mu.Unlock()
		return r.stopped
	}
	if r.proof != nil {
		w.goroutine = goroutineID()
	}
	if w.hasEnded() {
		delete(r.clearedGoroutines, w.goroutine)
	}
	w.verdict = make(chan error, 1)
	r.waiting = append(r.waiting, w)
	r.advance(false)
	r.mu.Unlock()
	return r.await(ctx, w)
}

// note marks a call as asked for.
func (r *Replay) note(w *waiter) {
	c := w.saved
	isBeforePlace := !r.isOpen.Load() || !r.isPlaceAsked()
	r.hasBranches = r.hasBranches || w.inBranch && isBeforePlace
	if c == nil || c.isAsked {
		return
	}
	c.isAsked = true
	if w.inBranch {
		r.spared += c.took
	}
	if !r.isOpen.Load() {
		r.asked++
	}
	// A wait runs alone, so all branches before it have ended. One with a
	// renamed call would be waiting now, or in a probe would have failed.
	if !c.Suspends() || r.firstNew() != nil || r.probe != nil && len(r.probe.failed) > 0 {
		return
	}
	r.forgottenOrder, r.forgottenRow = max(r.forgottenOrder, c.order), max(r.forgottenRow, c.row)
	r.spared = 0
	if c.isPlace {
		r.forgottenRow = len(r.calls)
	}
}

// isExpected reports whether a branch may still ask for the call.
func (r *Replay) isExpected(c *savedCall) bool {
	return !c.isAsked && c.row >= r.forgottenRow && (c.order == 0 || c.order > r.forgottenOrder)
}

// isMissing reports whether a new call could stand for c. A result and a cancel
// have no name of their own.
func (r *Replay) isMissing(c *savedCall) bool {
	return r.isExpected(c) && c.Kind != api.CallResult && c.Kind != api.CallCancel
}

func (r *Replay) firstMissing() *savedCall {
	for i := range r.calls {
		if c := &r.calls[i]; r.isMissing(c) {
			return c
		}
	}
	return nil
}

func (r *Replay) isPlaceAsked() bool {
	return !slices.ContainsFunc(r.place, func(c *savedCall) bool { return !c.isAsked })
}

// hasArrived is also true for a failure that is not caught yet. Its handler
// comes next, whatever other branches have recorded since.
func (r *Replay) hasArrived() bool {
	return r.isPlaceAsked() || slices.ContainsFunc(r.calls, func(c savedCall) bool { return c.isUncaught && c.isAsked })
}

// follow ends a replay without the check.
func (r *Replay) follow(w *waiter) {
	switch {
	case r.isOpen.Load():
		return
	case w.isNew() && !r.hasArrived():
		r.early.Store(w)
	case !w.hasEnded() || w.saved.isUncaught:
	case !r.isPlaceAsked() || w.inBranch && r.firstMissing() != nil:
		return
	}
	r.isReplaying.Store(false)
	r.isOpen.Store(true)
}

// Unchecked returns how a run without the check has left its path, or nil if
// unchanged code could have done the same. Call it when the run is over.
func (r *Replay) Unchecked() *replay.Divergence {
	r.mu.Lock()
	defer r.mu.Unlock()
	early := r.early.Load()
	if early == nil {
		return nil
	}
	// Branches take a new order in each run. But they all come before a wait,
	// and a race that had another winner would have left a saved step aside.
	if r.hasBranches {
		isLeftAside := func(c savedCall) bool { return !c.isAsked && !c.isPlace }
		if !r.place[0].Suspends() || r.isPlaceAsked() || slices.ContainsFunc(r.calls, isLeftAside) {
			return nil
		}
	}
	return r.Divergence(early.Call)
}

// Divergence returns that of a run that wants a call which is not its place.
func (r *Replay) Divergence(wanted replay.Call) *replay.Divergence {
	d := &replay.Divergence{Wanted: wanted}
	for _, c := range r.place {
		d.Place = append(d.Place, c.Call)
	}
	return d
}

// Offers is how often a test or a check tries a replay that diverges.
func (r *Replay) Offers() uint32 {
	if r.HasBranches() {
		return offersTried
	}
	return 1
}

// Patched implements replay.Engine.
func (r *Replay) Patched(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.patches.Ask(name) {
		r.advance(false)
	}
	return r.patches.Answer(name, r.isReplaying.Load())
}

// TakeUnsaved implements replay.Engine.
func (r *Replay) TakeUnsaved() []api.Patch {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.patches.TakeUnsaved()
}

// Stop fails the calls that wait, and all later ones. The first error stays.
func (r *Replay) Stop(err error) {
	if r.isOpen.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.probe != nil { // it serves further runs
		r.timing.rests, r.probe.hasPaused = 0, true
		r.advance(false)
		return
	}
	r.stop(err)
}

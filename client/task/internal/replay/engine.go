package replay

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// ErrNotRun is the error of a call that would have done something, in a run
// that only replays.
var ErrNotRun = errors.New("mortarmq: this run only replays the workflow, and stops here")

// Options configure an Engine.
type Options struct {
	Checks  bool
	Retired []string      // patches
	Timeout time.Duration // of the run, or 0
	// Only a Sequencer needs these. Stamps has one for each saved step, in the
	// order of Steps.
	Clock       *Clock
	Stamps      []*Stamp
	WasSkipped  func(Call) bool      // by an earlier run: see Sequencer.Skipped
	Arguments   []byte               // of the job
	OnDisorder  func(problem string) // a call could not wait for its rival
	OnEarlyCall func()               // with Complete, a call proceeds while saved ones are missing
	// Complete requires every saved call, except those for which IsRetired is
	// true. Otherwise the Sequencer guesses why a call is missing.
	Complete  bool
	IsRetired func(Call) bool
}

// Engine decides when the calls of one run return. Its methods may be called
// from any goroutine.
type Engine interface {
	// Request waits until the call may return what is saved, or may proceed. It
	// fails with a *Divergence, with the error of Stop, or because ctx of an
	// unfinished call is cancelled. inBranch is from InBranch, which is slow.
	Request(ctx context.Context, c Call, inBranch bool) error
	// Pass follows a successful Request, just before the call returns.
	Pass(c Call)
	// Stop fails the calls that wait, and all later ones.
	Stop(err error)
	// Probe follows a Divergence that MayBeBlocked or MayBeRace. run calls the
	// handler, changes nothing, and reports whether it may be called again.
	// Probe returns nil unless the code has asked for all saved calls.
	Probe(run func(Engine) bool) Rerun

	// Patched and TakeUnsaved give access to the run's Patches.
	Patched(name string) bool
	TakeUnsaved() []api.Patch

	// Checks reports whether the run has a place that it must come back to,
	// IsReplaying whether it has yet to, and IsOpen whether it may do new
	// things.
	Checks() bool
	IsReplaying() bool
	IsOpen() bool
	// Asked counts the saved calls that the replay was asked for.
	Asked() int
	// HasBranches reports whether a call has come from a further goroutine.
	HasBranches() bool
	// Divergence returns that of a run that wants a call other than its place.
	Divergence(wanted Call) *Divergence
}

// Rerun makes the Engine of the run that follows a successful Probe.
type Rerun func(*api.Steps, Options) Engine

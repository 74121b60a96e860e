// Package replay brings a run of a workflow back to its place: the call at
// which the last run stopped. docs/design/deploys.md has the algorithm.
//
// A live run stamps each call with its Clock, and a Line hands the answers over
// in the broker's order. The next run builds a Timeline from these facts, and
// its Sequencer returns the saved calls as they happened. Package legacy has
// the Engine for workflows without stamps.
//
// Begin with Request and advance in sequencer.go, which are all that unchanged
// code in its recorded order needs. sequencer_stall.go handles missing calls.
// It leads to the files for races and for the probe. sequencer_guesses.go and
// collection.go are only for a replay without Options.Complete.
//
// Go cannot see whether a goroutine is blocked, so a time without any call
// counts as a stall. A run that repeats its saved calls never meets that timer.
//
// The package does not know the broker, and reads values only to find the ids
// of a loop.
package replay

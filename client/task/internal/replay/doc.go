// Package replay brings a run of a workflow back to its place: the call at
// which the last run stopped. docs/design/deploys.md has the rules and their
// reasons.
//
// Each call of the workflow goes through Replay.Ask, and then Replay.Pass. In a
// checked run Ask blocks. It returns saved calls in the order in which they
// ended, then the place, and only then anything new. If the run cannot come to
// its place, Ask fails with a Divergence. Without the check Ask never blocks,
// and the Replay only tells the status and the log whether the run is
// replaying.
//
// Go cannot see whether a goroutine rests. So a Replay counts the saved calls
// that were asked for, and takes a time without any call for rest. A run that
// asks for all its saved calls in order never meets a timer.
//
// A run that is blocked by a semaphore diverges too, and so does one whose race
// has another winner. Replay.Probe can then prove that the code is unchanged,
// and find the timing for a further run.
//
// The package knows neither values nor the broker. Package task has those.
package replay

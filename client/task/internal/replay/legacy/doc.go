// Package legacy replays the workflows that replay.Sequencer cannot: those
// without an edition, and those that began before they had one. Their calls do
// not say when they began, so this engine has to guess the timing of races.
//
// In a checked run, Replay.Request returns saved calls in the order in which
// they ended, then the place, and only then anything new. Without the check it
// never blocks, and only tells the status and the log whether the run is
// replaying.
//
// A run that is blocked by a semaphore diverges, and so does one whose race has
// another winner. Replay.Probe can then prove that the code is unchanged, and
// search for the timing of a further run.
package legacy

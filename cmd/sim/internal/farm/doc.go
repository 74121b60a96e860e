// Package farm runs a long campaign of the simulator, and keeps what it finds
// in a directory:
//
//	state.json     which seeds have run, the counts, the failures, the corpus
//	index.html     the same as a web page
//	failures/      the plan of each failed run, and a shrunk plan for each
//	               distinct failure
//
// A worker takes the next seed, or mutates a plan of the corpus. It runs the
// plan, and shrinks it if it fails. Two failures are the same if they break the
// same property and their shrunk plans have the same kinds of events. The
// corpus has one plan for each coverage state that was reached. The fewer runs
// have reached a state, the more often its plan is mutated.
//
// Invariants:
//
//  1. Every seed below State.Next is counted once, or is in State.Open. So a
//     campaign that is killed resumes without skipping a seed. It repeats the
//     work since the last save.
//  2. A failure counts as fixed (Mended) only after the plans of all its runs
//     have passed. Every start of the campaign runs them again.
//  3. The directory is bounded: it has at most failedRunsMax plans that failed
//     and one plan for each state, whatever the number of seeds is.
//
// The package does not spread work over machines. Give each machine its own
// seeds and its own directory (docs/contributing/campaign).
package farm

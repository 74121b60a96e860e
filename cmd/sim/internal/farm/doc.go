// Package farm runs a long campaign of the simulator, and keeps what it finds
// in a directory:
//
//	state.json     which seeds have run, the counts, the failures, the corpus
//	index.html     the same for people
//	failures/      for each distinct failure its plan and its shrunk plan
//
// A worker takes the next seed, or mutates a plan of the corpus. It runs the
// plan, and shrinks it if it fails. Two failures are the same if they break
// the same property and their shrunk plans have the same shape. The corpus has
// one plan for each state that was reached. The fewer runs have reached a
// state, the more often its plan is mutated.
//
// Invariants:
//
//  1. Every seed below State.Next is counted once, or is in State.Open. So a
//     campaign that is killed goes on without a gap. It repeats the work since
//     the last save.
//  2. A failure counts as mended only after the plans of all its runs have held.
//     Every start runs them again.
//  3. The directory is bounded: it has at most failedRunsMax plans that failed
//     and one plan for each state, whatever the number of seeds is.
//
// The package does not spread work over machines. Give each machine its own
// seeds and its own directory (docs/design/ci).
package farm

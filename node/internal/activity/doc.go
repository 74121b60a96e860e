// Package activity is what the leader remembers of jobs for those who watch
// them: the progress of running jobs, each queue's last finished jobs, and
// counts for each task. A queue is any shared group here.
//
// None of it is in the log, and nothing is decided by it. A new leader begins
// empty. Workers repeat their progress for it, but it counts only the attempts
// that it has started.
//
// # Invariants
//
//  1. Memory is bounded, whatever clients send. Board.Check verifies that.
//  2. Once its queue and its task have rows, a job allocates only for its
//     progress.
//  3. A deleted group has no rows, so a later one with its id begins empty.
package activity

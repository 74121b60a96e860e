// Package queue has the two queues of the simulator: one in the order of
// arrival, and one in the order of time.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// Invariants:
//
//  1. The order of items follows from the calls alone. Items of one instant
//     leave in the order in which they came.
//  2. A queue that does not grow stops allocating.
//
// The zero value of each is an empty queue. Neither is safe for concurrent use.
package queue

// Package container has the data structures that the node and the simulator
// share: a FIFO, an intrusive list, a heap, deadlines on top of that heap, a
// token bucket, an ordered set of pairs, an ordered map, a slab, and paged and
// sparse arrays.
//
// Invariants:
//
//  1. The order of items follows from the calls alone, never from addresses,
//     hashes or a clock.
//  2. A container that does not grow stops allocating. PairSet, Table and Slab
//     give memory back instead, and take it again.
//  3. A container keeps no reference to an item that was removed.
//
// The zero value of each is ready for use. None is safe for concurrent use,
// and none has a limit: its owner states and enforces one.
package container

// Package driver runs a node in production: it passes what happens to the node
// and executes its effects, with real sockets, files and clocks. It is the only
// package near the node that starts goroutines, and it decides nothing that the
// node could decide.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a driver: Open takes the port and then the lock of the data
// directory. Run loops until the node exits or the context ends: it waits for
// something to happen, gathers it, calls Node.Turn and executes the effects.
// Close gives everything back. Clients are accepted from when the node serves
// until it is asked to stop.
//
// The order of effects: answers and bytes go out first, because they wait for
// nothing, then disk requests. A small journal write goes to the disk on the
// goroutine that ran the turn, if no other is in flight and the node has no
// work left (inline.go). That saves two hand-offs between threads, and delays
// nothing: what arrives meanwhile is collected by the readers and becomes the
// next batch.
//
// Who runs turns: the loop goroutine, which Run starts, and while that waits
// the reader of a connection whose bytes have just arrived (reader.go). The
// reader runs the turn, the journal write and the turn that answers, which
// saves two more hand-offs. Whoever holds the loopToken runs turns, and no one
// else (token.go). When an inline write takes too long, a watchdog starts
// another goroutine that continues the holder's work (watchdog.go). So a disk
// that stalls delays the requests that wait for it, and nothing else.
//
// Invariants:
//
//  1. Only the holder of the loopToken calls Node.Turn. It never blocks, except
//     in an inline journal write, and there for at most two periods of the
//     watchdog.
//  2. Completions and events are never refused. Clients beyond the byte budget
//     are not read (net/tcp).
//  3. After Close no goroutine of the driver is left.
package driver

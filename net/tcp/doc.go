// Package tcp implements the contract of package net over TCP.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// # Goroutines
//
// The program that owns a [Network] calls Submit and Poll from one goroutine at
// a time, the polling goroutine, which never waits for a connection. The others
// are:
//
//   - One accept loop per listener registers each connection and starts its
//     reader.
//   - Each connection has one reader. It posts Opened, then waits in the
//     runtime's poller, without a buffer, until there is something to read. It
//     reads into a block from the pool and posts Bytes.
//   - A connection has a writer while bytes are queued for it. Submit writes
//     what the socket takes at once. If something is left, it queues the rest
//     and starts a writer, which ends when the queue is empty.
//   - A dial has a goroutine until its connection is established or has failed.
//     For a host name it has one more for each address that it tries, and the
//     lookup has one that may outlive it (names.go).
//
// All of them post events to the inbox, and Poll hands these out. Whichever
// goroutine finds the end of a connection first calls finish, which closes the
// socket and posts Closed.
//
// # Who waits for whom
//
// Each wait ends by an act of the polling goroutine, by the peer, or by a
// timeout:
//
//   - A reader waits while its connection is paused, until ResumeRead or the
//     end.
//   - A reader waits while too much is unpolled (budget.go), until Poll has
//     handed out enough.
//   - An accept loop waits while too many unauthenticated connections wait for
//     the polling goroutine (unauth.go), until Poll has returned their events.
//     It also waits while there are AcceptedMax connections (acceptedmax.go),
//     until one has ended or Submit has closed one. And it waits for a second
//     at most while too many unauthenticated connections have a Layer
//     (unauthlayers.go).
//   - A writer waits until the peer takes bytes. Close gives up after
//     FlushMillis.
//
// As the polling goroutine waits for none of these, there is no deadlock. It
// must be woken, though: the goroutine that posts an event to an empty inbox
// calls Options.Wake (a reader calls Options.Arrived), and Poll calls Wake when
// it leaves events behind.
//
// # Invariants
//
//  1. An idle connection holds one goroutine and no buffer. (A reader that did
//     the polling goroutine's work in Options.Arrived keeps the larger stack,
//     some KiB, until the next garbage collection.)
//  2. The sends to one connection in one Submit become one write, whatever
//     requests for other connections are between them.
//  3. While a connection has a writer, all its sends go through the queue. Only
//     Submit starts writers, so Submit may write itself when there is none.
//  4. Locks are taken in this order: first conn.mu or Network.mu, never both,
//     then inbox.mu. Progress is posted under conn.mu, so that its numbers are
//     in order.
//  5. Nothing of a connection is posted after its Closed (flow.ended).
//  6. A reader stops while more than ReadAheadBytes of its connection are
//     unpolled, or more than the budget of its plane. So a flood on one
//     connection delays the others of its plane only briefly, and those of
//     other planes not at all.
//  7. Blocks that Poll lends return to the pool in the next Poll, and so does
//     the shared block if no event lies in it. After two Polls without events,
//     the inbox holds no block.
//
// Options.Divert may take a connection out of the network at its first bytes
// (divert.go).
//
// # Portable build
//
// The above describes Linux and macOS (*_poll.go). On other systems, and with
// the build tag portable, reads and writes go through the standard library and
// may block (*_portable.go). A reader then waits with a small buffer of its
// own, Submit leaves all writing to the writer, and it is unknown what the peer
// has acknowledged. The first two hold also for connections with a [Layer].
//
// # What it does not do
//
// It does not limit what is queued for a peer that reads slowly. Progress
// reports the amount, and the program decides.
package tcp

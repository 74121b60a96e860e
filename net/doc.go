// Package net is the contract between a program that is driven in turns (the
// broker, a client core) and its byte streams: requests go in, events come out.
// It holds types and constants only. Package net/tcp implements the contract
// with sockets, and sim/simnet with a simulated network.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// # Life of a connection
//
// An accepted connection, or one that RequestDial opens, is announced by
// EventOpened. EventBytes then brings what the peer sent, in pieces that may be
// cut anywhere. RequestSend sends. The connection ends with EventClosed, either
// because the program asked for it (RequestClose, RequestAbort) or because the
// peer or the network ended it. Submitting a request never blocks and returns
// no error: a failure arrives as EventClosed.
//
// # Invariants
//
// Every implementation keeps these. Package nettest checks them on the real and
// on the simulated network.
//
//  1. The events of one connection come in this order: Opened, then Bytes and
//     Progress, then exactly one Closed. A dial that fails brings Closed alone.
//     Nothing follows Closed, and a ConnID is never used again.
//
//  2. Until the stream ends, bytes arrive as they were sent: in order, none
//     lost, none doubled, none invented.
//
//  3. Event.Data is borrowed until the turn that receives the event has ended.
//     Request.Data is borrowed until Submit returns: an implementation copies
//     what it cannot write at once.
//
//  4. A request for a connection that is closed, or that never existed, does
//     nothing.
//
//  5. Send does nothing before Opened and after Close. Close first flushes what
//     was sent before it. A peer that takes no byte for FlushMillis is reset.
//     Close then ends this side of the stream, discards what the peer still
//     sends for at most DrainMillis, or less if the network needs the room, and
//     closes the connection with CauseLocal. No Bytes arrive after the Close
//     request. Abort closes at once, and the peer sees a reset. Both also
//     cancel a dial that is under way.
//
//  6. After PauseRead no further Bytes arrive until ResumeRead, except for at
//     most ReadAheadBytes that were read before. The peer feels this as
//     back-pressure. The end of the stream, too, may be reported only after
//     ResumeRead.
//
//  7. When a Send cannot be written at once, EventProgress reports how many
//     bytes are queued, and again each time the number falls, down to 0. A
//     repeated number means that the peer took bytes that had left the queue
//     before. Each step is reported within ProgressMillis, however slowly the
//     peer reads. So silence means that nothing moves.
//
//  8. When the peer ends its stream, the whole connection is closed: first come
//     the bytes that the peer sent, then Closed with CauseEOF. What was still
//     queued for the peer is dropped.
//
//  9. An accepted connection is unauthenticated until RequestAdmit. A network
//     may deliver the events of such connections after those of others, and may
//     read ahead less on them. RequestAdmit changes nothing else.
//
// The contract has no framing, no encryption and no authentication.
package net

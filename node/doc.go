// Package node is the broker: it connects replica, store, machine and session
// and runs them in turns. It never blocks, starts no goroutine and reads no
// clock. A driver (node/driver in production, sim in the simulator) feeds it
// inputs and executes its effects.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a publish: bytes of a connection arrive as an input. Session
// decodes PUB and proposes an op, and replica encodes the op into the batch
// that it collects. At the end of the turn the batch goes to the store if no
// sync is in flight, as disk requests among the effects. The end of the sync is
// a later input: the commit point moves, the ops of the committed entries are
// applied one by one, the record goes to its partition's tail, session writes
// the answer, and the bytes leave with the effects of that turn.
//
// The life of a node: New; a first turn that starts recovery; turns that replay
// checkpoint and journal into the machine; campaigning, while the node makes an
// epoch of its own durable; serving. InputStop drains it. Effects.Exit is set
// when the drain ends, when the journal fails, or when files that the node
// cannot do without are damaged.
//
// Node is the turn loop: it takes inputs, applies the log, and collects the
// effects. Longer procedures are in packages under node/internal. Each owns its
// state, and sees the node through an interface (hosts.go):
//
//	operator    the queries of the admin port, and the changes among them
//	cluster     the other nodes, or their absence: links, quorum, handover
//	repair      damage, catch-up, rebuild and full followers
//	diskwatch   a disk that is slow or hangs
//
// A repair may replace the store under a running node. All that came from the
// store is one struct (incarnation.go), which is then replaced with it.
//
// Invariants:
//
//  1. Turn is the only entry point: the same inputs at the same readings give
//     the same effects, byte for byte.
//  2. The node is the only caller of Apply, in log order, once for each entry.
//  3. An op's result goes to its proposer: refs are queued in the order of
//     proposal, and ops of this node's epoch are applied in that order.
//  4. No client gets an answer that depends on an entry before that entry is
//     committed and flushed here.
//  5. After Effects.Exit is set nothing is sent or written any more.
//
// The node connects these packages and decides what depends on several of them.
// Their own rules stay in them, and it does no I/O.
package node

// Package inspect answers an operator's questions about a node: its state,
// topics, groups, records and dead letters, and why a partition is stalled
// (admin-api.md, "Admin port"). Only package node calls it. The questions come
// from the admin port (node/admin) and from the simulator.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a query: package node queues it and calls Inspector.Answer until
// that returns true: after an input, after a read, and at Wait.Next. An answer
// may need records that are not in memory: then Answer starts to read them and
// returns false. After readWait it answers with what it has.
//
// A Query may also ask for a change: to reset or delete a group, to redrive or
// purge dead letters. Query and Answer have fields for these, but package node
// executes them (node/internal/operator), because they propose ops.
//
// Invariants:
//
//  1. Answering changes nothing that a client or another query can notice: it
//     reads replicated state, fills the store's read cache, and remembers the
//     ages of messages.
//  2. An answer is built in one turn, so all of it is as of one applied op.
//     Lists of more topics or groups than a turn may look at take several
//     turns: then each topic and each group is as of one op.
//  3. An answer owns its memory. Nothing in it is borrowed from the node.
//  4. Bytes are counted before they are built: an answer never takes more than
//     Query.Bytes allows, but for QueryStats without Topic and Group.
package inspect

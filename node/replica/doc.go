// Package replica is the replicated log: leaders, votes, append and commit, for
// one node or three. It knows nothing of topics, nor of files or connections:
// it defines the Log that it needs, and its messages are values.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The protocol is Raft's (Ongaro and Ousterhout, 2014), with a chain of hashes
// in place of matching by term and index. An epoch is a term. The design is in
// cluster.md.
//
// # The life of an op
//
// On the leader Propose encodes it into the batch that is being collected.
// Flush, at the end of a turn, seals the batch if no write is in flight: its
// entries get their numbers, the epoch, the chain of hashes, log time and the
// commit so far. In the same turn the batch goes to the Log and to the
// followers. OnFlushed and the followers' answers raise commit. NextCommitted
// returns the entries, which are then applied.
//
// This is group commit without a timer. While a write is in flight ops collect,
// and its completion sends the next batch. So batches grow with load, and an
// idle node writes at once. In a cluster a small batch also waits for the
// commit of the one before, but no longer than three writes take.
//
// On a follower Receive takes the entries of an Append, if they continue its
// log. Flush hands them to the Log, OnFlushed answers the leader, and
// NextCommitted returns what the leader says is committed.
//
// # The life of an epoch
//
// A follower that hears of no leader asks the others whether they would vote
// for it (PreVote). If a majority would, it promises the next epoch that it may
// use, durably, and asks for votes. With those of a majority it leads, and its
// first op is EpochStart. It serves when that one is committed and was handed
// out. One node is a majority by itself and takes the same way.
//
// # Invariants
//
//  1. A promise only rises. It is durable before this node votes, leads or
//     writes an entry in that epoch.
//  2. A node votes only for a candidate whose log is not behind its own: the
//     epoch of the last entry decides, and then its number.
//  3. applied <= commit <= flushed <= last. Commit and applied never fall while
//     the process runs, and nothing up to commit is ever truncated.
//  4. A leader commits what a majority has flushed, itself among them, once
//     that reaches an entry of its own epoch. It never truncates its log.
//  5. Only what is committed and flushed here is handed out, each entry once,
//     in order.
//  6. Log time never falls along the log.
//  7. What is not committed is in memory, and bounded: on the leader by
//     PendingBytesMax, on a follower by what the leader has in flight.
//  8. After Halt nothing is flushed, committed, proposed or sent.
//  9. A node votes, and says what it has flushed, only while its disk says the
//     same of its promise and of its being a learner.
//  10. The entry before those of an Append, also of an empty one, is in the
//     leader's log: the follower commits up to it.
//  11. What a read of the journal returns is sent only in the epoch in which it
//     was asked for: this log may have been truncated since.
//  12. A node that has restarted and not caught up makes a majority with a
//     second one only if the third has said that its log is not ahead of the
//     leader's, or has been silent for RestartWait.
//
// # Time without a leader
//
// A broken connection, a restart or a later epoch costs less than a third of an
// election timeout. A leader that stands still costs a little more than one,
// and one that is heard but hears nobody three quarters of a lease more. A disk
// that hangs costs the disk timeout. The election itself takes five syncs,
// however long they are.
//
// # Files
//
//	replica.go   the state, and what the node asks it
//	window.go    the entries that are in memory
//	batch.go     from a proposed op to an entry in the Log
//	election.go  promises and votes
//	timeouts.go  signs of life, and when a node campaigns
//	restart.go   the third node's veto after a restart
//	slowdisk.go  a leader whose disk holds commit back
//	leader.go    the followers' progress, and commit
//	follower.go  what the leader sends
//	progress.go  how far the nodes are, for operators and a handover
//	behind.go    followers that lag by more than memory holds
//	message.go   what replicas say to each other
//
// The checkpoint that a follower needs when the leader's journal no longer has
// what it lacks is not sent from here: see Behind.
package replica

// Package streams keeps the streams of jobs in the replicated state
// (streams.md). Since format version 8.
//
// A write becomes one record in op.StreamsPartition, which all jobs of a queue
// share. A stream is a list of entries in memory (entry.go): blocks that name
// its records, resets, and gaps. Each record belongs to a span (span.go), and a
// reset voids one span.
//
// Invariants (M36):
//
//  1. The entries of a stream are numbered without a hole, and only the oldest
//     one is ever removed.
//  2. Exactly the records of the blocks are pinned.
//  3. A span is void exactly if the stream has its reset. No record of the span
//     follows that reset.
//  4. The counts of a member are those of its rows.
//  5. A stream gets no entry after the final end of its job.
//
// The package knows no receipts, steps or trees. Package workflows checks the
// ops, and says what has happened to a job. Package streampage reads streams.
package streams

// Package salvage reads every message that a data directory still has, also if
// no broker starts on it (runbooks.md, "RB-2"). It changes nothing.
//
// A message lies in a segment of its partition, in a shared segment, in a tail
// of a checkpoint, or only in the journal. Often it lies in several of them.
// The first three hold records, which their sequence tells apart. The journal
// holds requests, which have no sequence yet, so they are compared with the
// records by content.
//
// Invariants:
//
//  1. Every message that is reported has passed its checksum.
//  2. The records of a partition are reported in their order, and before what
//     only the journal has of it.
//  3. Damage in a segment costs the record that it hits, and in the journal the
//     write. In a checkpoint it costs the tails that begin in that block. A
//     damaged header of a checkpoint or a journal file costs the file.
//
// The package does not apply the journal, because that needs whole metadata. So
// it also reports a publish that the broker wrote and then refused, and
// messages that were removed but not yet overwritten. It keeps one file in
// memory at a time, the tails of the checkpoints, and a digest of each message
// in the journal.
package salvage

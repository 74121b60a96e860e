// Package verify checks the data directory of a stopped broker, every file of
// it, and prints any of its files as text. It reads through a small interface,
// so the same code serves the command line and the simulator's disks. It
// changes nothing.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A check goes in the order of recovery. The superblock names the journal
// files, the metadata and the checkpoint that count. The log checkpoint has the
// position up to which each partition must be whole. Anything that is needed
// and not intact is Damage. Leftovers of a crash that recovery truncates,
// removes or rebuilds are a Note: a torn tail, files later than the checkpoint,
// an index.
//
// Invariants:
//
//  1. A directory that recovery accepts without complaint has no Damage. One
//     that it refuses, or cannot serve whole, has some.
//  2. Every finding names the file, the offset and, where there is one, the
//     sequence or number of the affected record.
//  3. Memory is bounded by the largest record, block and index, whatever the
//     files hold. A [Loader] adds that of the state.
//
// The package does not know what an op or a checkpoint's piece means: the first
// invariant needs a Loader for that. It repairs nothing.
package verify

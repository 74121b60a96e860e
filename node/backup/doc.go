// Package backup copies a checkpoint of a running broker into a directory, and
// makes a data directory of that copy (storage.md, "Backup"). It runs in the
// operator's program, not in the broker.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a backup: [Take] fills DIR/partial, file by file. A segment that
// DIR has is linked, and of one that has grown only the rest is fetched. When
// all is synced, partial is renamed to op-N, and earlier backups are removed.
// [Restore] copies the highest op-N into an empty directory, or goes on with
// the files that an interrupted restore has left there.
//
// Invariants:
//
//  1. A file is never changed once it has its name, because it may be a hard
//     link into the earlier backup. That backup therefore stays intact until
//     the new one is complete.
//  2. Every byte of a backup or a restored directory was checked against the
//     checksums of its format in the run that made it, fetched or not. That
//     run has also loaded its checkpoint, as a broker would.
//  3. A segment of DIR is used only if the broker has the same last record at
//     the same place.
//  4. A restored directory gets its superblock last. Before that it has a mark,
//     and no broker starts on it. A restore removes files only beside that mark.
//
// It keeps one backup in a directory. It neither compresses nor encrypts.
package backup

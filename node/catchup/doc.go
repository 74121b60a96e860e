// Package catchup copies a checkpoint, with all files that it names, from one
// node to another whose next entry no journal has any more (cluster.md,
// "Catch-up"). The messages are in peers.md, "Catch-up".
//
// Applications should not import it: it is machinery of MortarMQ.
//
// # The life of a copy
//
//  1. A [Fetcher] asks another node. Its [Source] pins the durable checkpoint,
//     and offers the superblock that names it.
//  2. The Fetcher reads file after file into the directory incoming. Each file
//     tells which ones come next, so nothing is listed. A segment that this
//     node has whole is not fetched: an empty file stands for it. Meanwhile the
//     node votes with the log that it has.
//  3. When all is synced the node decides. If it takes the copy it abandons its
//     store, and a [Switch] writes a superblock into incoming. From then on the
//     copy counts.
//  4. The Switch moves the files to their places, and the node recovers from
//     them. Every start of a node of a cluster begins with this step, or with
//     the removal of a copy that does not count.
//
// A node whose disk is too full for that may drop its own files first. A
// [Survey] finds out whether the copy would fit then, and the Switch removes
// them.
//
// # The life of a repair
//
//  1. A [Mender] writes each damaged segment anew, into incoming. It takes the
//     records from this node's store, and asks the [Donor] of another node for
//     those that cannot be read. If none has them, it looks in the old file.
//  2. The node abandons its store, the Switch renames the new files over the
//     old ones, and the node recovers. Its log and its vote stay.
//
// Damaged shared tails go back into the store's memory instead.
//
// # Backups
//
// A [Lender] pins a checkpoint for the admin port, and package node/backup
// checks what it reads from there with [Walk].
//
// # Invariants
//
//  1. Before the copy counts, nothing outside of incoming is changed.
//  2. Every byte of a copy that counts was checked against the checksums of its
//     format, and synced under a synced name. That includes the segments that
//     were not fetched. So a copy never spreads damage.
//  3. Step 4 may be interrupted anywhere, and leads to the same end.
//  4. The new superblock has this node's promise and learner state.
//  5. At most window chunks are asked for and not written. A Fetcher also holds
//     one record or block, one index, and a position for each partition.
//  6. A pin ends when its follower stands still for stillMax.
//  7. A failed sync ends the node.
//  8. A new segment gets its name when it is whole and synced. A Mender holds
//     two chunks or records and one index, or one partition's shared tails.
//  9. A new segment has all records that a checkpoint says to be in it. So none
//     begins between the repair of a growing segment and the switch.
//
// # What it does not do
//
// It does not decide whether a copy is needed, or may replace the log:
// node/replica does. It does not fetch parts of a segment, does not compress,
// and does not continue a copy after one of the two processes has ended.
package catchup

// Package catchup copies a checkpoint, with all files that it names, to a node
// that lags so far that no journal has its next entry (cluster.md, "Catch-up").
// It also repairs damaged segments. The messages are in peers.md, "Catch-up".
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
//     node votes with the log that it has. If the attempt fails, the next one
//     reuses the segments that still match.
//  3. When all is synced the node decides. If it takes the copy it abandons its
//     store, and a [Switch] writes a superblock into incoming. That commits
//     the copy: from then on a crash leads to the new state.
//  4. The Switch moves the files to their places, and the node recovers from
//     them. Every start of a node of a cluster begins with this step, or with
//     the removal of a copy that is not committed.
//
// A node whose disk is too full for that may drop its own files first. A
// [Survey] finds out whether the copy would fit then, and the Switch removes
// them.
//
// # The life of a repair
//
//  1. The repairer, a [Mender], writes each damaged segment again, into
//     incoming. It takes the records from this node's store. Those that cannot
//     be read it gets from another node's record source, a [Donor]. If no node
//     has them, it searches the old file.
//  2. The node abandons its store, the Switch renames the new files over the
//     old ones, and the node recovers. Its log and its vote stay.
//
// A sparse segment is written without its holes. Damaged shared tails go back
// into the store's memory instead.
//
// # Backups
//
// A [Lender] pins a checkpoint, so that its files stay while a backup reads
// them over the admin port. Package node/backup checks them with [Walk].
//
// # Invariants
//
//  1. Before the copy is committed, nothing outside of incoming is changed.
//  2. Every byte of a committed copy was checked against the checksums of its
//     format, and synced under a synced name. That includes the segments that
//     were not fetched. So a copy never spreads damage.
//  3. Step 4 may be interrupted anywhere, and leads to the same end.
//  4. The new superblock has this node's promise and learner state.
//  5. At most windowMax chunks are asked for and not written. A Fetcher also
//     holds one record or block, one index, a position for each partition, and
//     the name of each segment that it has fetched.
//  6. A pin ends when its follower has made no progress for stallMax.
//  7. A failed sync ends the node.
//  8. A new segment gets its name when it is whole and synced. A Mender holds
//     two chunks or records and one index, or one partition's shared tails.
//  9. A new segment has all records that a checkpoint places in it. So no
//     checkpoint begins between the repair of a growing segment and the switch.
//
// # What it does not do
//
// It does not decide whether a copy is needed, or may replace the log:
// node/replica does. It does not fetch parts of a segment, does not compress,
// and does not continue a copy after the Fetcher's process has ended.
package catchup

// Package simdisk simulates a disk in memory and in virtual time: a tree of
// files with a page cache in front of the durable content. It implements the
// contract of package disk. In a crash it does everything that the contract
// does not exclude.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a byte: a Write puts it into the cache when the request is due,
// not when it is submitted. The sector of 512 bytes that holds it is then
// dirty. A Sync makes the sector clean, that is, durable. A power loss before
// the Sync decides for each dirty sector whether it is kept or lost. A change
// of a name (create, rename, remove, mkdir) lives in the same way, with SyncDir
// in place of Sync. The root has a name too (Options.FreshRoot).
//
// The life of a disk: New creates it, and one driver calls Submit, Advance and
// Poll. Crash closes all handles and ends the requests under way, when the node
// dies. Restart makes the disk usable for the node's next process. One Disk
// serves all processes of its node. Crash draws what a power loss leaves.
// States lists what it can leave, and LosePowerAs leaves one of these.
//
// Invariants:
//
//  1. What an honest Sync or SyncDir has covered survives every crash. Damage
//     that a test asks for, such as Rot and Lose, is excepted.
//  2. A sector is written as a whole or not at all, and a rename is atomic too.
//     After a power loss each name has one of the versions that it had since
//     the last sync of its directory, never an older or a new one.
//  3. After a crash no request that was under way completes. Of an ordered
//     lane, a prefix of these requests was executed, and possibly a part of the
//     next.
//  4. The behaviour depends only on the seed and the sequence of calls. No map
//     is iterated and no clock is read. Requests that are due at the same
//     instant are ordered by submission.
//  5. A failed Sync makes its dirty sectors stale. The cache still shows them,
//     but later syncs do not write them, and a power loss decides at random
//     which of them are on the disk. The same holds for the size of a file that
//     has grown.
//  6. A clone and its original do not affect each other.
//
// A Disk does not judge what may be lost. The simulator does, with Durable,
// ReadDurable and Certain.
package simdisk

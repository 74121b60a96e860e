package node

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/internal/repair"
	"github.com/mortarmq/mortarmq/node/store"
)

// onStoreEvent processes one event of the store. Those that only a start has
// are in recover.go.
func (n *Node) onStoreEvent(ev *store.Event) {
	switch ev.Kind {
	case store.EventFlushed:
		n.onJournalMoves()
		n.replica.OnFlushed(n.now.Mono, ev.Number)
		n.meters.batchFlushed(n.now.Mono)
		n.applyCommitted()
	case store.EventSuperblockDurable:
		if n.cluster.FinishGrowing(ev) {
			return
		}
		n.replica.OnVoteDurable(n.now.Mono, ev.Promised, ev.Learner)
		n.followRole()
	case store.EventTruncated:
		n.replica.OnTruncated()
	case store.EventJournalRead:
		if ev.Err == disk.ErrIO {
			n.onJournalUnreadable(ev)
		}
		n.repairs.OnJournalRead(len(ev.Data))
		n.replica.OnJournalRead(n.now.Mono, ev.Number, ev.Data, ev.Err == disk.OK)
	case store.EventReadReady:
		n.sessions.OnRecords(n.now, ev.Topic, ev.Partition)
		n.queries.Wake()
	case store.EventCheckpointDone:
		n.checkpoint.done()
		n.meters.checkpoint, n.meters.checkpointAt = ev.Number, n.now.Mono
		n.config.Coverage.Reach("node.checkpoint")
		n.logf(LevelDebug, "checkpoint at op %d", ev.Number)
	case store.EventSnapshotWritten:
		n.checkpoint.snapshot = snapshotNone
	case store.EventSpaceChanged:
		n.onSpaceChanged(ev)
	case store.EventDamage:
		if !ev.Fatal {
			n.repairs.AddDamage(repair.Damage{Topic: ev.Topic, Partition: ev.Partition, Path: ev.Path, Offset: ev.Offset, Sequence: ev.Sequence, What: ev.What})
		} else if !n.repairs.Rebuild(ev) {
			n.exitDamaged(ev)
		}
	case store.EventMended:
		n.repairs.OnRepaired(ev.Topic, ev.Partition)
	case store.EventJournalStalled:
		n.stalled = true
		n.noteStall("node.journal", ev.Err)
		if !n.waits.journal.Due(n.now.Mono) {
			return
		}
		n.waits.stalled = true
		n.logf(LevelError, "%s: the journal cannot be written, and nothing is acknowledged until it can be: %s (%s)", shortageOf(ev.Err), remedyOf(ev.Err), ev.Path)
	case store.EventCheckpointStalled, store.EventSegmentStalled:
		n.noteStall("node.segment_or_checkpoint", ev.Err)
		if !n.waits.files.Due(n.now.Mono) {
			return
		}
		n.logf(LevelWarn, "%s: writing %s is delayed (%s); the journal is not affected", shortageOf(ev.Err), ev.Path, ev.Err.String())
	case store.EventJournalFailed:
		n.exit(true, "a disk request failed: "+ev.What+"; nothing was acknowledged since; "+remedyOfFailure(ev.Err)+", then start the broker again")
		n.out.Exit.Err = ev.Err
	default:
		n.onRecoveryEvent(ev)
	}
}

// onJournalUnreadable takes a read for a follower that has met damage.
func (n *Node) onJournalUnreadable(ev *store.Event) {
	// The last checkpoint may be older than the damage. Then it is of no use to
	// the follower, and this node's next start would need the damaged entry.
	n.store.WantCheckpoint(n.Applied())
	if n.waits.files.Due(n.now.Mono) {
		n.logf(LevelWarn, "the journal cannot be read from op %d on (%s): a follower that needs it gets a checkpoint instead; if this happens again, check the disk", ev.Number, ev.What)
	}
}

func (n *Node) onSpaceChanged(ev *store.Event) {
	wasLow := n.space.low
	if wasLow && !ev.Low && ev.Total == n.space.total {
		n.config.Coverage.Reach("node.space_freed")
	}
	if ev.Low && !wasLow {
		n.config.Coverage.Reach("node.low_space")
	}
	n.space = diskSpace{free: ev.Free, total: ev.Total, reserve: ev.Reserve, low: ev.Low}
}

// logSpace logs when publishes are refused for lack of space, and when they are
// accepted again. If that changes often, the log follows with a delay of up to
// host.FirstPause.
func (n *Node) logSpace() {
	s := &n.space
	switch {
	case s.low == n.waits.low:
	case !s.low:
		n.waits.low = false
		n.waits.space.Ended(n.now.Mono)
		n.logf(LevelInfo, "publishes are accepted again: %d of %d bytes are free, and %d are the reserve", s.free, s.total, s.reserve)
	case n.waits.space.Due(n.now.Mono):
		n.waits.low = true
		n.logf(LevelWarn, "publishes are refused until space is freed: %d of %d bytes are free, and %d are the reserve", s.free, s.total, s.reserve)
	}
}

// onJournalMoves ends the wait for the journal: a write was synced.
func (n *Node) onJournalMoves() {
	n.stalled = false
	if n.waits.stalled {
		n.waits.stalled = false
		n.waits.journal.Ended(n.now.Mono)
		n.logf(LevelInfo, "the journal is written again")
	}
}

// noteStall notes that something waits for space or for a file descriptor.
func (n *Node) noteStall(what string, e disk.Errno) {
	if e == disk.ErrTooManyFiles {
		n.config.Coverage.Reach(what + "_without_descriptor")
		return
	}
	n.repairs.OnDiskFull()
	n.config.Coverage.Reach(what + "_stalled")
}

// shortageOf says in words what a stalled write waits for.
func shortageOf(e disk.Errno) string {
	if e == disk.ErrTooManyFiles {
		return "no file descriptor is left"
	}
	return "the disk is full"
}

// remedyOf says in words how the operator ends the shortage.
func remedyOf(e disk.Errno) string {
	if e == disk.ErrTooManyFiles {
		return "raise the limit of open files"
	}
	return "free some disk space"
}

// remedyOfFailure says what an operator does about a request that has ended the
// node.
func remedyOfFailure(e disk.Errno) string {
	switch e {
	case disk.ErrExist, disk.ErrInvalid, disk.ErrNotRegular:
		return "look for a file in the place of a directory on that path, or the reverse, and move it away"
	case disk.ErrNoSpace:
		return remedyOf(e)
	default:
		return "check the disk"
	}
}

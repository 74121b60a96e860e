package store

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// cleaner removes what a durable checkpoint made superfluous: journal files,
// the checkpoint before it, metadata files that its snapshot covers, and the
// topics that were dropped before it was begun. If it is interrupted, recovery
// removes the rest.
type cleaner struct {
	store          *Store
	requests       inflight.Requests
	lastCheckpoint op.Number // the one before the named one
	lastHeld       op.Number // the one whose log it needed

	dropped int  // topics that were dropped before the last checkpoint was begun
	cuts    bool // retention had cut segments by then

	keepFrom    op.Number // see KeepJournalFrom
	retiring    bool      // the journal retires files
	retireAgain bool      // when that is done
	unlinking   bool      // the segments of dropped topics are being removed

	pins      []*Pin
	postponed []string // files that only pins keep
	unpinned  bool     // a pin has ended: there may be more to remove
}

// checkpointBegun records that the new checkpoint does not name the topics that
// were dropped so far.
func (c *cleaner) checkpointBegun() { c.dropped = c.store.segments.Dropped() }

func (c *cleaner) start() {
	s, sb := c.store, &c.store.superblock.durable
	remove := c.remove
	if c.lastCheckpoint > 0 {
		heldOp := s.checkpointer.heldOp
		if c.lastCheckpoint != heldOp {
			remove(format.LogCheckpointName(c.lastCheckpoint))
		}
		if c.lastHeld != heldOp && c.lastHeld != c.lastCheckpoint {
			remove(format.LogCheckpointName(c.lastHeld))
		}
		remove(format.CursorCheckpointName(c.lastCheckpoint))
		c.requests.Submit(&s.queue, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneBackground, Path: format.CheckpointsDir})
	}
	c.lastCheckpoint, c.lastHeld = sb.CheckpointOp, s.checkpointer.heldOp
	s.metadataLog.forget(sb.SnapshotRecords, remove)
	s.snapshotter.forget(snapshotRef{sb.SnapshotRecords, sb.SnapshotEpoch}, remove)
	c.requests.Submit(&s.queue, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneBackground, Path: format.MetadataDir})
	c.removeRest()
}

// remove removes a file, at once or when no pin keeps it.
func (c *cleaner) remove(path string) {
	if c.isPinned(path) {
		c.postponed = append(c.postponed, path)
		return
	}
	c.requests.Submit(&c.store.queue, disk.Request{Kind: disk.KindRemove, Lane: disk.LaneBackground, Path: path})
}

// removeRest removes journal files and dropped topics.
func (c *cleaner) removeRest() {
	s := c.store
	c.retireJournal()
	if c.dropped > 0 && !c.segmentsPinned() && !fault.On("deleted_topic_stays") {
		c.unlinking = true
		s.segments.Unlink(c.dropped)
		c.dropped = 0
	}
	s.handleJournalEvents()
	s.handleSegmentEvents()
	c.finishIfDone()
}

// KeepJournalFrom keeps the journal files that hold entries from number on,
// though no checkpoint needs them: a follower may ask for these entries. The
// last call counts, and 0 keeps none. The files that are kept for this alone
// have at most the size that the journal may have. They are given up when the
// disk has little space. A start gives them up, too, unless KeepJournalFrom was
// called before it.
func (s *Store) KeepJournalFrom(number op.Number) { s.cleaner.keepFrom = number }

// retireJournal retires the journal files that are not kept.
func (c *cleaner) retireJournal() {
	if c.retireAgain = c.retiring; c.retiring {
		return
	}
	s := c.store
	c.retiring = true
	first := s.superblock.durable.JournalFirst
	if c.keepFrom > 0 && !s.freeSpace.tight() {
		first = min(first, max(s.journal.FileOf(c.keepFrom), s.journal.FirstWithin(first, s.freeSpace.journalCap())))
	}
	for _, p := range c.pins {
		first = min(first, s.journal.FileOf(p.JournalFrom))
	}
	s.journal.Retire(first)
}

// releaseJournal gives up what is kept for followers, if there is something.
func (c *cleaner) releaseJournal() {
	if s := c.store; !c.retiring && s.journal.FirstFile() < s.superblock.durable.JournalFirst {
		c.retireJournal()
		s.handleJournalEvents()
	}
}

// retired continues when the journal has retired files.
func (c *cleaner) retired() {
	c.retiring = false
	if c.retireAgain {
		c.retireJournal()
		return
	}
	c.store.freeSpace.askSoon()
	c.finishIfDone()
}

// complete ends the store if a directory could not be synced: it may have lost
// a name that is in use. Recovery finds a file that could not be removed.
func (c *cleaner) complete(completion *disk.Completion) {
	if !c.requests.Complete(completion) {
		return
	}
	if c.requests.SyncFailed() {
		c.store.fail(c.requests.Err, "the data directory")
		return
	}
	c.finishIfDone()
}

// finishIfDone ends the checkpoint when everything is removed.
func (c *cleaner) finishIfDone() {
	k := &c.store.checkpointer
	if k.stage == checkpointCleanUp && !c.requests.Busy() && !c.retiring && !c.unlinking {
		k.stage = checkpointIdle
		c.store.freeSpace.askSoon()
	}
}

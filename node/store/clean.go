package store

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// cleaner removes what a durable checkpoint has made unnecessary: old journal
// files, the previous checkpoint, metadata files that its snapshot covers, and
// the segments of topics that were dropped before it began. If the cleaner is
// interrupted, recovery removes the rest.
type cleaner struct {
	store          *Store
	requests       inflight.Requests
	lastCheckpoint op.Number // the previous checkpoint, which start removes
	lastHeld       op.Number // the checkpoint whose log file the previous one referred to (keptTailsOp)

	dropped       int  // topics that were dropped before the last checkpoint was begun
	freesSegments bool // retention had trimmed segments by then, which that checkpoint frees

	keepFrom    op.Number // see KeepJournalFrom
	expired     op.Number // nothing is kept for a follower that lacks this entry
	retiring    bool      // the journal is retiring files
	retireAgain bool      // retire more when it has finished
	unlinking   bool      // the segments of dropped topics are being removed

	pins      []*Pin
	postponed []string // files that only pins keep
	unpinned  bool     // a pin has ended: there may be more to remove
}

// checkpointBegun notes how many topics are dropped so far. The new checkpoint
// omits them, so their files can go once it is durable.
func (c *cleaner) checkpointBegun() { c.dropped = c.store.segments.Dropped() }

// start begins the removals. It keeps the log file that has the tails of
// damaged partitions.
func (c *cleaner) start() {
	s, sb := c.store, &c.store.superblock.durable
	remove := c.remove
	if c.lastCheckpoint > 0 {
		keptTailsOp := s.checkpointer.keptTailsOp
		if c.lastCheckpoint != keptTailsOp {
			remove(format.LogCheckpointName(c.lastCheckpoint))
		}
		if c.lastHeld != keptTailsOp && c.lastHeld != c.lastCheckpoint {
			remove(format.LogCheckpointName(c.lastHeld))
		}
		remove(format.CursorCheckpointName(c.lastCheckpoint))
		c.requests.Submit(&s.queue, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneBackground, Path: format.CheckpointsDir})
	}
	c.lastCheckpoint, c.lastHeld = sb.CheckpointOp, s.checkpointer.keptTailsOp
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
	if c.dropped > 0 && !c.segmentsPinned() {
		c.unlinking = true
		s.segments.Unlink(c.dropped)
		c.dropped = 0
	}
	s.handleJournalEvents()
	s.handleSegmentEvents()
	c.finishIfDone()
}

// KeepJournalFrom keeps the journal files with entries from number on, even if
// no checkpoint needs them: a follower may ask for these entries. Each call
// replaces the last, and 0 keeps none. The extra files take at most the
// journal's size limit. They are released when the disk is short of space. A
// start releases them too, unless KeepJournalFrom was called before it.
func (s *Store) KeepJournalFrom(number op.Number) { s.cleaner.keepFrom = number }

// retireJournal retires the journal files that are not kept.
func (c *cleaner) retireJournal() {
	if c.retireAgain = c.retiring; c.retiring {
		return
	}
	s := c.store
	c.retiring = true
	first := s.superblock.durable.JournalFirst
	if c.keepFrom > c.expired && !s.freeSpace.tight() {
		first = min(first, max(s.journal.FileOf(c.keepFrom), s.journal.FirstWithin(first, s.freeSpace.journalCap())))
	}
	for _, p := range c.pins {
		first = min(first, s.journal.FileOf(p.JournalFrom))
	}
	s.journal.Retire(first)
}

// releaseJournal retires the files that were kept for followers, unless they
// are still wanted.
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

// complete fails the store if a directory could not be synced, because the
// directory may have lost a name that is in use. A failed removal is ignored:
// recovery finds the file.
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

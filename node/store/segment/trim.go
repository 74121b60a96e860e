package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// trims removes the first segments of partitions, in three steps. Cut notes how
// far, and every later checkpoint says so. Then the partition forgets these
// records, as soon as its writer and its recovery allow it. Finally the files
// are removed. Nothing is synced: if a crash undoes a removal, the next start
// repeats it.
//
// Invariants:
//
//  1. removed <= cut, and the record after cut begins a segment on every node.
//  2. A file stays until every checkpoint that is in use has the cut.
//  3. A partition that is queued is in fresh or in blocked, once.
type trims struct {
	workerBase // removes files
	set        *Set

	fresh   container.FIFO[*partition]
	blocked container.FIFO[*partition] // until Set.retryAt
	due     int                        // the first ones, whose pause is over
	again   bool                       // Take has made events, which need a turn

	garbage container.FIFO[garbage]
	newest  uint32 // the highest cutIn
	allowed uint32 // see AllowRemoval
}

// trimState is how far retention has given up the segments of a partition.
type trimState struct {
	cut     op.Sequence // the log has given up the segments up to here
	removed op.Sequence // the set has forgotten them up to here
	cutIn   uint32      // the first checkpoint of this process that includes the cut
	queued  bool        // invariant 3
	awaits  bool        // the end of its writer, which queues it again
}

// garbage is segments that a partition has forgotten.
type garbage struct {
	p        *partition
	segments []segment
	cutIn    uint32
}

// Cut gives up the segments of a partition up to the sequence last. The record
// after it begins a segment, or will.
func (s *Set) Cut(topic op.TopicID, part op.PartitionID, last op.Sequence) {
	p := s.topics.find(topic, part)
	if p == nil || last <= p.trim.cut || s.removals.isGone(topic) {
		return
	}
	assert(last <= p.last, "a cut beyond the last record")
	s.checkpoint.saveBeforeChange(p)
	p.trim.cut = last
	p.trim.cutIn = s.checkpoint.generation + 1
	s.trims.newest = p.trim.cutIn
	s.tails.frozenChanged = s.tails.frozenChanged || p.isFrozen()
	s.trims.enqueue(p)
}

// CutsWait reports whether another checkpoint would let files be removed.
func (s *Set) CutsWait() bool { return s.trims.newest > s.checkpoint.generation }

// AllowRemoval says which checkpoint is the oldest in use. Those of this set
// count from 1, and the one that it has recovered from is 0.
func (s *Set) AllowRemoval(checkpoint uint32) { s.trims.allowed = checkpoint }

// enqueue queues p for followCut.
func (t *trims) enqueue(p *partition) {
	if !p.trim.queued && p.trim.removed < p.trim.cut {
		p.trim.queued = true
		t.fresh.Push(p)
	}
}

// retry ends the pause of the partitions that are blocked now.
func (t *trims) retry() { t.due = t.blocked.Len() }

// proceed does as much as this turn may.
func (t *trims) proceed() {
	s := t.set
	events := s.events.Len()
	for (t.due > 0 || !t.fresh.Empty()) && s.work.begin(work.Writes, "cut of a partition") {
		var p *partition
		if t.due > 0 {
			t.due--
			p = t.blocked.Pop()
		} else {
			p = t.fresh.Pop()
		}

		if t.followCut(p) {
			p.trim.queued = false
		} else {
			t.blocked.Push(p)
			s.scheduleRetry()
		}
	}

	s.gaps.proceed()

	for t.mayRemove() && s.work.begin(work.Writes, "removal of a segment") {
		t.removeNext()
	}
	t.again = s.events.Len() > events
}

// followCut makes p forget what is cut. It reports false if that has to wait.
func (t *trims) followCut(p *partition) bool {
	s := t.set
	cut := p.trim.cut
	if p.dropped || p.trim.removed == cut {
		return true
	}

	s.checkpoint.saveBeforeChange(p)
	switch {
	case p.check.pending || p.last < cut:
		// Recovery is not done with it.
		return false
	case cut < p.written:
		// These segments are finished.
		t.forget(p, cut)
	case p.write.writer != nil || p.checkpoint.flushing || p.waitsForStart():
		// The cut reaches into the tail, and a write still needs that. If the
		// partition is short-lived, a pause would fill the memory.
		p.trim.awaits = p.isShortLived(s) && !p.isDamaged() && !p.write.stalled
		return p.trim.awaits
	case p.isFrozen() && s.checkpoint.active:
		// The checkpoint may still be copying from its chunks.
		return false
	case p.hasShared() && p.shared.last() > cut:
		t.cutShared(p)
	case p.hasShared() || p.isFrozen():
		// Its tail is not laid out in segments yet.
		s.shared.compactKept(p, nil)
	default:
		s.writes.remove(p)
		s.tails.dropTo(p, cut)
		t.forget(p, cut)
		if p.tail.dirty != nil {
			s.writes.schedule(p)
		}
	}
	p.noteLifetime(s)
	return true
}

// forget makes p forget its segments up to the sequence last.
func (t *trims) forget(p *partition, last op.Sequence) {
	files := &p.files
	if n := p.segmentOf(min(last, files.createdTo)) + 1; n > 0 {
		t.garbage.Push(garbage{p, p.segments[:n:n], p.trim.cutIn})
	}
	// A writer whose first write failed has left files, too.
	if files.openedTo > max(files.createdTo, p.trim.removed) && files.openedTo <= last {
		t.garbage.Push(garbage{p, []segment{{base: files.openedTo}}, p.trim.cutIn})
	}
	files.strays = slices.DeleteFunc(files.strays, func(base op.Sequence) bool {
		if base <= last {
			t.garbage.Push(garbage{p, []segment{{base: base}}, p.trim.cutIn})
		}
		return base <= last
	})

	p.segments = p.segments[p.segmentOf(last)+1:]
	p.trim.removed = last
	if p.gap != nil {
		p.gap.all = p.gap.all.Above(last)
	}
	p.written = max(p.written, last)

	// Whoever waits to read one of these records can go on in the next turn,
	// even if the disk has stalled.
	t.set.work.again = t.set.work.again || len(p.reads.unfinished) > 0

	// A segment that is removed needs no sync.
	if files.unsyncedBase <= last {
		files.unsynced = false
		t.set.files.releaseUnsynced(p)
	}
	p.forgetDamage(t.set)
}

// mayRemove reports whether the next segment may go now.
func (t *trims) mayRemove() bool {
	s := t.set
	if t.garbage.Empty() || t.waiting >= removeBatch || s.failed {
		return false
	}
	g := t.garbage.First()
	if g.cutIn > t.allowed {
		return false
	}

	// A worker that still has it open will end at its next step.
	base := g.segments[0].base
	return !s.files.inUse(g.p, base) && s.rebuilds.find(g.p, base) == nil && !s.compactor.has(g.p, base)
}

// removeNext removes the next segment and its index.
func (t *trims) removeNext() {
	s := t.set
	g := t.garbage.First()
	p, base := g.p, g.segments[0].base
	g.segments = g.segments[1:]
	if len(g.segments) == 0 {
		t.garbage.Pop()
	}

	s.files.closeSegment(p, base)
	if p.dropped {
		return // its whole directory goes
	}
	if t.waiting == 0 {
		s.workers.add(t)
	}
	for _, suffix := range [...]string{format.IndexSuffix, format.SegmentSuffix} {
		s.workers.submit(t, disk.Request{Kind: disk.KindRemove, Lane: disk.LaneBackground, Path: p.path(base, suffix)})
	}
}

func (t *trims) onCompletion(*Set, *disk.Completion) {}

// advance ends a batch. The next start removes what could not be removed.
func (t *trims) advance(s *Set) { s.workers.remove(t) }

package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// trims gives up the first segments of partitions, in three steps. Cut notes
// how far, and every later checkpoint says so. Then the partition forgets these
// records, as soon as its writer and its recovery allow it. At last the files
// are removed. Nothing is synced: a start removes what has come back.
//
// Invariants:
//
//  1. removed <= cut, and the record after cut begins a segment on every node.
//  2. A file stays until every checkpoint that is in use has the cut.
//  3. A partition with cutQueued is in fresh or in blocked, once.
type trims struct {
	workerBase // removes files

	fresh   fifo[*partition]
	blocked fifo[*partition] // until Set.retryAt
	due     int              // the first ones, whose pause is over
	again   bool             // Take has made events, which need a turn

	garbage fifo[garbage]
	newest  uint32 // the highest cutIn
	allowed uint32 // see AllowRemoval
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
	p := s.find(topic, part)
	if p == nil || last <= p.cut || slices.Contains(s.gone, topic) {
		return
	}
	assert(last <= p.last, "a cut beyond the last record")
	s.checkpoint.saveBeforeChange(p)
	p.cut, p.cutIn = last, s.checkpoint.generation+1
	s.trims.newest = p.cutIn
	s.heldChanged = s.heldChanged || p.held
	s.queueCut(p)
}

// CutsWait reports whether another checkpoint would let files be removed.
func (s *Set) CutsWait() bool { return s.trims.newest > s.checkpoint.generation }

// AllowRemoval says which checkpoint is the oldest in use. Those of this set
// count from 1, and the one that it has recovered from is 0.
func (s *Set) AllowRemoval(checkpoint uint32) { s.trims.allowed = checkpoint }

func (s *Set) queueCut(p *partition) {
	if !p.cutQueued && p.removed < p.cut {
		p.cutQueued = true
		s.trims.fresh.push(p)
	}
}

// continueTrims does as much as this turn may.
func (s *Set) continueTrims() {
	t, events := &s.trims, s.events.len()
	for (t.due > 0 || !t.fresh.empty()) && s.work.begin(work.Writes, "cut of a partition") {
		from := &t.fresh
		if t.due > 0 {
			from, t.due = &t.blocked, t.due-1
		}
		p := from.pop()
		if p.cutQueued = !s.followCut(p); p.cutQueued {
			t.blocked.push(p)
			s.retryAt = min(s.retryAt, s.now.Add(retryAfter))
		}
	}
	for t.waiting < removeBatch && t.mayRemove(s) && s.work.begin(work.Writes, "removal of a segment") {
		t.removeNext(s)
	}
	t.again = s.events.len() > events
}

// waitsForStart reports whether p may have lost the segment that it writes to.
func (p *partition) waitsForStart() bool { return p.stalled && len(p.damage) > 0 }

// followCut has p forget what is cut. It reports false if that has to wait.
func (s *Set) followCut(p *partition) bool {
	if p.dropped || p.removed == p.cut {
		return true
	}
	s.checkpoint.saveBeforeChange(p)
	switch {
	case p.unchecked || p.last < p.cut: // recovery is not done with it
		return false
	case p.cut < p.written: // these segments are finished
		s.forget(p, p.cut)
	case p.writer != nil || p.flushing || p.waitsForStart() || p.held && s.checkpoint.active:
		return false
	case len(p.shared) > 0 && p.shared[len(p.shared)-1].Last > p.cut:
		s.forget(p, p.written) // the rest goes when it takes its tails back
	case len(p.shared) > 0 || p.held: // its tail is not laid out in segments yet
		s.takeBackShared(p, 0, nil)
	default:
		s.writes.remove(p)
		s.dropChunks(p, p.cut)
		s.forget(p, p.cut)
		if p.dirty != nil {
			s.writes.place(p)
		}
	}
	return true
}

// forget has p forget its segments up to the sequence last.
func (s *Set) forget(p *partition, last op.Sequence) {
	if n := p.segmentOf(min(last, p.createdTo)) + 1; n > 0 {
		s.trims.garbage.push(garbage{p, p.segments[:n:n], p.cutIn})
	}
	if p.openedTo > max(p.createdTo, p.removed) && p.openedTo <= last {
		s.trims.garbage.push(garbage{p, []segment{{base: p.openedTo}}, p.cutIn})
	}
	p.segments = p.segments[p.segmentOf(last)+1:]
	p.removed, p.written = last, max(p.written, last)
	if p.unsyncedBase <= last {
		p.unsynced = false
		s.files.releaseUnsynced(p)
	}
	s.forgetDamage(p)
}

// forgetDamage forgets the damage of records that are removed.
func (s *Set) forgetDamage(p *partition) {
	if p.held && p.written == p.removed {
		return // it stays held until its shared tails are mended or cut
	}
	had := len(p.damage) > 0
	p.damage = slices.DeleteFunc(p.damage, func(d Damage) bool {
		return d.Sequence <= p.removed && (p.written > p.removed || len(p.shared) == 0)
	})
	p.unreadable = slices.DeleteFunc(p.unreadable, func(u span) bool { return u.to <= p.removed })
	switch {
	case p.written > p.removed && p.segments[0].base > p.removed+1:
		s.addMissingFront(p)
	case p.held && len(p.damage) == 0:
		base := p.segments[p.segmentOf(p.written)].base
		s.addDamage(p, Damage{Path: p.path(base, format.SegmentSuffix), Sequence: base, What: "the segment cannot be read"}, base, p.written)
	case had && len(p.damage) == 0:
		p.unreadable = nil
		s.reportMended(p)
	}
}

// mayRemove reports whether the next segment may go now. Whoever still has it
// open ends with its next step.
func (t *trims) mayRemove(s *Set) bool {
	if t.garbage.empty() || s.failed {
		return false
	}
	g := t.garbage.peek()
	if g.cutIn > t.allowed && !fault.On("segment_removed_before_checkpoint") {
		return false
	}
	base := g.segments[0].base
	for _, index := range [...]bool{false, true} {
		if f := s.files.files[fileKey{part: g.p.key(), base: base, index: index}]; f != nil && !f.idle {
			return false
		}
	}
	return !slices.ContainsFunc(s.rebuilds, func(b *rebuild) bool { return b.p == g.p && b.segment.base == base })
}

// removeNext removes the next segment and its index.
func (t *trims) removeNext(s *Set) {
	g := &t.garbage.items[t.garbage.first]
	p, base := g.p, g.segments[0].base
	if g.segments = g.segments[1:]; len(g.segments) == 0 {
		t.garbage.pop()
	}
	s.files.closeSegment(p, base)
	if p.dropped {
		return
	}
	if t.waiting == 0 {
		s.addWorker(t)
	}
	for _, suffix := range [...]string{format.IndexSuffix, format.SegmentSuffix} {
		s.submit(t, disk.Request{Kind: disk.KindRemove, Lane: disk.LaneBackground, Path: p.path(base, suffix)})
	}
}

func (t *trims) onCompletion(*Set, *disk.Completion) {}

// advance ends a batch. The next start removes what could not be removed.
func (t *trims) advance(s *Set) { s.removeWorker(t) }

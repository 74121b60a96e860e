package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// sparseState is what a partition has from its first hole on. The steps are
// those of a gap (gap.go): AddHoles notes the holes, and every later checkpoint
// has them. When all checkpoints in use do, the compactor writes the segment
// without them (compactor.go).
//
// Invariants:
//
//  1. A file lacks only records in the holes of durable. The others can be read
//     like any record, though retention has removed them.
//  2. Each segment of durable ends before the segment with which the positions
//     of all checkpoints in use end. So nothing is appended to it, and recovery
//     does not cut it.
type sparseState struct {
	all     sparseList
	saved   sparseList // what durable will be for the last checkpoint
	durable sparseList
	end     op.Sequence // of the last segment that was in all; most reads are above it

	queued    bool        // in the compactor
	checkedTo op.Sequence // the compactor has been through the segments up to here
	failed    bool        // and has left one of them as it was
}

// sparseSegments returns the sparse segments of p that it has not cut.
func (p *partition) sparseSegments() sparseList {
	if p.sparse == nil {
		return nil
	}
	return p.sparse.all.above(p.trim.cut)
}

// mayLack returns the segment that has seq, with the holes that its file may
// have. It is the zero value if there are none.
func (p *partition) mayLack(seq op.Sequence) format.SparseSegment {
	if p.sparse == nil || seq > p.sparse.end {
		return format.SparseSegment{}
	}
	return p.sparse.durable.find(seq)
}

// endsBeforeHoles reports whether the segments on disk end in a sparse one or
// before one. Then the tail goes to no shared segment, and a checkpoint
// flushes it if it can. So the holes soon become durable.
func (p *partition) endsBeforeHoles() bool { return p.sparse != nil && p.endsBefore(p.sparse.end) }

// AddHoles gives up some records of a segment.
func (s *Set) AddHoles(topic op.TopicID, part op.PartitionID, x format.SparseSegment) {
	p := s.topics.find(topic, part)
	if p == nil || s.removals.isGone(topic) || x.First <= p.trim.cut || p.gaps().Has(x.First) {
		return
	}
	assert(x.Last <= p.last, "holes beyond the last record")
	all := p.sparseSegments()
	if was := all.from(x.First); was.Gap == x.Gap {
		x.Holes = was.Holes.Union(x.Holes)
	}
	if x.Lacks() == x.Len() {
		return // a file needs a record; this one goes as a gap, or with a cut
	}

	s.checkpoint.saveBeforeChange(p)
	if p.sparse == nil {
		p.sparse = &sparseState{}
	}
	p.sparse.all = all.with(x)
	p.sparse.end = max(p.sparse.end, x.Last)
	s.work.Visit(len(all) / 256)
	s.work.Copy(len(x.Holes))
	s.trims.newest = s.checkpoint.generation + 1
	s.tails.frozenChanged = s.tails.frozenChanged || p.isFrozen()
	if p.endsBeforeHoles() {
		s.writes.enqueue(p) // a checkpoint cannot flush shared tails
	}
}

// forgetHoles forgets the holes of the segments in a new gap.
func (p *partition) forgetHoles(gap op.Gap) {
	if p.sparse != nil {
		p.sparse.all = p.sparse.all.with(format.SparseSegment{Gap: gap})
	}
}

// Candidate returns the segment that has seq with the holes that it has so far,
// and the size that its records have on average. It reports false if the
// segment cannot have holes. If the next segment is missing, this one seems to
// have its records too. So the caller reads the last one before it makes the
// first hole.
func (s *Set) Candidate(topic op.TopicID, part op.PartitionID, seq op.Sequence) (x format.SparseSegment, recordBytes int64, ok bool) {
	p := s.topics.find(topic, part)
	if p == nil || p.check.pending || p.segmentOf(seq) < 0 {
		return x, 0, false
	}
	seg := p.segments[p.segmentOf(seq)]
	if x.Gap, ok = s.SegmentAbove(topic, part, seg.base-1); !ok || x.First != seg.base || x.First <= p.trim.cut {
		return x, 0, false
	}
	if was := p.sparseSegments().from(x.First); was.Gap == x.Gap {
		x.Holes = was.Holes
	} else if was.Holes != "" && was.First <= x.Last {
		return x, 0, false
	}
	return x, max(seg.size/int64(x.Len()-uint64(seg.lacks)), format.RecordHeaderSize), true
}

// LastSegment is Candidate for the last segment of a partition. That can get
// holes, or become a gap, once it is sealed.
func (s *Set) LastSegment(topic op.TopicID, part op.PartitionID) (x format.SparseSegment, ok bool) {
	p := s.topics.find(topic, part)
	if p == nil || !p.isLaidOut() || len(p.segments) == 0 {
		return x, false
	}
	seg := p.segments[len(p.segments)-1]
	x.Gap = op.Gap{First: seg.base, Last: p.last}
	x.Holes = p.sparseSegments().find(p.last).Holes
	return x, !seg.outdated && seg.base > p.trim.cut && !p.isRemoved(seg.base)
}

// LayOut finds out which segment has seq, if the partition has shared tails. It
// reports whether Candidate or LastSegment will know more later.
func (s *Set) LayOut(topic op.TopicID, part op.PartitionID, seq op.Sequence) bool {
	p := s.topics.find(topic, part)
	if p == nil || p.isLaidOut() || p.isFrozen() || seq <= p.trim.cut {
		return false
	}
	if p.hasShared() {
		p.shared.layOutTo = p.last
		s.writes.enqueue(p)
	}
	return true
}

// CannotMend reports whether a record that no node has given will keep a
// partition damaged for good. Its position counts on the bytes of the record,
// and the other nodes have compacted it away.
func (s *Set) CannotMend(topic op.TopicID, part op.PartitionID, seq op.Sequence) bool {
	p := s.topics.find(topic, part)
	if p == nil || !p.isFrozen() && !p.hasShared() {
		return false
	}
	return seq >= p.position().Base && p.sparseSegments().find(seq).Holes.Has(seq)
}

// forgetDamageOf forgets the damage of a segment that was written anew. It lay
// in the holes, because all other records were read.
func (p *partition) forgetDamageOf(s *Set, x format.SparseSegment) {
	if !p.isDamaged() || p.isFrozen() {
		return
	}
	path := p.path(x.First, format.SegmentSuffix)
	p.damage.places = slices.DeleteFunc(p.damage.places, func(d Damage) bool { return d.Path == path })
	p.damage.unreadable = slices.DeleteFunc(p.damage.unreadable, func(u span) bool { return x.First <= u.from && u.to <= x.Last })
	if !p.isDamaged() {
		p.damage.unreadable = nil
		p.reportRepaired(s)
	}
}

package segment

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// gapQueue removes the segments in the gaps of partitions. The steps are those
// of a cut (trim.go): AddGap notes the gap, and every later checkpoint has it.
// The partition forgets a segment when it has written a later one. Finally the
// files are removed as garbage.
//
// Records in a gap that are not written yet are written like any others. Only a
// damaged partition leaves them out, because no other node may have them.
//
// Invariants:
//
//  1. A gap begins with a segment, and the record after it begins one, on every
//     node. Below version 7 that record exists.
//  2. The segment with which a position ends has its files, in a gap too,
//     unless the position is closed.
//  3. Until the position is after all gaps, the tail goes to no shared
//     segment, and a checkpoint flushes it if it can. So records that were left
//     out are missing from no checkpoint.
//  4. A partition that is queued is in fresh or in blocked, once.
type gapQueue struct {
	set     *Set
	fresh   container.FIFO[*partition]
	blocked container.FIFO[*partition] // until Set.retryAt
	due     int                        // the first ones, whose pause is over
}

// gapState is what a partition has from its first gap on.
type gapState struct {
	all       op.Gaps
	recovered op.Gaps // those of the checkpoint that the set has recovered from
	passedIn  uint32  // a checkpoint whose position is after all of them, or 0
	queued    bool    // invariant 4
}

// passedBy notes a checkpoint whose position is after all gaps. g may be nil.
func (g *gapState) passedBy(checkpoint uint32) {
	if g != nil && g.passedIn == 0 {
		g.passedIn = checkpoint
	}
}

// gaps returns the gaps of p that it has not cut.
func (p *partition) gaps() op.Gaps {
	if p.gap == nil {
		return ""
	}
	return p.gap.all
}

// isRemoved reports whether retention has taken seq from p.
func (p *partition) isRemoved(seq op.Sequence) bool {
	return seq <= p.trim.removed || p.gaps().Has(seq)
}

// endsBeforeGap reports whether the segments on disk end in a gap or before
// one (invariant 3).
func (p *partition) endsBeforeGap() bool { return p.gap != nil && p.endsBefore(p.gap.all.End()) }

// AddGap gives up whole segments of a partition, above others that stay.
func (s *Set) AddGap(topic op.TopicID, part op.PartitionID, gap op.Gap) {
	p := s.topics.find(topic, part)
	if p == nil || s.removals.isGone(topic) {
		return
	}
	assert(gap.First > p.trim.cut+1 && gap.Last <= p.last, "gap invariant 1: no record before a gap, or it ends beyond the last")
	s.checkpoint.saveBeforeChange(p)
	if p.gap == nil {
		p.gap = &gapState{}
	}
	p.gap.all = p.gap.all.With(gap)
	p.gap.passedIn = 0
	p.forgetHoles(gap)
	s.work.Copy(len(p.gap.all))
	s.trims.newest = s.checkpoint.generation + 1
	s.tails.frozenChanged = s.tails.frozenChanged || p.isFrozen()
	s.gaps.enqueue(p)
}

// Gaps returns the gaps of a partition.
func (s *Set) Gaps(topic op.TopicID, part op.PartitionID) op.Gaps {
	if p := s.topics.find(topic, part); p != nil {
		return p.gaps()
	}
	return ""
}

// SegmentAbove returns the records of the first segment that begins above seq
// and could become a gap.
func (s *Set) SegmentAbove(topic op.TopicID, part op.PartitionID, seq op.Sequence) (op.Gap, bool) {
	p := s.topics.find(topic, part)
	if p == nil {
		return op.Gap{}, false
	}
	for i := p.segmentOf(seq) + 1; i+1 < len(p.segments); i++ {
		seg, next := &p.segments[i], &p.segments[i+1]
		if (p.isFrozen() || p.hasShared()) && next.base > p.written {
			break // where later segments begin is not known
		}
		// A replay may lay out records of version 1 in another way.
		if !seg.outdated && !next.outdated && !p.isRemoved(seg.base) {
			return op.Gap{First: seg.base, Last: next.base - 1}, true
		}
	}
	return op.Gap{}, false
}

// BytesAbove returns how many of the Bytes of a partition come after the
// segment that has seq.
func (s *Set) BytesAbove(topic op.TopicID, part op.PartitionID, seq op.Sequence) int64 {
	p := s.topics.find(topic, part)
	if p == nil || seq > p.written { // what waits to be written counts as one sum
		return 0
	}
	return p.bytesFrom(s, p.segmentOf(seq)+1)
}

// restore gives p the gaps of its position, during recovery.
func (q *gapQueue) restore(p *partition, gaps op.Gaps) {
	if gaps != "" {
		p.gap = &gapState{all: gaps, recovered: gaps}
		q.enqueue(p)
	}
}

func (q *gapQueue) enqueue(p *partition) {
	if !p.gap.queued {
		p.gap.queued = true
		q.fresh.Push(p)
	}
}

// retry ends the pause of the partitions that are blocked now.
func (q *gapQueue) retry() { q.due = q.blocked.Len() }

// proceed does as much as this turn may.
func (q *gapQueue) proceed() {
	s := q.set
	for (q.due > 0 || !q.fresh.Empty()) && s.work.begin(work.Writes, "gap of a partition") {
		var p *partition
		if q.due > 0 {
			q.due--
			p = q.blocked.Pop()
		} else {
			p = q.fresh.Pop()
		}

		if q.follow(p) {
			p.gap.queued = false
		} else {
			q.blocked.Push(p)
			s.scheduleRetry()
		}
	}
}

// follow makes p forget the segments in its gaps. It reports false if some have
// to wait.
func (q *gapQueue) follow(p *partition) bool {
	s := q.set
	if p.dropped {
		return true
	}
	needed := p.gaps().End()
	if s.version < feature.LastSegmentGaps {
		needed++ // invariant 1
	}
	if p.check.pending || p.last < needed {
		return false // recovery is not done with it
	}

	switch {
	case !p.endsBeforeGap():
	case !p.isFrozen():
		s.writes.enqueue(p)
	case !p.hasShared() && p.gaps().Has(p.written):
		// Nobody needs the segment for which it is frozen. But a checkpoint may
		// still be copying from its chunks.
		if !s.checkpoint.active && p.write.writer == nil {
			s.shared.compactKept(p, nil)
		}
	}
	if p.written > p.trim.removed {
		q.forgetBelow(p, p.positionAfter(p.written, p.segments[p.segmentOf(p.written)]).Base)
		p.forgetDamage(s)
	}
	return !p.endsBeforeGap()
}

// forgetBelow makes p forget the segments in gaps that begin below end. In
// p.segments one placeholder without files stands for each gap, and marks where
// the segment before it ends.
func (q *gapQueue) forgetBelow(p *partition, end op.Sequence) {
	s, gaps := q.set, p.gaps()
	s.work.Visit(len(p.segments) / 64)
	var kept, gone []segment
	var missing []op.Sequence
	rest := p.segments
	for i := 0; i < gaps.Len() && gaps.At(i).First < end; i++ {
		gap := gaps.At(i)
		after := min(gap.Last+1, end)
		for ; len(rest) > 0 && rest[0].base < after; rest = rest[1:] {
			if rest[0].base < gap.First {
				kept = append(kept, rest[0])
			} else if !rest[0].gap {
				gone = append(gone, rest[0])
			}
		}
		kept = append(kept, segment{base: gap.First, gap: true})
		if after < end && (len(rest) == 0 || rest[0].base > after) {
			kept = append(kept, segment{base: after})
			missing = append(missing, after)
		}
	}
	p.segments = append(kept, rest...)

	for _, base := range missing {
		d := Damage{Path: p.path(base, format.SegmentSuffix), Sequence: base, What: "the segment is missing"}
		p.addDamage(s, d, base, p.segmentEnd(p.segmentOf(base)))
	}
	if len(gone) > 0 {
		q.discard(p, gone)
	}
}

// discard queues the files of segments for removal, once no checkpoint needs
// them.
func (q *gapQueue) discard(p *partition, segments []segment) {
	s := q.set
	cutIn := p.gap.passedIn
	if cutIn == 0 {
		cutIn = s.checkpoint.generation + 1
	}
	s.trims.newest = max(s.trims.newest, cutIn)
	s.trims.garbage.Push(garbage{p, segments, cutIn})
	s.options.Coverage.Reach("store.gap_forgotten")
}

// leaveOut advances p past the gap that its last record is in, or just before.
// p is damaged, and its tail is being appended again.
func (q *gapQueue) leaveOut(p *partition) {
	gap, ok := p.gaps().Find(p.last + 1)
	if !ok {
		gap, ok = p.gaps().Find(p.last)
	}
	if !ok {
		return
	}
	q.set.options.Coverage.Reach("store.gap_left_out")
	if p.last == p.written {
		q.forgetBelow(p, gap.Last+1)
		p.written = gap.Last
	} else {
		p.segments = append(p.segments, segment{base: gap.First, gap: true})
	}
	p.last = gap.Last
	p.active = segment{}
}

// wasInGap reports whether the checkpoint that the set has recovered from needs
// no segment with this base.
func (r *partitionRecovery) wasInGap(base op.Sequence) bool {
	return r.p.gap != nil && base < r.pos.Base && r.p.gap.recovered.Has(base)
}

// isInGap reports whether damage is of a segment in a gap.
func (p *partition) isInGap(d Damage) bool {
	name, own := strings.CutPrefix(d.Path, p.dir()+"/")
	base, _, ok := format.ParseSegmentName(name)
	return own && ok && p.gaps().Has(base)
}

// forgetGapDamage forgets the damage of the segments that p has forgotten for
// its gaps.
func (p *partition) forgetGapDamage() {
	if p.gap == nil {
		return
	}
	// It stays damaged for a segment that it has yet to write, or to get past.
	if p.gaps().Has(p.written) && (p.isFrozen() || p.write.stalled) {
		return
	}
	p.damage.places = slices.DeleteFunc(p.damage.places, p.isInGap)
	p.damage.unreadable = slices.DeleteFunc(p.damage.unreadable, func(u span) bool { return p.gaps().Skip(u.from) > u.to })
}

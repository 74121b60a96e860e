package segment

import (
	"cmp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// Repair is a run of records that has to be written anew, because some of them
// are damaged. The set only says what to do: package catchup gets the records.
type Repair struct {
	Topic       op.TopicID
	Partition   op.PartitionID
	First, Last op.Sequence   // Last is 0 for no repair
	Generation  op.Generation // of the topic, which may be deleted meanwhile

	// Shared says that they are the partition's shared tails, for MendShared.
	// Otherwise they are a segment, and those that are missing after it.
	Shared bool
	// Growing says that the segment is still written to.
	Growing bool
	// Sparse are the segments that are written without their holes.
	Sparse format.Sparse

	size     int64         // of the segment that begins with First, if it is there
	named    []op.Sequence // the segments that damage names
	fallback int64         // SegmentMaxBytes
}

// BeginsSegment reports whether rec begins a new segment, after the one with
// the header h that ends at offset. sized says that the records state their
// segment size. If not, the options may have changed since, so the boundaries
// of the old files are used.
func (r *Repair) BeginsSegment(rec *format.Record, h *format.SegmentHeader, offset int64, sized bool) bool {
	if !sized && h.Base == r.First && offset < r.size {
		return false
	}
	return !sized && slices.Contains(r.named, rec.Sequence) || rec.BeginsSegment(offset, h.FormatVersion < format.NewestSegment, r.fallback)
}

// RepairWalk is the position of a walk over all partitions. The zero value is
// the beginning.
type RepairWalk struct {
	Done bool
	// Stuck says that a checkpoint waits for a segment that is gone.
	// Only a new start helps.
	Stuck bool

	key   uint32
	after op.Sequence
}

// NextRepair continues a walk. It visits a bounded number of partitions, so it
// may return no repair before the walk is done.
func (s *Set) NextRepair(w *RepairWalk) Repair {
	for s.work.begin(work.Tails, "search for damage") {
		// Thousands of partitions have to leave a damaged shared segment. Those
		// that take no publishes meanwhile do not wait for the others.
		if !s.shared.hit.Empty() {
			p := s.shared.hit.Pop()
			p.shared.isHit = false
			if !p.dropped && !p.check.pending && !p.trim.queued && p.isDamaged() && p.hasShared() {
				if r := p.nextRepair(s, 0); r.Shared && r.Last >= r.First {
					return r
				}
			}
			continue
		}
		p := s.topics.from(w.key)
		if w.Done = p == nil; w.Done {
			break
		}
		if p.key() != w.key {
			w.key, w.after = p.key(), 0
		}
		switch {
		case p.check.pending:
		case p.trim.queued: // the other nodes may no longer have the records
			w.Stuck = w.Stuck || p.waitsForStart()
		case p.waitsForStart() && (p.gaps().Has(p.written) || p.endsBeforeHoles()): // likewise
			w.Stuck = true
		case p.topic != format.SharedTopic:
			if r := p.nextRepair(s, w.after); r.Last > w.after {
				w.after = r.Last
				return r
			}
		case !p.isDamaged():
		case p.write.stalled && s.checkpoint.active:
			w.Stuck = true
		case !s.shared.inUse(p.part):
			p.reportRepaired(s) // the next checkpoint drops it
		}
		w.key, w.after = w.key+1, 0
	}
	return Repair{}
}

// nextRepair returns the first repair of p after a sequence.
func (p *partition) nextRepair(s *Set, after op.Sequence) Repair {
	r := Repair{Topic: p.topic, Generation: p.parent.generation, Partition: p.part, named: p.damagedSegments(), fallback: s.options.SegmentMaxBytes}
	for _, base := range r.named {
		if base <= after || len(p.segments) == 0 {
			continue
		}
		if i := p.segmentOf(base); i < 0 {
			// The segments before the first one are missing.
			r.First = p.trim.removed + 1
			r.Last = p.segments[0].base - 1
		} else {
			r.First = p.segments[i].base
			r.Last = p.segmentEnd(i)
			r.size = p.segments[i].size
			r.Growing = !p.finished(r.First)
		}
		// The records after a frozen position are in memory, and whole.
		if p.isFrozen() {
			r.Last = min(r.Last, p.frozen.at.Last)
		}
		if p.sparse != nil {
			r.Sparse = p.sparse.durable.above(r.First - 1).below(r.Last + 1).encode()
		}
		return r
	}

	// Shared tails wait until the partition's own segments are whole.
	if len(r.named) > 0 {
		return r
	}
	inDamaged := func(t format.SharedTail) bool { return s.shared.segment(t.Segment).isDamaged() }
	if !p.isDamaged() && !slices.ContainsFunc(p.shared.tails, inDamaged) {
		return r
	}
	if !p.hasShared() { // they were compacted after all
		p.damage = damageState{}
		p.reportRepaired(s)
		return r
	}

	r.Shared = true
	r.First = max(p.written, p.trim.cut) + 1
	r.Last = p.shared.last()
	return r
}

// damagedSegments returns the bases of the partition's own segments that have
// known damage, in order.
func (p *partition) damagedSegments() (bases []op.Sequence) {
	for i := range p.damage.places {
		if name, own := strings.CutPrefix(p.damage.places[i].Path, p.dir()); own {
			base, _, _ := format.ParseSegmentName(strings.TrimPrefix(name, "/"))
			bases = append(bases, cmp.Or(base, p.trim.removed+1))
		}
	}
	if p.isFrozen() && p.frozen.at.Base > 0 && (p.damage.isUnreadable(p.frozen.at.Base) || p.damage.isUnreadable(p.frozen.at.Last)) {
		if i := p.segmentOf(p.frozen.at.Last); i >= 0 {
			bases = append(bases, p.segments[i].base)
		}
	}
	slices.Sort(bases)
	return slices.DeleteFunc(bases, p.isRemoved)
}

// MendShared repairs a partition's shared tails. It replaces them with records,
// which are all records of r except those in gaps. The status is Hit if it did,
// Pending if it may in a later turn, and Missing if r is out of date.
func (s *Set) MendShared(r *Repair, records []byte) Status {
	p := s.topics.find(r.Topic, r.Partition)
	if p == nil || p.parent.generation != r.Generation {
		return Missing
	}
	if now := p.nextRepair(s, 0); !now.Shared || now.First != r.First || now.Last != r.Last {
		return Missing
	}
	if p.write.writer != nil || p.isFrozen() && s.checkpoint.active || !s.work.begin(work.Writes, "repair of shared tails") {
		return Pending
	}
	for _, t := range p.shared.tails { // the other partitions leave a damaged segment, too
		owner := s.shared.segment(t.Segment)
		if i := slices.IndexFunc(p.damage.places, func(d Damage) bool { return d.Path == owner.path(1, format.SegmentSuffix) }); i >= 0 {
			owner.addDamage(s, p.damage.places[i], 1, 0)
		}
	}
	s.shared.compactKept(p, records)
	p.damage = damageState{}
	p.reportRepaired(s)
	return Hit
}

// Suspect records damage that was found while a segment was copied.
func (s *Set) Suspect(topic op.TopicID, part op.PartitionID, base op.Sequence, offset int64) {
	if p := s.topics.find(topic, part); p != nil && !p.isRemoved(base) && base <= p.written {
		p.addDamage(s, Damage{Path: p.path(base, format.SegmentSuffix), Offset: offset, Sequence: base, What: "another node could not copy the segment"}, 1, 0)
	}
}

package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Append copies rec to the end of its partition. rec.Sequence must be the one
// after the partition's last. Append returns it.
func (s *Set) Append(topic op.TopicID, part op.PartitionID, rec *format.Record) op.Sequence {
	assert(!s.recovery.isBlocking(), "Append during recovery")
	p := s.topics.find(topic, part)
	if p == nil {
		p = s.topics.add(topic, part)
	}
	assert(rec.Sequence == p.last+1, "invariant 1: a sequence that does not follow")

	s.checkpoint.saveBeforeChange(p)
	n := rec.Size()
	s.work.Copy(n)
	p.checkpoint.idle = false

	active := &p.active
	noSegment := active.base == 0 || p.last == p.trim.cut
	// A tail that follows shared tails or frozen files is laid out again before
	// it is written. Until then it simply begins a segment.
	detached := p.tail.chunks.Len() == 0 && (p.isFrozen() || p.hasShared())
	if noSegment || detached || rec.BeginsSegment(active.size, active.outdated, s.options.SegmentMaxBytes) {
		p.beginSegment(rec.Sequence, rec.Older)
	}

	if rec.First {
		p.noteSeal(rec.Sequence)
	}

	c := s.tails.chunkFor(p, n, rec)
	at := uint32(active.size)
	if format.IndexDue(active.indexed, at) {
		if len(c.entries) == 0 {
			c.entryFirst = active.entries
			c.entries = slices.Grow(c.entries, cap(c.buf)/max(n, format.IndexInterval))
		}
		c.entries = append(c.entries, format.IndexEntry{Sequence: rec.Sequence, Timestamp: rec.Timestamp, Offset: at, Length: uint32(n)})
		active.indexed = at
		active.entries++
	}

	before := len(c.buf)
	c.buf = rec.Append(c.buf)
	assert(len(c.buf)-before == n && cap(c.buf) == classSize(c.class), "chunk invariant 1: a record outgrew its chunk")
	if c.first == 0 {
		c.first = rec.Sequence
	}
	c.last = rec.Sequence
	p.last = rec.Sequence
	active.size += int64(n)

	if p.isFrozen() { // nothing is written
		s.tails.addFrozen(p, int64(n))
		s.tails.frozenChanged = true
	} else {
		s.tails.addDirty(p, c, n)
	}
	return p.last
}

// AppendShared adds the shared tails that a checkpoint has of a partition,
// after a recovery and before the records that follow them. It reports whether
// they are valid.
func (s *Set) AppendShared(topic op.TopicID, part op.PartitionID, tails []format.SharedTail) bool {
	p := s.topics.find(topic, part)
	if p == nil {
		p = s.topics.add(topic, part)
	}
	return s.shared.restore(p, tails)
}

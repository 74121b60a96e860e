package segment

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Append copies rec to the end of its partition. rec.Sequence must be the one
// after the partition's last. Append returns it.
func (s *Set) Append(topic op.TopicID, part op.PartitionID, rec *format.Record) op.Sequence {
	assert(!s.recovering(), "Append during recovery")
	p := s.find(topic, part)
	if p == nil {
		p = s.add(topic, part)
	}
	assert(rec.Sequence == p.last+1, "invariant 1: a sequence that does not follow")
	s.checkpoint.saveBeforeChange(p)
	n := rec.Size()
	s.work.Copy(n)
	p.idle = false
	if p.base == 0 || p.last == p.cut || (p.held || len(p.shared) > 0) && p.tailFirst == nil || rec.BeginsSegment(p.offset, p.outdated, s.options.SegmentMaxBytes) {
		p.beginSegment(rec.Sequence, rec.Older)
	}
	c := s.tailChunk(p, n, rec)
	at := uint32(p.offset)
	if format.IndexDue(p.indexed, at) {
		if len(c.entries) == 0 {
			c.entryFirst = p.entries
		}
		c.entries = append(c.entries, format.IndexEntry{Sequence: rec.Sequence, Timestamp: rec.Timestamp, Offset: at, Length: uint32(n)})
		p.indexed = at
		p.entries++
	}
	before := len(c.buf)
	c.buf = rec.Append(c.buf)
	assert(len(c.buf)-before == n && cap(c.buf) == classSize(c.class), "chunk invariant 1: a record outgrew its chunk")
	if c.first == 0 {
		c.first = rec.Sequence
	}
	c.last, p.last = rec.Sequence, rec.Sequence
	p.offset += int64(n)
	if p.held { // nothing is written
		s.addHeld(p, int64(n))
		s.heldChanged = true
	} else {
		s.addDirty(p, c, n)
	}
	return p.last
}

// beginSegment begins the segment whose first record is base. Its files are
// made with the first write.
func (p *partition) beginSegment(base op.Sequence, outdated bool) {
	p.base, p.offset, p.indexed, p.entries, p.outdated = base, format.SegmentHeaderSize, 0, 0, outdated
	p.segments = append(p.segments, segment{base: base, outdated: outdated})
}

// tailChunk returns the tail chunk of p for rec, which has n bytes: the last
// chunk if it has room, or a new one after it. The first chunk of a segment
// begins with the segment's header.
func (s *Set) tailChunk(p *partition, n int, rec *format.Record) *chunk {
	last := p.tailLast
	if last != nil && last.base == p.base && cap(last.buf)-len(last.buf) >= n {
		return last
	}
	withHeader := p.offset == format.SegmentHeaderSize
	if withHeader {
		n += format.SegmentHeaderSize
	}
	// A tail that is twice as long has chunks that are twice as large. So the
	// first records of a partition take little, and a long tail few chunks. A
	// chunk ends with its segment, so each segment begins with small ones.
	c := s.pool.get(max(classFor(n), min(classTop, classWithin(min(p.tailCap, 2*int64(p.offset))))))
	s.work.Visit(1)
	p.tailCap += int64(cap(c.buf))
	if !p.held {
		s.dirtyCap += int64(cap(c.buf))
	}
	c.p, c.base, c.offset = p, p.base, p.offset
	if withHeader {
		c.offset, c.head = 0, format.SegmentHeaderSize
		h := rec.SegmentHeader(s.options.ClusterID, p.topic, p.part)
		c.buf = c.buf[:format.SegmentHeaderSize]
		h.PutSegment(c.buf)
		if !p.held {
			s.dirtyBytes += format.SegmentHeaderSize
			p.dirtyBytes += format.SegmentHeaderSize
		}
	}
	if last == nil {
		p.tailFirst = c
	} else {
		assert(last.base != c.base || last.end() == c.offset, "partition invariant 2: chunks are not contiguous")
		last.next = c
	}
	p.tailLast = c
	return c
}

// addDirty records that n bytes were appended to c, the last chunk of p.
func (s *Set) addDirty(p *partition, c *chunk, n int) {
	s.dirtyBytes += int64(n)
	p.dirtyBytes += int64(n)
	if c.evictable {
		s.clean.remove(c)
		s.dirtyCap += int64(cap(c.buf))
	}
	if p.dirty == nil {
		p.dirty = c
	}
	s.writes.place(p)
}

// evict keeps the memory of clean chunks and of the read cache within their
// bounds.
func (s *Set) evict() {
	for s.clean.oldest != nil && s.clean.bytes+s.dirtyCap > s.options.TailBytesMax {
		s.work.Visit(1)
		c := s.clean.oldest
		p := c.p
		assert(p.tailFirst == c && p.dirty != c, "partition invariant 2: eviction out of order")
		p.tailCap -= int64(cap(c.buf))
		if p.tailFirst = c.next; p.tailFirst == nil {
			p.tailLast = nil
		}
		s.clean.remove(c)
		s.pool.put(c)
	}
	for s.cache.oldest != nil && s.cache.bytes > s.options.ReadCacheBytes {
		s.reads.uncache(s.cache.oldest)
		s.options.Coverage.Reach("read.evicted")
	}
}

// dropTail frees the tail chunks of p. No writer may work on them.
func (s *Set) dropTail(p *partition) { s.dropChunks(p, p.last) }

// dropChunks frees the tail chunks of p that end with last or before.
func (s *Set) dropChunks(p *partition, last op.Sequence) {
	assert(p.writer == nil, "a tail is dropped while a writer works on it")
	for c := p.tailFirst; c != nil && c.last <= last; c = p.tailFirst {
		if p.tailFirst = c.next; p.dirty == c {
			p.dirty = c.next
		}
		p.tailCap -= int64(cap(c.buf))
		switch {
		case p.held:
		case c.evictable:
			s.clean.remove(c)
		default:
			s.dirtyBytes -= int64(len(c.buf) - c.written)
			p.dirtyBytes -= int64(len(c.buf) - c.written)
			s.dirtyCap -= int64(cap(c.buf))
		}
		s.pool.put(c)
	}
	if p.tailFirst == nil {
		p.tailLast = nil
	}
}

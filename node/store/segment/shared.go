package segment

import (
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

const (
	// Idle tails leave the checkpoint while all tails take more than one part
	// in idleShare of TailBytesMax.
	idleShare = 64
	// sharedCost is what a shared tail takes beside its records.
	sharedCost = format.RecordHeaderSize + 4
	// sharedMax is how many numbers there are for shared segments.
	sharedMax = 1 << 16
)

// sharedSegments takes short tails when their memory is needed. A segment of
// its own would cost each partition more than all these bytes. Instead, the
// tail becomes the value of one record in a partition of format.SharedTopic,
// and its partition remembers the place. It takes all its shared tails back
// when it has enough for a segment of its own, or too many places.
//
// Invariants:
//
//  1. A shared segment is the only one of its partition. Only one life appends
//     to it. A checkpoint that names it waits until all of it is synced.
//  2. The records of a partition are in its segments, then in its shared tails,
//     then in memory. As long as there are shared tails, nothing after them is
//     written to its own segments.
//  3. A shared segment is removed after a checkpoint in which it has no tail.
//  4. If less than half a segment is in use, the checkpoint has the partitions
//     take their tails back. So what is no longer in use is at most as much as
//     what is, and the newest segment. That waits while the disk is full.
//  5. A number is not used again before the files that had it are removed.
type sharedSegments struct {
	begun      bool                    // this life has one
	newest     op.PartitionID          // of any life
	used       []int64                 // bytes in use, by partition
	unremoved  map[op.PartitionID]bool // dropped, but with files; never ranged over
	count      int                     // of shared segments that are not dropped
	leaving    fifo[*partition]        // those that have to take their tails back
	collecting bool                    // the present checkpoint adds to leaving: it was empty when that began
	roomKnown  bool                    // see SetRoom
	room       int64
	takenBack  int64 // bytes that were taken back so far
	again      bool  // some were while Take decided what to write: it has to decide again
	buf        []byte
}

// canShare reports whether the tail of p may go to a shared segment. If it is
// not so short, and the partition has a segment already, it goes there.
func (s *Set) canShare(p *partition) bool {
	return p.topic != format.SharedTopic && p.dirty != nil && !s.isLong(p) && len(p.shared) < format.SharedTailsMax &&
		(len(p.shared) > 0 || p.written == p.removed || p.dirtyBytes <= s.options.CarryBytes) &&
		!p.held && !p.unchecked && !p.unsynced && !p.flushing && s.shared.hasNumber()
}

// hasNumber reports whether a new shared segment would get a number.
func (h *sharedSegments) hasNumber() bool { return h.count+len(h.unremoved) < sharedMax }

// isLong reports whether what is not in the segments of p is worth a write
// there.
func (s *Set) isLong(p *partition) bool {
	return p.dirtyBytes+p.sharedBytes() >= writeFactor*s.options.CarryBytes
}

// sharedBytes returns how many bytes the shared tails of p have.
func (p *partition) sharedBytes() (n int64) {
	for i := range p.shared {
		n += int64(p.shared[i].Length)
	}
	return n
}

// sharedFull reports whether shared segments have enough to write.
func (s *Set) sharedFull() bool {
	p := s.find(format.SharedTopic, s.shared.newest)
	return p != nil && len(p.damage) == 0 && p.dirtyBytes >= roundBytesMax
}

// share moves the tail of p to a shared segment.
func (s *Set) share(p *partition) {
	s.checkpoint.saveBeforeChange(p)
	h := &s.shared
	h.buf = binary.BigEndian.AppendUint32(h.buf[:0], p.key())
	for c := p.dirty; c != nil; c = c.next {
		h.buf = append(h.buf, c.buf[max(c.head, c.written):]...)
	}
	rec := format.Record{Flags: format.RecordFlagKey, Key: h.buf[:4], Value: h.buf[4:]}
	to := s.sharedSegmentFor(rec.Size())
	if to != nil {
		rec.Sequence = to.last + 1
	} else {
		rec.Sequence = 1
	}
	s.Append(format.SharedTopic, h.newest, &rec)
	to = s.find(format.SharedTopic, h.newest)
	p.shared = append(p.shared, format.SharedTail{
		Segment: h.newest, Sequence: uint32(rec.Sequence),
		Offset: uint32(to.offset) - uint32(len(rec.Value)), Length: uint32(len(rec.Value)), Last: p.last,
	})
	h.use(h.newest, int64(len(rec.Value))+sharedCost)
	s.writes.remove(p)
	s.dropTail(p)
	p.segments = p.segments[:p.segmentOf(p.written)+1]
}

// shareIdle moves the tail of p to a shared segment if two checkpoints have
// carried it unchanged, so that later ones need not. A checkpoint calls it for
// every partition.
func (s *Set) shareIdle(p *partition) {
	if p.idle && p.waiting != 0 && s.dirtyBytes > s.options.TailBytesMax/idleShare && s.canShare(p) && !s.sharedFull() {
		s.share(p)
	}
	p.idle = true
}

// sharedSegmentFor chooses the shared segment for a record of n bytes. It
// returns nil if that is a new one.
func (s *Set) sharedSegmentFor(n int) *partition {
	h := &s.shared
	p := s.find(format.SharedTopic, h.newest)
	if h.begun && p != nil && len(p.damage) == 0 && p.offset+int64(n) <= s.options.SegmentMaxBytes {
		return p
	}
	next := 0
	if len(s.topics) > 0 && s.topics[format.SharedTopic] != nil {
		next = len(s.topics[format.SharedTopic].partitions)
	}
	if h.begun = true; next < sharedMax {
		h.newest = op.PartitionID(next)
		return nil
	}
	for h.newest++; s.find(format.SharedTopic, h.newest) != nil || h.unremoved[h.newest]; h.newest++ {
	}
	return nil
}

// use adds n bytes to those in use of a shared segment.
func (h *sharedSegments) use(segment op.PartitionID, n int64) {
	if more := int(segment) + 1 - len(h.used); more > 0 {
		h.used = append(h.used, make([]int64, more)...)
	}
	h.used[segment] += n
}

// forgetShared records that nothing uses the shared tails of p any more, from
// the one with this index on.
func (s *Set) forgetShared(p *partition, from int) {
	p.hintSequence = 0
	for i := range p.shared[from:] {
		t := &p.shared[from+i]
		s.shared.use(t.Segment, -int64(t.Length)-sharedCost)
	}
	if p.shared = p.shared[:from]; from == 0 {
		p.shared = nil
	}
}

// AppendShared adds the shared tails that a checkpoint has of a partition,
// after a recovery and before the records that follow them. It reports whether
// they can be there.
func (s *Set) AppendShared(topic op.TopicID, part op.PartitionID, tails []format.SharedTail) bool {
	p := s.find(topic, part)
	if p == nil {
		p = s.add(topic, part)
	}
	for i := range tails {
		t := &tails[i]
		if owner := s.find(format.SharedTopic, t.Segment); topic == format.SharedTopic || owner == nil || owner.last < op.Sequence(t.Sequence) {
			return false
		}
		s.shared.use(t.Segment, int64(t.Length)+sharedCost)
		s.shared.newest = max(s.shared.newest, t.Segment)
		p.last = t.Last
	}
	p.shared = slices.Clone(tails)
	return true
}

// firstToTakeBack returns the index of the first shared tail that p takes back
// now. It takes all of them to write them to its segment. Otherwise it makes
// room for others: the last half becomes one, with those before that are not
// longer than all after them. So a record moves again only when at least as
// much has come after it.
func (s *Set) firstToTakeBack(p *partition) int {
	if s.isLong(p) {
		return 0
	}
	first, after := len(p.shared)/2, p.dirtyBytes
	for i := len(p.shared) - 1; i >= 0; i-- {
		t := &p.shared[i]
		if i < first && (i == first-1 && int64(t.Length) <= after || s.isSparse(t.Segment)) {
			first = i
		}
		after += int64(t.Length)
	}
	return first
}

// takeBackShared returns the tail of p to what it would be if records, which
// are all that its shared tails have from the index first on, had never left
// memory.
func (s *Set) takeBackShared(p *partition, first int, records []byte) {
	s.checkpoint.saveBeforeChange(p)
	s.shared.takenBack += int64(len(records))
	for c := p.tailFirst; c != nil; c = c.next {
		records = append(records, c.buf[c.head:]...)
	}
	s.forgetShared(p, first)
	s.writes.remove(p)
	s.dropTail(p)
	if p.held { // MendShared
		s.addHeld(p, -p.heldBytes)
		p.held, s.heldChanged = false, true
	}
	if first == 0 && p.cut >= p.written && p.cut > p.removed && !p.flushing { // a flush ends with a write
		s.forget(p, p.cut)
	}
	i := p.segmentOf(p.written)
	p.segments = p.segments[:i+1]
	p.last, p.base, p.offset, p.entries, p.indexed, p.outdated = p.written, 0, 0, 0, 0, false
	if first > 0 {
		p.last = p.shared[first-1].Last
	} else if i >= 0 {
		seg := &p.segments[i]
		p.base, p.offset, p.entries, p.indexed, p.outdated = seg.base, seg.size, seg.entries, seg.indexed, seg.outdated
	}
	for len(records) > 0 {
		rec, n := format.ViewRecord(records)
		if rec.Sequence > p.removed {
			s.Append(p.topic, p.part, &rec)
		}
		records = records[n:]
	}
}

// sharedTailOf returns the shared tail that has seq, or nil.
func (p *partition) sharedTailOf(seq op.Sequence) *format.SharedTail {
	if seq <= p.written {
		return nil
	}
	for i := range p.shared {
		if t := &p.shared[i]; seq <= t.Last {
			return t
		}
	}
	return nil
}

// sharedInMemory returns the records of t if they are in memory, or nil.
func (s *Set) sharedInMemory(t *format.SharedTail) []byte {
	seq := op.Sequence(t.Sequence)
	if c := s.find(format.SharedTopic, t.Segment).tailChunkOf(seq); c != nil {
		rec := c.record(seq)
		return rec.Value
	}
	return nil
}

// inMemory reports whether the record seq of p is in memory because it was not
// written yet.
func (s *Set) inMemory(p *partition, seq op.Sequence) bool {
	if t := p.sharedTailOf(seq); t != nil {
		return s.sharedInMemory(t) != nil
	}
	return p.tailChunkOf(seq) != nil
}

// readShared returns the record seq of p if it is in a shared tail in memory.
func (s *Set) readShared(p *partition, seq op.Sequence) (format.Record, bool) {
	t, at := p.sharedTailOf(seq), 0
	if t == nil {
		return format.Record{}, false
	}
	if p.hintSequence <= seq && p.sharedTailOf(p.hintSequence) == t {
		at = p.hintAt
	}
	for b := s.sharedInMemory(t); at < len(b); {
		rec, n := format.ViewRecord(b[at:])
		if rec.Sequence == seq {
			p.hintSequence, p.hintAt = seq, at
			return rec, true
		}
		at += n
	}
	return format.Record{}, false
}

// leaveSparse has p take its shared tails back if one is in a segment of which
// little is in use. A checkpoint calls it for every partition.
func (s *Set) leaveSparse(p *partition) {
	h := &s.shared
	if !h.collecting {
		return
	}
	for i := range p.shared {
		if s.isSparse(p.shared[i].Segment) {
			h.leaving.push(p)
			return
		}
	}
}

// isSparse reports whether little of a shared segment is in use, and nothing
// will be added to it.
func (s *Set) isSparse(segment op.PartitionID) bool {
	h := &s.shared
	return (segment != h.newest || !h.begun) && h.used[segment] < s.options.SegmentMaxBytes/2
}

// SetRoom says how many bytes of the disk the tails of sparse segments may
// take. They are there twice until the next checkpoint.
func (s *Set) SetRoom(bytes int64) { s.shared.roomKnown, s.shared.room = true, bytes }

// hasRoomToLeave reports whether the disk has room for the shared tails of p,
// beside those that other partitions may be taking back.
func (s *Set) hasRoomToLeave(p *partition) bool {
	others := int64(s.writes.writers+s.writes.queue.len()) * writeFactor * s.options.CarryBytes
	return !s.shared.roomKnown || others+p.sharedBytes() <= s.shared.room
}

// continueLeaving has further partitions take their shared tails back, as long
// as there is memory and disk space for them.
func (s *Set) continueLeaving() {
	h := &s.shared
	for !h.leaving.empty() && s.writes.writers+s.writes.queue.len() < writersMax && s.dirtyBytes <= s.options.TailBytesMax/2 && !s.sharedFull() {
		if !s.hasRoomToLeave(h.leaving.peek()) || !s.work.begin(work.Writes, "tail of a sparse segment") {
			return
		}
		if p := h.leaving.pop(); len(p.shared) > 0 && !p.dropped {
			s.writes.enqueue(p)
		}
	}
}

// dropShared drops the shared segments that have no tail, like a topic.
func (s *Set) dropShared() {
	if len(s.topics) == 0 || s.topics[format.SharedTopic] == nil {
		return
	}
	shared := s.topics[format.SharedTopic].partitions
	for n, p := range shared {
		if p == nil || n < len(s.shared.used) && s.shared.used[n] > 0 {
			continue
		}
		if s.shared.unremoved == nil {
			s.shared.unremoved = map[op.PartitionID]bool{}
		}
		shared[n], s.shared.unremoved[p.part] = nil, true
		s.shared.count--
		if len(p.damage) > 0 {
			s.reportMended(p)
		}
		s.dropTopic(&topic{id: format.SharedTopic, partitions: []*partition{p}, hasFiles: true})
		if fault.On("shared_segment_removed_early") {
			s.removals.active++
			s.remove(p.dir(), nil)
		}
	}
}

package segment

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

const (
	// Idle tails move from the checkpoint to a shared segment while all tails
	// together exceed TailBytesMax/idleShare.
	idleShare = 64
	// sharedCost is what a shared tail takes at least beside its records.
	sharedCost = format.RecordHeaderSize + 4
	// A partition may have many shared tails while all together have fewer than
	// TailBytesMax/manyShare. Each takes memory, and room in each checkpoint.
	manyShare = 32
	// sharedMax is how many numbers there are for shared segments.
	sharedMax = 1 << 16
)

// sharedSegments stores short tails when their memory is needed. A segment of
// its own would cost each partition more than all these bytes. Instead, the
// tail becomes the value of one record in a partition of format.SharedTopic,
// and its partition remembers the place. The partition compacts its shared
// tails, by reading them back into memory, when it has enough for a segment of
// its own, or too many of them.
//
// Invariants:
//
//  1. A shared segment is the only one of its partition. Only one process
//     appends to it. A checkpoint that names it waits until all of it is
//     synced.
//  2. The records of a partition are in its segments, then in its shared tails,
//     then in memory. As long as there are shared tails, nothing after them is
//     written to its own segments.
//  3. A shared segment is removed after a checkpoint in which it has no tail.
//  4. A segment is sparse if less than half of it is in use, and less than half
//     of all together. A checkpoint makes its partitions compact their tails.
//     So unused bytes never exceed the used ones plus the newest segment.
//     Compaction waits while the disk is full.
//  5. A number is not used again before the files that had it are removed.
type sharedSegments struct {
	set        *Set
	begun      bool                       // this process has begun a shared segment
	newest     op.PartitionID             // the newest shared segment, also from an earlier process
	used       []sharedUse                // by partition
	walk       staleWalk                  // stale.go
	unremoved  map[op.PartitionID]bool    // dropped, but with files; never ranged over
	count      int                        // of shared segments that are not dropped
	leaving    container.FIFO[*partition] // partitions that must compact, to leave a sparse segment
	hit        container.FIFO[*partition] // with new damage, until NextRepair has seen them
	tails      int                        // of all partitions
	many       bool                       // see AllowManySharedTails
	wasteful   bool                       // invariant 4, as the last checkpoint has found it
	collecting bool                       // the current checkpoint adds to leaving: it was empty when that began
	roomKnown  bool                       // see SetRoom
	room       int64
	compacted  int64 // bytes that were compacted so far
	again      bool  // a compaction ran while Take chose what to write: it has to choose again
	buf        []byte
}

// sharedUse is how much of a shared segment is in use.
type sharedUse struct{ bytes, tails int64 }

// sharedTails is the records of a partition that are in shared segments. They
// follow those that are written to its own.
type sharedTails struct {
	tails []format.SharedTail
	size  int64 // of all of them
	isHit bool  // the partition is in sharedSegments.hit
	// No tail is shared until this record is written, or cut: see LayOut.
	layOutTo op.Sequence
	// Where in its shared tail the last record was found: consumers continue
	// from there.
	hintSequence op.Sequence
	hintAt       int
}

// bytes returns how many bytes the tails have.
func (t *sharedTails) bytes() int64 { return t.size }

// last returns their last sequence. There must be a tail.
func (t *sharedTails) last() op.Sequence { return t.tails[len(t.tails)-1].Last }

// sharedTailOf returns the shared tail that has seq, or nil.
func (p *partition) sharedTailOf(seq op.Sequence) *format.SharedTail {
	tails := p.shared.tails
	if seq <= p.written || len(tails) == 0 || seq > p.shared.last() {
		return nil
	}
	return &tails[sort.Search(len(tails), func(i int) bool { return tails[i].Last >= seq })]
}

// AllowManySharedTails says that checkpoints have format version 5 or later.
func (s *Set) AllowManySharedTails() { s.shared.many = true }

// hasMany reports whether partitions may have format.SharedTailsMax tails now.
func (h *sharedSegments) hasMany() bool {
	return h.many && int64(h.tails) < h.set.options.TailBytesMax/manyShare
}

// segment returns the partition of a shared segment, or nil.
func (h *sharedSegments) segment(number op.PartitionID) *partition {
	return h.set.topics.find(format.SharedTopic, number)
}

// canShare reports whether the tail of p may go to a shared segment.
func (h *sharedSegments) canShare(p *partition) bool {
	if p.topic == format.SharedTopic || p.tail.dirty == nil || h.isLong(p) {
		return false
	}
	// Its own files have to be known, whole and durable up to the tail.
	if p.isFrozen() || p.check.pending || p.files.unsynced || p.checkpoint.flushing {
		return false
	}
	if n := len(p.shared.tails); n >= format.SharedTailsMax || n >= format.SharedTailsFew && !h.hasMany() || !h.hasNumber() {
		return false
	}

	// A tail that is not so short goes to the partition's segment, if there is
	// one that it can continue.
	noSegment := p.hasShared() || p.written == p.trim.removed
	return noSegment || p.tail.dirtyBytes <= h.set.options.CarryBytes
}

// hasNumber reports whether a new shared segment would get a number.
func (h *sharedSegments) hasNumber() bool { return h.count+len(h.unremoved) < sharedMax }

// isLong reports whether p has enough records outside its own segments to
// justify a write to them.
func (h *sharedSegments) isLong(p *partition) bool {
	carry := h.set.options.CarryBytes
	long := writeFactor * carry
	// After that write, tails as short as this one would be shared again. So it
	// is put off, and the records may be cut first.
	if p.tail.dirtyBytes <= carry && h.hasMany() && len(p.shared.tails) < format.SharedTailsMax {
		long *= sharedFactor
	}
	// Shared tails exist twice from that write until the next checkpoint, and
	// no publish has reserved the space for the second copy.
	isWorthWrite := p.tail.dirtyBytes+p.shared.bytes() >= long && (!p.hasShared() || h.hasRoomToLeave(p))
	return isWorthWrite || p.endsBeforeGap() || p.endsBeforeHoles() || p.written < p.shared.layOutTo
}

// isFull reports whether shared segments have enough to write.
func (h *sharedSegments) isFull() bool {
	p := h.segment(h.newest)
	return p != nil && !p.isDamaged() && p.tail.dirtyBytes >= roundBytesMax
}

// share moves the tail of p to a shared segment.
func (h *sharedSegments) share(p *partition) {
	s := h.set
	s.checkpoint.saveBeforeChange(p)

	// One record has all of it: the key names p, and the value is the tail.
	h.buf = binary.BigEndian.AppendUint32(h.buf[:0], p.key())
	if generation := p.parent.generation; generation != 0 {
		h.buf = binary.BigEndian.AppendUint64(h.buf, uint64(generation))
	}
	keySize := len(h.buf)
	for c := p.tail.dirty; c != nil; c = c.link.Next() {
		h.buf = append(h.buf, c.buf[max(c.head, c.written):]...)
	}
	rec := format.Record{Flags: format.RecordFlagKey, Key: h.buf[:keySize], Value: h.buf[keySize:]}
	h.chooseSegment(rec.Size())
	rec.Sequence = s.Last(format.SharedTopic, h.newest) + 1
	s.Append(format.SharedTopic, h.newest, &rec)

	// The value ends the record, and so the segment.
	end := uint32(h.segment(h.newest).active.size)
	length := uint32(len(rec.Value))
	p.shared.tails = append(p.shared.tails, format.SharedTail{
		Segment: h.newest, Sequence: uint32(rec.Sequence), Offset: end - length, Length: length, Last: p.last,
	})
	h.use(p, &p.shared.tails[len(p.shared.tails)-1], 1)

	s.writes.remove(p)
	s.tails.drop(p)
	p.segments = p.segments[:p.segmentOf(p.written)+1]
}

// shareIdle moves the tail of p to a shared segment if two checkpoints have
// inlined it unchanged, so that later ones need not. A checkpoint calls it for
// every partition.
func (h *sharedSegments) shareIdle(p *partition) {
	s := h.set
	idle := p.checkpoint.idle && p.write.list != 0
	tailsAreLarge := s.tails.dirtyBytes > s.options.TailBytesMax/idleShare
	if idle && tailsAreLarge && h.canShare(p) && !h.isFull() {
		h.share(p)
	}
	p.checkpoint.idle = true // until the next Append
}

// chooseSegment makes newest the shared segment for a record of n bytes.
func (h *sharedSegments) chooseSegment(n int) {
	p := h.segment(h.newest)
	usable := h.begun && p != nil && !p.isDamaged() && !h.walk.stale[h.newest]
	if usable && p.active.size+int64(n) <= h.set.options.SegmentMaxBytes {
		return
	}

	h.begun = true
	if next := len(h.set.topics.sharedSegments()); next < sharedMax {
		h.newest = op.PartitionID(next)
		return
	}

	// The numbers have wrapped around. canShare has seen that one is free.
	h.newest++
	for h.segment(h.newest) != nil || h.unremoved[h.newest] {
		h.newest++
	}
}

// use counts a shared tail that p gets, if n is 1, or gives up, if n is -1.
func (h *sharedSegments) use(p *partition, t *format.SharedTail, n int64) {
	if more := int(t.Segment) + 1 - len(h.used); more > 0 {
		h.used = append(h.used, make([]sharedUse, more)...)
	}
	h.used[t.Segment].bytes += n * (int64(t.Length) + sharedCost)
	h.used[t.Segment].tails += n
	if !h.inUse(t.Segment) {
		h.set.trims.newest = h.set.checkpoint.generation + 1 // that one drops it
	}
	h.tails += int(n)
	p.shared.size += n * int64(t.Length)
}

// inUse reports whether a partition has a tail in a shared segment.
func (h *sharedSegments) inUse(segment op.PartitionID) bool {
	return int(segment) < len(h.used) && h.used[segment].tails > 0
}

// forget records that nothing uses the shared tails of p any more, from the one
// with this index on.
func (h *sharedSegments) forget(p *partition, from int) {
	p.shared.hintSequence = 0
	for _, t := range p.shared.tails[from:] {
		h.use(p, &t, -1)
	}

	p.shared.tails = p.shared.tails[:from]
	if from == 0 {
		p.shared.tails = nil // frees their memory
	}
}

// forgetTo gives up the shared tails of p that end with cut or before. It
// returns their last sequence, or 0. A later tail must exist.
func (h *sharedSegments) forgetTo(p *partition, cut op.Sequence) (last op.Sequence) {
	n := 0
	for ; p.shared.tails[n].Last <= cut; n++ {
		h.use(p, &p.shared.tails[n], -1)
		last = p.shared.tails[n].Last
	}
	if n > 0 {
		p.shared.tails = slices.Delete(p.shared.tails, 0, n)
		p.shared.hintSequence = 0
	}
	return last
}

// restore gives p the shared tails that a checkpoint has of it. It reports
// whether they are valid.
func (h *sharedSegments) restore(p *partition, tails []format.SharedTail) bool {
	for i := range tails {
		t := &tails[i]
		owner := h.segment(t.Segment)
		if p.topic == format.SharedTopic || owner == nil || owner.last < op.Sequence(t.Sequence) {
			return false
		}
		h.use(p, t, 1)
		h.newest = max(h.newest, t.Segment)
		p.last = t.Last
	}
	p.shared.tails = slices.Clone(tails)
	return true
}

// firstToCompact returns the index of the first shared tail that p compacts
// now. A long partition compacts all of them, to write them to its own segment.
// Otherwise the aim is fewer tails: the newer half is merged into one, along
// with each earlier tail that is no longer than all that follow it. So a record
// moves again only after at least as many bytes were added behind it.
func (h *sharedSegments) firstToCompact(p *partition) int {
	if h.isLong(p) {
		return 0
	}

	tails := p.shared.tails
	// A merge may take all tails, and they exist twice until the next
	// checkpoint. Taking the last one is enough to let p be shared again.
	if !h.hasRoomToLeave(p) {
		return len(tails) - 1
	}
	first := len(tails) / 2
	after := p.tail.dirtyBytes
	for i := len(tails) - 1; i >= 0; i-- {
		t := &tails[i]
		joins := i == first-1 && int64(t.Length) <= after
		// A tail in a sparse segment has to leave it (invariant 4).
		if i < first && (joins || h.isSparse(t.Segment)) {
			first = i
		}
		after += int64(t.Length)
	}
	return first
}

// compact moves p's shared tails, from the index first on, back into memory,
// as if they had never left. records is their content.
func (h *sharedSegments) compact(p *partition, first int, records []byte) {
	for records = h.rewind(p, first, records); len(records) > 0; {
		rec, n := format.ViewRecord(records)
		if rec.Sequence > p.trim.removed {
			h.set.Append(p.topic, p.part, &rec)
		}
		records = records[n:]
	}
}

// compactKept compacts all shared tails of a damaged partition. It skips the
// records in gaps, which may be missing from records.
func (h *sharedSegments) compactKept(p *partition, records []byte) {
	last := p.last
	for records = h.rewind(p, 0, records); len(records) > 0; {
		rec, n := format.ViewRecord(records)
		if !p.isRemoved(rec.Sequence) {
			h.set.gaps.leaveOut(p)
			h.set.Append(p.topic, p.part, &rec)
		}
		records = records[n:]
	}
	if p.gaps().End() == last {
		h.set.gaps.leaveOut(p)
		if p.written == last {
			p.closedAt = last
		}
	}
}

// rewind cuts p back to before its shared tail with the index first. It returns
// records, followed by those that were in memory.
func (h *sharedSegments) rewind(p *partition, first int, records []byte) []byte {
	s := h.set
	s.checkpoint.saveBeforeChange(p)
	h.compacted += int64(len(records))

	// The tail in memory follows these records, and is appended again too.
	for c := p.tail.chunks.Front(); c != nil; c = c.link.Next() {
		records = append(records, c.buf[c.head:]...)
	}
	h.forget(p, first)
	s.writes.remove(p)
	s.tails.drop(p)
	if p.isFrozen() { // its shared tails are repaired or cut
		s.tails.unfreeze(p)
	}

	// A cut that has waited for this takes effect now. But not during a flush,
	// which ends with a write.
	cutWaits := p.trim.cut >= p.written && p.trim.cut > p.trim.removed
	if first == 0 && cutWaits && !p.checkpoint.flushing {
		s.trims.forget(p, p.trim.cut)
	}

	// Go back to where p ended before the first of the records.
	i := p.segmentOf(p.written)
	p.segments = p.segments[:i+1]
	p.last = p.written
	p.active = segment{}
	if first > 0 {
		p.last = p.shared.last()
	} else if i >= 0 {
		p.active = p.segments[i]
	}
	return records
}

// inMemory returns the records of t if they are in memory, or nil.
func (h *sharedSegments) inMemory(t *format.SharedTail) []byte {
	seq := op.Sequence(t.Sequence)
	if c := h.segment(t.Segment).tail.chunkOf(seq); c != nil {
		rec := c.record(seq)
		return rec.Value
	}
	return nil
}

// read returns the record seq of p if it is in a shared tail in memory.
func (h *sharedSegments) read(p *partition, seq op.Sequence) (format.Record, bool) {
	t := p.sharedTailOf(seq)
	if t == nil {
		return format.Record{}, false
	}

	// A shared tail has no index. Without the hint, each read would walk it
	// from the beginning.
	at := 0
	if p.shared.hintSequence <= seq && p.sharedTailOf(p.shared.hintSequence) == t {
		at = p.shared.hintAt
	}
	for b := h.inMemory(t); at < len(b); {
		rec, n := format.ViewRecord(b[at:])
		if rec.Sequence == seq {
			p.shared.hintSequence = seq
			p.shared.hintAt = at
			return rec, true
		}
		at += n
	}
	return format.Record{}, false
}

// leaveSparse queues p for compaction if one of its tails is in a sparse
// segment. A checkpoint calls it for every partition.
func (h *sharedSegments) leaveSparse(p *partition) {
	if !h.collecting {
		return
	}
	for i := range p.shared.tails {
		if h.isSparse(p.shared.tails[i].Segment) {
			h.leaving.Push(p)
			return
		}
	}
}

// isSparse reports whether little of a shared segment is in use, and nothing
// will be added to it. A stale one is treated alike.
func (h *sharedSegments) isSparse(segment op.PartitionID) bool {
	return h.walk.stale[segment] || h.wasteful && !h.isGrowing(segment) && h.used[segment].bytes < h.set.options.SegmentMaxBytes/2
}

func (h *sharedSegments) isGrowing(segment op.PartitionID) bool {
	return h.begun && segment == h.newest
}

// beginCollecting decides whether the checkpoint that begins looks for tails in
// sparse segments. Retention empties the oldest segments bit by bit, and to
// move what is about to end would only write it once more.
func (h *sharedSegments) beginCollecting() {
	var excess int64
	for _, p := range h.set.topics.sharedSegments() {
		if p != nil && !h.isGrowing(p.part) {
			excess += h.set.options.SegmentMaxBytes/2 - h.used[p.part].bytes
		}
	}
	h.wasteful = excess > 0
	h.collecting = h.wasteful && h.leaving.Empty()
}

// hasRoomToLeave reports whether the disk has room for the shared tails of p,
// in addition to those that other partitions may be compacting.
func (h *sharedSegments) hasRoomToLeave(p *partition) bool {
	others := int64(h.set.writes.load()) * max(p.shared.bytes(), writeFactor*h.set.options.CarryBytes)
	bytes := others + p.shared.bytes()
	// Each segment that they fill ends within a block, and so does its index.
	// Two segments in a row hold more than SegmentMaxBytes.
	bytes += bytes / (h.set.options.SegmentMaxBytes / 2) * 2 * disk.Alignment
	return !h.roomKnown || bytes <= h.room
}

// continueLeaving starts the compaction of further queued partitions, as long
// as there is memory and disk space for them.
func (h *sharedSegments) continueLeaving() {
	s := h.set
	for !h.leaving.Empty() {
		// Leaving is never urgent, so it waits for other writes.
		busy := s.writes.load() >= writersMax || h.isFull()
		noMemory := s.tails.dirtyBytes > s.options.TailBytesMax/2
		if busy || noMemory || !h.hasRoomToLeave(*h.leaving.First()) {
			return
		}
		if !s.work.begin(work.Writes, "tail of a sparse segment") {
			return
		}

		p := h.leaving.Pop()
		if p.hasShared() && !p.dropped {
			s.writes.enqueue(p)
		}
	}
}

// dropUnused drops the shared segments that have no tail, like a topic.
func (h *sharedSegments) dropUnused() {
	s := h.set
	segments := s.topics.sharedSegments()
	for n, p := range segments {
		if p == nil || h.inUse(p.part) {
			continue
		}

		// Its number stays taken until the files are removed (invariant 5).
		if h.unremoved == nil {
			h.unremoved = map[op.PartitionID]bool{}
		}
		h.unremoved[p.part] = true
		segments[n] = nil
		h.count--
		delete(h.walk.stale, p.part)

		if p.isDamaged() {
			p.reportRepaired(s)
		}
		s.removals.dropTopic(&topic{id: format.SharedTopic, partitions: []*partition{p}, hasFiles: true})
	}
}

package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// Bounds of one step of a checkpoint.
const (
	// namesMax is how many directories are synced at a time.
	namesMax = 64
	// carriedPiece is how many bytes one tail has of a partition that is
	// carried. It has several tails if more waits, while the partition is
	// checked for long after a start.
	carriedPiece = 1 << 20
)

const stepTail = "tail for a checkpoint"

// checkpoint is the part that the set has in a checkpoint: the tails of all
// partitions as they were at BeginCheckpoint, while appends go on.
//
// A partition whose unwritten tail is short is carried: the checkpoint has the
// records themselves, after the position up to which the segments are durable.
// Nothing is written in the partition. Any other one is flushed: the checkpoint
// has its end, and waits until all up to there is written and synced. So the
// cost of a checkpoint follows from the bytes that were appended, and not from
// the number of partitions that have them.
//
// Invariants:
//
//  1. A partition whose savedIn is generation was saved, or got its first record
//     after BeginCheckpoint. All others are as they were then.
//  2. Before a partition changes, saveBeforeChange makes 1 hold for it.
//  3. A topic that is dropped before the flush has ended has only tails whose
//     position is gone. Its files need not be what the checkpoint says.
type checkpoint struct {
	workerBase // syncs the names of new directories
	set        *Set
	active     bool
	generation uint32

	next    uint32       // the place from which on partitions are not visited yet
	visited bool         // all of them were
	saved   savedTails   // that are not returned yet
	frozen  []frozenTail // that are not yet returned whole
	keep    bool         // frozen tails are as they were at the last checkpoint
	kept    []uint32     // frozen partitions, by key, whose tails are not returned
	pending int          // partitions that are flushed

	newNames []*topic // whose directories were made and whose names are not synced
	syncing  bool     // the names are being synced
	names    []string // the directories that have to be
	inFlight int      // the first ones, whose syncs are in flight
}

// checkpointState is the part that a partition has in checkpoints.
type checkpointState struct {
	savedIn  uint32      // the generation that has it
	idle     bool        // nothing was appended since a checkpoint visited it
	flushing bool        // the checkpoint waits until it is written and synced
	flushTo  op.Sequence // up to here
}

// frozenTail is the records of a frozen partition that are not returned yet.
type frozenTail struct {
	p      *partition
	end    Position
	last   op.Sequence         // of them
	shared []format.SharedTail // before them, until they are returned
	left   int64               // bytes
	c      *chunk              // where they go on
	at     int
}

// BeginCheckpoint begins a checkpoint of all that was appended so far.
// CheckpointTails returns it. EventFlushed says that its segments are durable.
// BeginCheckpoint drops the shared segments that nobody needs. They need an
// Unlink, like a topic that was dropped before.
func (s *Set) BeginCheckpoint() {
	k := &s.checkpoint
	assert(!k.active && !s.recovery.isBlocking(), "a checkpoint begins before the last one has ended, or during recovery")
	s.shared.dropUnused()
	s.shared.collecting = s.shared.leaving.Empty()
	k.active = true
	k.generation++
	k.next, k.visited = 0, false
	k.saved, k.frozen = savedTails{last: k.saved.last[:0]}, nil
	k.keep = !s.tails.frozenChanged
	s.tails.frozenChanged = false
	k.kept = k.kept[:0]
}

// KeptTails returns the frozen partitions whose tails the checkpoint does not
// return: they are as they were when a checkpoint returned them last. They may
// be many bytes. It is called when EventFlushed has come.
func (s *Set) KeptTails() []uint32 { return s.checkpoint.kept }

// CheckpointTails appends further tails to b, until it has limit bytes or a
// little more. It may return b as it is although there are more. TailsLeft says
// whether it is to be called again.
func (s *Set) CheckpointTails(b []byte, limit int) []byte {
	k := &s.checkpoint
	b = k.takeSaved(b, limit)
	for k.active && !k.visited && len(b) < limit && s.work.begin(work.Tails, stepTail) {
		p := s.topics.from(k.next)
		if p == nil {
			k.visited = true
			break
		}
		k.next = p.key() + 1
		k.saveBeforeChange(p)
		s.shared.leaveSparse(p)
		s.shared.shareIdle(p)
		if !k.saved.empty() {
			b = k.takeOne(b)
		}
	}
	b = k.takeFrozen(b, limit)
	k.endIfDone()
	return b
}

// TailsLeft reports whether CheckpointTails has more to return now.
func (s *Set) TailsLeft() bool {
	k := &s.checkpoint
	return k.active && !k.visited || len(k.frozen) > 0 || !k.saved.empty()
}

// takeSaved moves saved tails to b.
func (k *checkpoint) takeSaved(b []byte, limit int) []byte {
	for !k.saved.empty() && len(b) < limit && k.set.work.begin(work.Tails, stepTail) {
		b = k.takeOne(b)
	}
	return b
}

// takeOne moves the next saved tail to b.
func (k *checkpoint) takeOne(b []byte) []byte {
	tail := k.saved.take()
	k.set.work.Copy(len(tail))
	return append(b, tail...)
}

// saveBeforeChange is called before p changes.
func (k *checkpoint) saveBeforeChange(p *partition) {
	if k.active && p.checkpoint.savedIn != k.generation {
		k.save(p)
	}
}

// save saves the tail of p, or has p flushed.
func (k *checkpoint) save(p *partition) {
	p.checkpoint.savedIn = k.generation
	if !p.endsBeforeGap() {
		p.gap.passedBy(k.generation)
	}
	if p.isFrozen() && k.keep {
		k.kept = append(k.kept, p.key())
		return
	}
	if p.isFrozen() {
		h := frozenTail{p: p, end: p.withRemovals(p.frozen.at), last: p.last, shared: slices.Clone(p.shared.tails), left: p.frozenBytes(), c: p.tail.chunks.Front()}
		if h.c != nil {
			h.at = h.c.head
		}
		k.frozen = append(k.frozen, h)
		return
	}
	if p.canCarry(k.set.options.CarryBytes) {
		k.set.work.Copy(int(p.tail.dirtyBytes))
		k.saved.add(p.appendCarried)
		return
	}

	p.checkpoint.flushing = true
	p.checkpoint.flushTo = p.last
	k.pending++
	k.set.writes.enqueue(p)
	p.gap.passedBy(k.generation)
	t := format.Tail{Position: p.withRemovals(p.positionAfter(p.last, p.active))}
	k.saved.add(t.Append)
}

// canCarry reports whether all that is written of p is durable, and the rest is
// at most carryBytes. Nothing is written of a partition with shared tails, and
// a shared segment is written whole.
func (p *partition) canCarry(carryBytes int64) bool {
	if p.topic == format.SharedTopic {
		carryBytes = 0
	}
	if p.check.pending || p.hasShared() {
		return true
	}
	if p.write.writer != nil || p.endsBeforeGap() {
		return false
	}
	synced := !p.files.unsynced || fault.On("tail_carried_over_unsynced")
	return synced && p.tail.dirtyBytes <= carryBytes
}

// appendCarried appends to b where the segments of p end, and the records after
// that.
func (p *partition) appendCarried(b []byte) []byte {
	t := format.Tail{Position: p.position(), Shared: p.shared.tails}
	start := len(b)
	b = t.Append(b)
	t.Shared = nil
	for c := p.tail.dirty; c != nil; c = c.link.Next() {
		for rest := c.buf[max(c.head, c.written):]; len(rest) > 0; {
			if len(b)-start >= carriedPiece {
				format.PutTailLength(b[start:])
				start = len(b)
				b = t.Append(b)
			}
			n := min(len(rest), start+carriedPiece-len(b))
			b, rest = append(b, rest[:n]...), rest[n:]
		}
	}
	format.PutTailLength(b[start:])
	return b
}

// takeFrozen moves records of frozen partitions to b.
func (k *checkpoint) takeFrozen(b []byte, limit int) []byte {
	for len(k.frozen) > 0 && len(b) < limit && k.set.work.begin(work.Tails, stepTail) {
		h := &k.frozen[0]
		t := format.Tail{Position: h.end, Shared: h.shared}
		h.shared = nil
		if h.left > 0 {
			if h.at == len(h.c.buf) {
				h.c = h.c.link.Next()
				h.at = h.c.head
			}
			n := min(len(h.c.buf)-h.at, int(h.left), limit-len(b))
			k.set.work.Copy(n)
			t.Records = h.c.buf[h.at : h.at+n]
			h.at, h.left = h.at+n, h.left-int64(n)
		}
		if b = t.Append(b); h.left == 0 {
			k.frozen = k.frozen[1:]
		}
	}
	return b
}

// written records that p is durable as far as the checkpoint needs it.
func (k *checkpoint) written(p *partition) {
	p.checkpoint.flushing = false
	k.pending--
	k.endIfDone()
}

// drop is called when p is dropped. If the checkpoint does not have all of it
// yet, it never will (invariant 3): nobody asks for these records any more.
func (k *checkpoint) drop(p *partition) {
	if !k.active {
		return
	}
	last := p.last
	i := slices.IndexFunc(k.frozen, func(h frozenTail) bool { return h.p == p })
	switch {
	case p.checkpoint.savedIn != k.generation:
		p.checkpoint.savedIn = k.generation
	case p.checkpoint.flushing:
		last = p.checkpoint.flushTo
		p.checkpoint.flushing = false
		k.pending--
		if fault.On("flush_skips_dropped") {
			return
		}
	case i >= 0:
		last = k.frozen[i].last
		k.frozen = slices.Delete(k.frozen, i, i+1)
	default:
		return
	}
	if last > 0 {
		t := format.Tail{Position: p.positionAfter(last, segment{})}
		k.saved.add(t.Append)
	}
}

// endIfDone ends the flush if it waits for no partition. The names of new
// directories come last, each once.
func (k *checkpoint) endIfDone() {
	if !k.active || !k.visited || len(k.frozen) > 0 || k.pending > 0 || k.syncing || k.set.failed {
		return
	}
	k.syncing = true
	for _, t := range k.newNames {
		t.newName = false
		k.names = append(k.names, t.parentDir())
	}
	if len(k.newNames) > 0 {
		k.names = append(k.names, format.TopicsDir, "")
	}
	k.newNames = k.newNames[:0]
	k.set.workers.add(k)
	k.advance(k.set)
}

// addNewName records that the directory of t was made, or one in it.
func (k *checkpoint) addNewName(t *topic) {
	if !t.newName {
		t.newName = true
		k.newNames = append(k.newNames, t)
	}
}

func (k *checkpoint) onCompletion(*Set, *disk.Completion) {}

// advance syncs the names that are left, and then ends the flush.
func (k *checkpoint) advance(s *Set) {
	switch err := k.takeErr(); err {
	case disk.OK:
		k.names = k.names[k.inFlight:]
	case disk.ErrTooManyFiles: // they are synced again
		k.inFlight = 0
		s.workers.retryLater(k)
		return
	default:
		s.workers.remove(k)
		s.fail(format.TopicsDir, err)
		return
	}
	k.inFlight = min(len(k.names), namesMax)
	for _, dir := range k.names[:k.inFlight] {
		s.workers.submit(k, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneBackground, Path: dir})
	}
	if k.inFlight == 0 {
		s.workers.remove(k)
		k.active, k.syncing, k.names = false, false, nil
		s.events.Push(Event{Kind: EventFlushed})
	}
}

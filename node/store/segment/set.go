package segment

import (
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// Status is the answer of Read.
type Status uint8

// The answers.
const (
	// Missing: there is no such partition, or it has no such sequence.
	Missing Status = iota
	// Hit: the record is borrowed until Take.
	Hit
	// Pending: EventReadReady says when to read again.
	Pending
	// Damaged: the record was stored and cannot be read. Damage says why.
	Damaged
)

// Position is where the segments of a partition end.
type Position = format.Position

// Set is the segments of all partitions. The package comment describes it.
type Set struct {
	options Options
	now     clock.Instant
	events  fifo[Event]
	failed  bool // invariant 10
	work    budget
	read    disk.Completion // scratch of continueReads

	topics      []*topic // by id, nil for one without a record
	heldBytes   int64    // of all partitions that are not dropped
	heldChanged bool     // the tail of a held partition, since the last checkpoint

	// Workers (worker.go):
	slots     []slot
	freeSlots []uint32
	requests  []disk.Request
	inFlight  int
	waiting   []worker      // for a file descriptor
	retryAt   clock.Instant // of them and of stalled partitions

	// Memory (chunk.go):
	pool       pool
	clean      chunkList // tail chunks that are written
	cache      chunkList // chunks that were read from disk
	dirtyCap   int64     // capacity of the tail chunks that are not in clean
	dirtyBytes int64

	files      fileTable
	writes     writeQueue
	checkpoint checkpoint
	reads      readQueue
	large      largeReads
	rebuilds   []*rebuild

	recovery *recovery    // nil when there is none in progress
	gone     []op.TopicID // see AwaitsDrop
	removals removals
	trims    trims
	shared   sharedSegments
	scrub    scrubber
}

// New returns an empty set. It panics if Validate refuses the options.
func New(o Options) *Set {
	if err := o.Validate(); err != nil {
		panic(err)
	}
	o = o.withDefaults()
	s := &Set{options: o, retryAt: clock.Never}
	s.work.Meter = new(work.Meter)
	s.pool.max = o.TailBytesMax / 4
	s.files = fileTable{set: s, files: make(map[fileKey]*file)}
	s.writes.set = s
	s.checkpoint.set = s
	s.reads.set = s
	s.scrub.schedule(s)
	return s
}

// find returns a partition that is served and has a record, or nil.
func (s *Set) find(id op.TopicID, part op.PartitionID) *partition {
	if int(id) >= len(s.topics) || s.topics[id] == nil || int(part) >= len(s.topics[id].partitions) {
		return nil
	}
	return s.topics[id].partitions[part]
}

// add adds a partition that gets its first record.
func (s *Set) add(id op.TopicID, part op.PartitionID) *partition {
	if n := int(id) + 1 - len(s.topics); n > 0 {
		s.topics = append(s.topics, make([]*topic, n)...)
	}
	t := s.topics[id]
	if t == nil {
		t = &topic{id: id}
		s.topics[id] = t
	}
	if n := int(part) + 1 - len(t.partitions); n > 0 {
		t.partitions = append(t.partitions, make([]*partition, n)...)
	}
	p := &partition{parent: t, topic: id, part: part, saved: s.checkpoint.generation}
	t.partitions[part] = p
	if id == format.SharedTopic {
		s.shared.count++
	}
	return p
}

// from returns the first partition whose key is at least k, or nil. So a walk
// over all partitions can pause anywhere.
func (s *Set) from(k uint32) *partition {
	first := int(k & (1<<16 - 1))
	for id := int(k >> 16); id < len(s.topics); id, first = id+1, 0 {
		if s.topics[id] == nil {
			continue
		}
		for _, p := range s.topics[id].partitions[min(first, len(s.topics[id].partitions)):] {
			if p != nil {
				return p
			}
		}
	}
	return nil
}

// Last returns the last sequence of a partition, 0 if it has no record.
func (s *Set) Last(topic op.TopicID, part op.PartitionID) op.Sequence {
	if p := s.find(topic, part); p != nil {
		return p.last
	}
	return 0
}

// HeldBytes returns how many bytes of records the damaged partitions keep in
// memory, because they cannot write them.
func (s *Set) HeldBytes() int64 { return s.heldBytes }

// addHeld changes the bytes that a partition holds.
func (s *Set) addHeld(p *partition, n int64) {
	if p.heldBytes += n; !p.dropped {
		s.heldBytes += n
	}
}

// NextPartition returns the first partition with a record that comes after
// another one, with its last sequence. The last sequence is 0 if there is none.
// To begin, after is partition 0 of topic 0, which does not exist.
func (s *Set) NextPartition(topic op.TopicID, part op.PartitionID) (op.TopicID, op.PartitionID, op.Sequence) {
	if p := s.from(key(topic, part) + 1); p != nil {
		return p.topic, p.part, p.last
	}
	return 0, 0, 0
}

// Damage returns what damage was found in a partition so far, at most 16
// places. The slice is borrowed until the next call.
func (s *Set) Damage(topic op.TopicID, part op.PartitionID) []Damage {
	if p := s.find(topic, part); p != nil {
		return p.damage
	}
	return nil
}

// DirtyBytes returns how many appended bytes are not yet known to be written:
// the space that they will take.
func (s *Set) DirtyBytes() int64 { return s.dirtyBytes }

// TakenBack returns how many bytes of shared tails were taken back so far: they
// will take space once more.
func (s *Set) TakenBack() int64 { return s.shared.takenBack }

// Busy reports whether requests are in flight.
func (s *Set) Busy() bool { return s.inFlight > 0 }

// Next stores the next event in ev and reports whether there was one.
func (s *Set) Next(ev *Event) bool {
	if s.events.empty() {
		return false
	}
	*ev = s.events.pop()
	return true
}

func (s *Set) emit(ev Event) { s.events.push(ev) }

// Take appends to out the requests queued since the last call. It ends the
// turn: what Read returned is no longer borrowed.
func (s *Set) Take(out []disk.Request) []disk.Request {
	s.work.again = false
	s.continueTrims()
	s.writes.queueStalled()
	s.writes.relieveMemory()
	s.continueLeaving()
	before := s.shared.takenBack
	s.writes.startWriters()
	s.shared.again = s.shared.takenBack != before
	s.work.Step(work.Inputs, "memory of the store")
	s.reads.startReaders()
	s.evict()
	s.pool.recycle()
	s.grantReads() // now they can reuse what was evicted
	out = append(out, s.requests...)
	clear(s.requests)
	s.requests = s.requests[:0]
	return out
}

// Tick sets the time, at the start of each turn, and does what is due.
func (s *Set) Tick(now clock.Instant) {
	assert(now >= s.now, "time goes back")
	s.now = now
	if s.now >= s.retryAt {
		s.retry()
	}
	if s.recovery != nil {
		s.recovery.tick(s)
	}
	s.scrub.tick(s)
	s.continueReads()
}

// retry continues what waited for space or for a file descriptor.
func (s *Set) retry() {
	s.retryAt = clock.Never
	s.writes.stalledDue = len(s.writes.stalled)
	s.trims.due = s.trims.blocked.len()
	waiting := s.waiting
	s.waiting = nil
	for _, w := range waiting {
		s.wake(w, disk.OK)
	}
}

// NextDeadline returns when Tick has something to do, or Never.
func (s *Set) NextDeadline() clock.Instant {
	at := s.retryAt
	if s.shared.again || s.trims.again || s.large.again || s.work.pending() || !s.events.empty() {
		at = s.now
	}
	if s.recovery == nil { // nothing is verified before
		at = min(at, s.scrub.at)
	} else if s.recovering() && s.recovery.canWait() {
		at = min(at, s.recovery.until)
	}
	if s.reads.pausedUntil > s.now && !s.reads.wanted.empty() {
		at = min(at, s.reads.pausedUntil)
	}
	return at
}

// fail ends the set (invariant 10).
func (s *Set) fail(path string, err disk.Errno) {
	if !s.failed {
		s.failed = true
		s.emit(Event{Kind: EventFailed, Err: err, Path: path})
	}
}

// assert panics with the text of an invariant that does not hold.
func assert(ok bool, what string) {
	if !ok {
		panic("segment: " + what)
	}
}

func itoa(v uint64) string { return strconv.FormatUint(v, 10) }

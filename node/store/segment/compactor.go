package segment

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/inflight"
	"github.com/mortarmq/mortarmq/node/work"
)

// The pace of compaction. A write costs as much as writeCost reads of its size.
const (
	compactBytesPerSecond = 256 << 20
	writeCost             = 8
	// compactBurst is how far it may catch up after turns that came late.
	compactBurst = 20 * clock.Millisecond
	// compactRetry is the pause before segments are tried again that had no
	// room, or could not be read.
	compactRetry = 10 * clock.Second
	// compactSyncBytes is how much is written between two syncs. A long sync
	// would hold up those of the journal.
	compactSyncBytes = 8 << 20
)

// compactStep is what the compactor does next, in order for each segment.
type compactStep uint8

const (
	compactIdle    compactStep = iota // find a segment that may have too many records
	compactHeader                     // ask its header
	compactCreated                    // the new file was opened
	compactCopy                       // read the next record that stays, or write some
	compactSynced                     // the new file is whole
	compactReplace                    // wait for the readers of the old file, and remove its index
	compactRename                     // give the new file its name
	compactRenamed                    // sync that
	compactIndex                      // make its index
	compactEnd
)

// compactor writes sparse segments anew, without the records in their holes.
// It has one segment at a time, and reads its records as a consumer does. So it
// skips most of the holes, and any damage in them.
//
// The old file and the new one are both right for every checkpoint in use
// (sparse.go). So a crash may leave either, and no checkpoint says which. The
// header tells how many records a file lacks.
//
// Invariants:
//
//  1. The new file is synced before it gets its name, and the name before the
//     file gets an index.
//  2. While the file is replaced, nothing of the set reads it or its index.
//  3. The new file takes no space that the next checkpoint needs.
type compactor struct {
	workerBase
	set    *Set
	saved  container.FIFO[savedHoles]
	queue  container.FIFO[*partition]
	failed []*partition  // until retryAt
	room   int64         // see SetRoom
	next   clock.Instant // of the next read or write, by the pace
	owed   int64         // bytes that were read, and are not in next yet
	paced  bool          // it waits for next

	retryAt clock.Instant

	// Of the present segment:
	step    compactStep
	p       *partition
	segment format.SparseSegment
	seq     op.Sequence // is copied next
	old     *file
	handle  disk.Handle // of the new file, while it is open
	buf     []byte      // is written at size
	size    int64
	waiters []worker // readers, while the file is replaced
}

// savedHoles is what becomes durable with a checkpoint.
type savedHoles struct {
	p          *partition
	sparse     sparseList
	checkpoint uint32
}

// restore gives p the sparse segments of its position, during recovery.
func (c *compactor) restore(p *partition, pos *Position) {
	if pos.Sparse == "" {
		return
	}
	var all sparseList
	for x := range pos.Sparse.All() {
		x.Holes = op.Gaps(strings.Clone(string(x.Holes))) // so that each is freed with its segment
		all = append(all, x)
	}
	p.sparse = &sparseState{all: all, saved: all.below(pos.Base), end: all[len(all)-1].Last}
	c.begin(p, p.sparse.saved)
}

// onSave is told that the checkpoint saves p, with its records inlined or else
// flushed.
func (c *compactor) onSave(p *partition, inlined bool) {
	if p.sparse == nil {
		return
	}
	base := p.positionAfter(p.last, p.active).Base
	if inlined {
		base = p.position().Base
		if p.endsBeforeHoles() {
			c.set.writes.enqueue(p) // for the next checkpoint
		}
	}
	c.set.work.Visit(len(p.sparse.all) / 256)
	if sparse := p.sparseSegments().below(base); !slices.Equal(sparse, p.sparse.saved) {
		p.sparse.saved = sparse
		c.saved.Push(savedHoles{p, sparse, c.set.checkpoint.generation})
	}
}

// begin makes the compactor go through the segments of p from the first one.
func (c *compactor) begin(p *partition, durable sparseList) {
	x := p.sparse
	// No checkpoint has the holes of segments that are cut. But until p forgets
	// these, their files may be read.
	cut := x.durable.above(p.trim.removed).below(p.trim.cut + 1)
	x.durable, x.checkedTo = slices.Concat(cut, durable.above(p.trim.cut)), 0
	if !x.queued {
		x.queued = true
		c.queue.Push(p)
	}
}

// deadline returns when proceed has something to do, or Never.
func (c *compactor) deadline() clock.Instant {
	at := clock.Never
	if len(c.failed) > 0 {
		at = c.retryAt
	}
	if c.paced {
		at = min(at, c.next)
	}
	return at
}

// proceed does as much as this turn may.
func (c *compactor) proceed() {
	s := c.set
	for !c.saved.Empty() && c.saved.First().checkpoint <= s.trims.allowed && s.work.begin(work.Writes, "holes of a partition") {
		x := c.saved.Pop()
		c.begin(x.p, x.sparse)
	}
	if len(c.failed) > 0 && s.now >= c.retryAt {
		for _, p := range c.failed {
			p.sparse.failed = false
			c.begin(p, p.sparse.durable)
		}
		c.failed = nil
	}

	c.paced = false
	events := s.events.Len()
	for c.waiting == 0 && !s.failed && s.recovery == nil && (c.step != compactIdle || !c.queue.Empty()) {
		if !s.work.begin(work.Background, "compaction of a segment") {
			s.work.again = true
			break
		}
		if !c.takeStep(s, c.takeErr()) {
			break
		}
	}
	s.work.again = s.work.again || s.events.Len() > events
}

// onCompletion ends the set if it is no longer known what is on the disk.
func (c *compactor) onCompletion(s *Set, done *disk.Completion) {
	if inflight.IsFailedSync(done.Kind, done.Err) || done.Kind == disk.KindRename && done.Err == disk.ErrIO {
		s.fail(c.tempPath(), done.Err)
	}
}

// advance leaves the next step to proceed, which has a budget.
func (c *compactor) advance(*Set) {}

// takeStep takes one step. err is the outcome of the last one. It reports false
// if it waits for something else than its own requests.
func (c *compactor) takeStep(s *Set, err disk.Errno) bool {
	switch {
	case c.step == compactIdle:
		c.findSegment(s)
	case c.step == compactHeader:
		c.checkHeader(s, err)
	case c.step == compactEnd:
		c.end(s)
	case c.step == compactIndex:
		c.makeIndex(s, err)
	case c.step == compactRenamed && err == disk.OK:
		c.renamed(s)
	case c.step == compactRename && (err == disk.OK || err == disk.ErrNotExist): // there may be no index
		c.submit(s, disk.Request{Kind: disk.KindRename, Path: c.tempPath(), Path2: c.p.path(c.segment.First, format.SegmentSuffix)})
		c.step = compactRenamed
	case err != disk.OK || c.isObsolete():
		c.giveUp(s)
	case c.step == compactCreated:
		c.submit(s, disk.Request{Kind: disk.KindTruncate})
		c.step = compactCopy
	case c.step == compactCopy:
		return c.copyNext(s)
	case c.step == compactSynced:
		c.closeNew(s)
		c.step = compactReplace
	default:
		return c.removeIndex(s)
	}
	return true
}

func (c *compactor) submit(s *Set, r disk.Request) {
	r.Lane, r.Handle = disk.LaneBackground, c.handle
	s.workers.submit(c, r)
}

func (c *compactor) tempPath() string { return c.p.dir() + "/" + format.CompactedTemp }

// stored returns what p knows of the file of x. It is nil if that is gone, or
// must stay as it is.
func (p *partition) stored(x format.SparseSegment) *segment {
	i := p.segmentOf(x.First)
	if p.dropped || p.isFrozen() || i < 0 || p.segments[i].base != x.First || x.First <= p.trim.cut || p.gaps().Has(x.First) {
		return nil
	}
	return &p.segments[i]
}

func (c *compactor) isObsolete() bool { return c.p.stored(c.segment) == nil }

// findSegment looks at the next segment of the first partition.
func (c *compactor) findSegment(s *Set) {
	p := *c.queue.First()
	x := p.sparse.durable.from(p.sparse.checkedTo + 1)
	if x.Holes == "" || p.dropped {
		p.sparse.queued = false
		c.queue.Pop()
		return
	}
	p.sparse.checkedTo = x.Last
	s.work.Copy(len(x.Holes))
	if seg := p.stored(x); seg == nil || uint64(seg.lacks) >= x.Lacks() {
		return
	}

	c.p, c.segment, c.seq, c.size = p, x, x.Holes.Skip(x.First), 0
	p.workers++
	s.workers.add(c)
	c.old = s.files.acquire(c, p, x.First, false, false)
	c.step = compactHeader
}

// checkHeader creates the new file, unless an earlier process or another node
// has compacted the segment. err is the outcome of the old file's open.
func (c *compactor) checkHeader(s *Set, err disk.Errno) {
	h, _ := format.DecodeSegmentHeader(c.old.header[:])
	unusable := c.old.whyUnusable(err) != ""
	s.files.release(c.old)
	c.old = nil
	switch {
	case unusable || c.isObsolete():
		c.giveUp(s)
	case uint64(h.Lacks) >= c.segment.Lacks():
		c.p.stored(c.segment).lacks = h.Lacks
		c.step = compactEnd
	default:
		c.handle = s.files.newHandle()
		c.submit(s, disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: c.tempPath()})
		c.step = compactCreated
	}
}

// copyNext reads a record, or writes those that were read.
func (c *compactor) copyNext(s *Set) bool {
	if c.paced = s.now < c.next; c.paced {
		return false
	}
	if len(c.buf) >= s.options.ReadChunkBytes || c.seq > c.segment.Last {
		c.write(s)
		return true
	}

	p, reads := c.p, len(c.p.reads.unfinished)
	rec, status := s.ReadFor(ForChange, p.topic, p.part, c.seq)
	switch status {
	case Pending:
		if len(p.reads.unfinished) > reads {
			c.owed += int64(s.options.ReadChunkBytes) // a pause now might let the record be evicted
		}
		return false
	case Missing, Damaged:
		c.giveUp(s)
		return true
	case Hit:
	}

	if c.size == 0 && len(c.buf) == 0 {
		h := rec.SegmentHeader(s.options.ClusterID, p.topic, p.part)
		h.Generation, h.Base, h.Lacks = p.parent.generation, c.segment.First, uint32(c.segment.Lacks())
		c.buf = make([]byte, format.SegmentHeaderSize)
		h.PutSegment(c.buf)
	}
	s.work.Copy(rec.Size())
	c.buf = rec.Append(c.buf)
	c.seq = c.segment.Holes.Skip(c.seq + 1)
	c.spend(s, 0)
	return true
}

// spend moves next on by the time that so many bytes and those owed may take.
func (c *compactor) spend(s *Set, bytes int64) {
	c.next = max(c.next, s.now.Add(-compactBurst)).Add(clock.Duration((bytes + c.owed) * int64(clock.Second) / compactBytesPerSecond))
	c.owed = 0
}

// write writes the records that were read, and syncs the file after the last.
func (c *compactor) write(s *Set) {
	end := c.size + int64(len(c.buf))
	if end+2*disk.Alignment > c.room { // invariant 3; the index takes a block too
		s.options.Coverage.Reach("store.compaction_lacks_room")
		c.giveUp(s)
		return
	}
	c.submit(s, disk.Request{Kind: disk.KindWrite, Offset: c.size, Buf: c.buf})
	if c.seq > c.segment.Last {
		c.step = compactSynced
	}
	if c.step == compactSynced || end/compactSyncBytes > c.size/compactSyncBytes {
		c.submit(s, disk.Request{Kind: disk.KindSync})
	}
	c.spend(s, writeCost*int64(len(c.buf)))
	c.size, c.buf = end, c.buf[:0]
}

// closeNew closes the new file. Its handle is freed at the end.
func (c *compactor) closeNew(s *Set) { c.submit(s, disk.Request{Kind: disk.KindClose}) }

// has reports whether the compactor works on a segment.
func (c *compactor) has(p *partition, base op.Sequence) bool {
	return c.p == p && c.segment.First == base
}

// replaces reports whether no read of a segment may begin (invariant 2).
func (c *compactor) replaces(p *partition, base op.Sequence) bool {
	return c.step >= compactReplace && c.has(p, base)
}

// addWaiter makes w wait until the file is replaced.
func (c *compactor) addWaiter(w worker) {
	c.waiters = append(c.waiters, w)
	w.base().waiting++
}

// removeIndex begins to replace the file. It reports false while that is read.
func (c *compactor) removeIndex(s *Set) bool {
	p, base := c.p, c.segment.First
	scrubbed := s.scrub.active && s.scrub.scan.p == p && s.scrub.scan.segment.base == base
	if scrubbed || s.files.inUse(p, base) || s.rebuilds.find(p, base) != nil {
		return false
	}
	s.files.closeSegment(p, base)
	p.stored(c.segment).entries = 0
	c.submit(s, disk.Request{Kind: disk.KindRemove, Path: p.path(base, format.IndexSuffix)})
	c.step = compactRename
	return true
}

// renamed forgets what was known of the old file, and syncs the new name.
func (c *compactor) renamed(s *Set) {
	p, x := c.p, c.segment
	if i := p.segmentOf(x.First); i >= 0 && p.segments[i].base == x.First {
		p.segments[i].size, p.segments[i].lacks = c.size, uint32(x.Lacks())
	}
	s.cache.dropSegment(p, x.First)
	if !p.dropped {
		p.forgetDamageOf(s, x)
	}
	s.options.Coverage.Reach("store.compacted")
	c.submit(s, disk.Request{Kind: disk.KindSyncDir, Path: p.dir()})
	c.step = compactIndex
}

// makeIndex starts to make the index. err is the outcome of the name's sync.
func (c *compactor) makeIndex(s *Set, err disk.Errno) {
	if err == disk.ErrTooManyFiles {
		s.workers.retryLater(c)
		c.step = compactRenamed
		return
	}
	c.step = compactEnd
	if seg := c.p.stored(c.segment); seg != nil {
		s.rebuilds.start(c, c.p, *seg).quiet = true
	}
}

// giveUp leaves the old file in its place. The segment is tried again later,
// unless it is gone.
func (c *compactor) giveUp(s *Set) {
	if c.step > compactHeader {
		c.closeNew(s) // it does no harm if the file is not open
		c.submit(s, disk.Request{Kind: disk.KindRemove, Path: c.tempPath()})
	}
	if p := c.p; !c.isObsolete() && !p.sparse.failed {
		p.sparse.failed = true
		c.failed = append(c.failed, p)
	}
	c.retryAt = s.now.Add(compactRetry)
	c.step = compactEnd
}

// end ends the work on a segment.
func (c *compactor) end(s *Set) {
	if c.handle != 0 {
		s.files.freeHandle(c.handle)
	}
	p, waiters := c.p, c.waiters
	c.step, c.p, c.segment = compactIdle, nil, format.SparseSegment{}
	c.handle, c.buf, c.waiters = 0, nil, nil
	s.workers.remove(c)
	for _, w := range waiters {
		s.workers.wake(w, disk.OK)
	}
	s.removals.workerLeft(p)
}

package machine

import "github.com/mortarmq/mortarmq/node/op"

// PieceKind is which of a checkpoint's two files a piece belongs to.
type PieceKind uint8

// The kinds of piece.
const (
	PieceLog    PieceKind = iota // positions, dedup windows, redriven dead letters
	PieceCursor                  // cursors and ledgers
	pieceKinds
)

// checkpoint encodes the state as it was at BeginCheckpoint while Apply goes
// on. It copies on write. Its units are a partition's position, a dedup window,
// a cursor and a ledger entry, so no turn encodes more units than it changes.
//
// Each checkpoint has a generation. Invariants for a kind that is active:
//
//  1. A unit whose saved is generation was encoded, or was made since Begin.
//     All others are as they were at Begin.
//  2. Before a unit changes or is freed, save... makes 1 hold for it: it
//     encodes the unit into early. The order of records does not matter, since
//     they name what they are about.
//  3. The walk over the state encodes the units that are left, each once.
type checkpoint struct {
	generation uint32
	ledger     *ledger
	active     [pieceKinds]bool
	early      [pieceKinds][]byte // records that were encoded before their turn
	earlyAt    [pieceKinds]int    // up to here they were handed out
	counts     [pieceKinds][2]uint64
	frozen     [pieceKinds][]frozenSchedule
	delays     *delayTable
	ids        []idBlock // that are not encoded yet

	header [64]byte // log header record, as of Begin
	begun  bool     // the header was handed out

	// Where the walks are: partitions, then items of the slabs that existed at
	// Begin.
	topicAt             int // topic id - 1
	partitionAt         op.PartitionID
	windowAt, windowEnd uint32
	groupAt             int
	cursorAt            op.PartitionID
	entryAt, entryEnd   uint32
	left                int // what this call may still visit

	deleted []deletedGroup // since Begin, as far as they are not encoded
}

// deletedGroup is a group whose cursors from a partition on are to be encoded.
type deletedGroup struct {
	*group
	from op.PartitionID
}

// BeginCheckpoint begins to encode the state as of now; NextCheckpointPiece
// returns it. Apply may go on in between. EncodeMetadata belongs to the same
// moment if it is called before the next Apply. A checkpoint that is under way
// is abandoned.
func (m *Machine) BeginCheckpoint() {
	m.AbortCheckpoint()
	c := &m.checkpoint
	c.generation++
	c.ledger = &m.ledger
	c.delays = &m.delays
	c.ids = m.ids.freeze()
	c.active = [pieceKinds]bool{true, true}
	c.windowAt, c.windowEnd = 1, m.dedup.windows.top()
	c.entryAt, c.entryEnd = 1, m.ledger.top()
	m.dedup.removed.older = len(m.dedup.removed.queue)
	m.ledger.removed.older = len(m.ledger.removed.queue)
	m.appendHeader(c.header[:0])
}

// AbortCheckpoint abandons the checkpoint under way, if there is one.
func (m *Machine) AbortCheckpoint() {
	m.checkpoint = checkpoint{generation: m.checkpoint.generation}
	m.dedup.removed.older, m.ledger.removed.older = 0, 0
}

// Checkpointing reports whether a checkpoint is under way.
func (m *Machine) Checkpointing() bool {
	return m.checkpoint.active[PieceLog] || m.checkpoint.active[PieceCursor]
}

// NextCheckpointPiece appends the next piece of a kind to b, until b has limit
// bytes or a little more, or enough was visited for one turn. So a piece may be
// empty. Each piece goes to LoadLogPiece or LoadCursorPiece
// whole, in any order. done is set with the last one of its kind.
func (m *Machine) NextCheckpointPiece(kind PieceKind, b []byte, limit int) (out []byte, done bool) {
	c := &m.checkpoint
	if !c.active[kind] {
		panic("machine: a piece of no checkpoint")
	}
	c.left = m.turnMax()
	b = c.takeEarly(kind, b, limit)
	if kind == PieceLog {
		b, done = c.walkLog(m, b, limit)
		b = c.walkIDs(b, limit)
		done = done && len(c.ids) == 0
	} else {
		b, done = c.walkCursors(m, b, limit)
	}
	b = c.walkFrozen(kind, b, limit)
	m.work.Visit(m.turnMax() - max(c.left, 0))
	m.work.Copy(len(b))
	if !done || c.earlyAt[kind] < len(c.early[kind]) || len(c.frozen[kind]) > 0 {
		return b, false
	}
	tag := tagLogEnd
	if kind == PieceCursor {
		tag = tagCursorEnd
	}
	b, at := beginRecord(b, tag)
	b = putU64(putU64(b, c.counts[kind][0]), c.counts[kind][1])
	c.active[kind] = false
	c.early[kind] = nil
	return endRecord(b, at), true
}

// takeEarly moves records that were encoded before their turn to b.
func (c *checkpoint) takeEarly(kind PieceKind, b []byte, limit int) []byte {
	for c.earlyAt[kind] < len(c.early[kind]) && len(b) < limit {
		rest := c.early[kind][c.earlyAt[kind]:]
		n := recordSize(rest)
		b = append(b, rest[:n]...)
		c.earlyAt[kind] += n
	}
	if c.earlyAt[kind] == len(c.early[kind]) {
		c.early[kind], c.earlyAt[kind] = c.early[kind][:0], 0
	}
	return b
}

// walkLog encodes partitions and dedup windows. It reports whether that was
// all.
func (c *checkpoint) walkLog(m *Machine, b []byte, limit int) ([]byte, bool) {
	if !c.begun {
		b = append(b, c.header[:recordSize(c.header[:])]...)
		c.begun = true
	}
	for ; c.topicAt < 2*len(m.topics.pairs); c.topicAt, c.partitionAt = c.topicAt+1, 0 {
		id := op.TopicID(c.topicAt + 1)
		t, twin := m.topics.find(id)
		if t == nil {
			continue
		}
		partitions := &t.partitions[twin]
		for c.partitionAt = partitions.next(c.partitionAt); c.partitionAt != noPartition; c.partitionAt = partitions.next(c.partitionAt + 1) {
			if !c.visit(b, limit) {
				return b, false
			}
			p := partitions.find(c.partitionAt)
			if p.saved == c.generation {
				continue
			}
			p.saved = c.generation
			if p.last > 0 {
				b = m.topics.appendPartition(b, partitionKey{id, c.partitionAt}, p)
				c.freezeDueTimes(partitionKey{id, c.partitionAt})
				c.counts[PieceLog][0]++
			}
		}
	}
	if m.dedup.removed.older > 0 {
		m.sweepWindows(&c.left)
		return b, false
	}
	for ; ; c.windowAt++ {
		if c.windowAt = m.dedup.windows.next(c.windowAt, c.windowEnd); c.windowAt == c.windowEnd {
			return b, true
		}
		if !c.visit(b, limit) {
			return b, false
		}
		w := m.dedup.windows.at(c.windowAt)
		if w.saved != c.generation {
			w.saved = c.generation
			b = m.dedup.appendWindow(b, w)
			c.counts[PieceLog][1]++
		}
	}
}

// walkCursors encodes cursors and ledger entries. It reports whether that was
// all.
func (c *checkpoint) walkCursors(m *Machine, b []byte, limit int) ([]byte, bool) {
	done := false
	for ; c.groupAt < len(m.groups.byID); c.groupAt, c.cursorAt = c.groupAt+1, 0 {
		g := m.groups.byID[c.groupAt]
		if !c.visit(b, limit) {
			return b, false
		}
		if g == nil || g.made == c.generation {
			continue
		}
		if b, done = c.walkGroup(b, g, &c.cursorAt, limit); !done {
			return b, false
		}
	}
	for len(c.deleted) > 0 {
		if b, done = c.walkGroup(b, c.deleted[0].group, &c.deleted[0].from, limit); !done {
			return b, false
		}
		c.deleted = c.deleted[1:]
	}
	if m.ledger.removed.older > 0 {
		m.sweepEntries(&c.left)
		return b, false
	}
	for ; ; c.entryAt++ {
		if c.entryAt = m.ledger.next(c.entryAt, c.entryEnd); c.entryAt == c.entryEnd {
			return b, true
		}
		if !c.visit(b, limit) {
			return b, false
		}
		e := m.ledger.at(c.entryAt)
		if e.saved != c.generation {
			e.saved = c.generation
			b = c.ledger.appendEntry(b, e)
			c.counts[PieceCursor][1]++
		}
	}
}

// visit reports whether one more part of the state may be visited now.
func (c *checkpoint) visit(b []byte, limit int) bool {
	c.left--
	return len(b) < limit && c.left >= 0
}

// walkGroup encodes the cursors of a group from a partition on. It reports
// whether that was all.
func (c *checkpoint) walkGroup(b []byte, g *group, at *op.PartitionID, limit int) ([]byte, bool) {
	for ; ; *at++ {
		if g.starts == nil { // where there is no page, there is nothing to encode
			*at = g.cursors.next(*at)
		}
		if uint16(*at) >= g.partitions {
			return b, true
		}
		if !c.visit(b, limit) {
			return b, false
		}
		cur := g.cursors.find(*at)
		if cur == nil {
			begin := g.newCursor(*at)
			cur = &begin
		}
		b = c.encodeCursor(b, g, *at, cur)
	}
}

// encodeCursor encodes a cursor unless that was done.
func (c *checkpoint) encodeCursor(b []byte, g *group, p op.PartitionID, cur *cursor) []byte {
	if cur.saved == c.generation {
		return b
	}
	cur.saved = c.generation
	if cur.untouched() {
		return b
	}
	if cur.deferred != nil {
		c.freeze(PieceCursor, tagDeferred, uint16(g.id), p, &cur.deferred.schedule)
	}
	if l := g.shared.lane(p); l != nil {
		c.freeze(PieceCursor, tagKeys, uint16(g.id), p, &l.keys)
	}
	c.counts[PieceCursor][0]++
	return appendCursor(b, g.id, p, cur)
}

// markOf returns what saved is in the cursor of p, which gets a page now: the
// walk has encoded what newCursor returns for it, or will.
func (c *checkpoint) markOf(g *group, p op.PartitionID) uint32 {
	if g.made == c.generation || c.groupAt > int(g.id) || c.groupAt == int(g.id) && c.cursorAt > p {
		return c.generation
	}
	return c.generation - 1
}

// keepGroup must be called before a group is deleted. The walk goes on to its
// cursors, which do not change any more.
func (c *checkpoint) keepGroup(g *group) {
	if !c.active[PieceCursor] || g.made == c.generation || c.groupAt > int(g.id) {
		return
	}
	from := op.PartitionID(0)
	if c.groupAt == int(g.id) {
		from = c.cursorAt
	}
	c.deleted = append(c.deleted, deletedGroup{g, from})
}

// savePartition must be called before p changes or is freed.
func (c *checkpoint) savePartition(t *topicTable, key partitionKey, p *partition) {
	if !c.active[PieceLog] || p.saved == c.generation {
		return
	}
	p.saved = c.generation
	if p.last > 0 {
		c.early[PieceLog] = t.appendPartition(c.early[PieceLog], key, p)
		c.freezeDueTimes(key)
		c.counts[PieceLog][0]++
	}
}

// saveWindow must be called before the dedup window w changes or is freed.
func (c *checkpoint) saveWindow(t *dedupTable, w uint32) {
	win := t.windows.at(w)
	if !c.active[PieceLog] || win.saved == c.generation {
		return
	}
	win.saved = c.generation
	c.early[PieceLog] = t.appendWindow(c.early[PieceLog], win)
	c.counts[PieceLog][1]++
}

// saveCursor must be called before the numbers of a cursor change.
func (c *checkpoint) saveCursor(g *group, p op.PartitionID, cur *cursor) {
	if c.active[PieceCursor] && cur.saved != c.generation {
		c.early[PieceCursor] = c.encodeCursor(c.early[PieceCursor], g, p, cur)
	}
}

// saveEntry must be called before e changes or is freed.
func (c *checkpoint) saveEntry(e *ledgerEntry) {
	if !c.active[PieceCursor] || e.saved == c.generation {
		return
	}
	e.saved = c.generation
	c.early[PieceCursor] = c.ledger.appendEntry(c.early[PieceCursor], e)
	c.counts[PieceCursor][1]++
}

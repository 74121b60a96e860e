package machine

import "github.com/mortarmq/mortarmq/node/op"

// snapshotting encodes the metadata as it was at BeginSnapshot, in pieces,
// while Apply goes on. Together they are what EncodeMetadata would have
// returned then.
//
// Invariants, while it is active:
//
//  1. before has the old encoding of each topic slot that has changed since.
//  2. A group with snapshot == number is already encoded, or was created since.
//     All others are unchanged. Before one changes, saveGroup encodes it into
//     changed.
type snapshotting struct {
	number  uint32
	active  bool
	header  []byte // nil once it is in a piece
	groups  []byte // their number, likewise
	topics  int    // pairs
	topicAt int    // pair
	groupAt int
	before  map[int][]byte
	changed map[op.GroupID][]byte
}

// BeginSnapshot begins to encode the metadata as of now; NextSnapshotPiece
// returns it.
func (m *Machine) BeginSnapshot() {
	m.snapshot = snapshotting{
		number: m.snapshot.number + 1, active: true, header: m.appendMetadataHeader(nil),
		topics: len(m.topics.pairs), groups: putU16(nil, uint16(m.groups.live)), before: map[int][]byte{}, changed: map[op.GroupID][]byte{},
	}
}

// NextSnapshotPiece appends the next piece to b, until b has limit bytes or a
// little more, or the work budget of one turn is used up. done is set with the
// last one.
func (m *Machine) NextSnapshotPiece(b []byte, limit int) (out []byte, done bool) {
	s := &m.snapshot
	if !s.active {
		panic("machine: a piece of no snapshot")
	}
	b = append(b, s.header...)
	s.header = nil
	left := m.turnMax()
	defer func() { m.work.Visit(m.turnMax() - max(left, 0)) }()
	for ; s.topicAt < s.topics; s.topicAt++ {
		if left--; left < 0 || len(b) >= limit {
			return b, false
		}
		if before, ok := s.before[s.topicAt]; ok {
			b = append(b, before...)
		} else {
			b = m.topics.encodeSlot(b, s.topicAt)
		}
	}
	b = append(b, s.groups...)
	s.groups = nil
	for ; s.groupAt < len(m.groups.byID) || len(s.changed) > 0; s.groupAt++ {
		if left--; left < 0 || len(b) >= limit {
			return b, false
		}
		id := op.GroupID(s.groupAt)
		if changed, ok := s.changed[id]; ok {
			b = append(b, changed...)
			delete(s.changed, id)
			continue
		}
		if g := m.groups.find(id); g != nil && g.snapshot != s.number {
			b = g.encode(b)
			g.snapshot = s.number
		}
	}
	*s = snapshotting{number: s.number}
	return b, true
}

// saveGroup must be called before the metadata of g changes, or g is deleted.
func (s *snapshotting) saveGroup(g *group) {
	if s.active && g.snapshot != s.number {
		g.snapshot = s.number
		s.changed[g.id] = g.encode(nil)
	}
}

// saveTopic must be called before the metadata of t changes, or t is deleted.
func (s *snapshotting) saveTopic(pair int, t *topic) {
	if s.active && pair >= s.topicAt && pair < s.topics && s.before[pair] == nil {
		s.before[pair] = t.encode(nil)
	}
}

// saveSlot must be called before a topic reuses the slot of a deleted one.
func (s *snapshotting) saveSlot(t *topicTable, pair int) {
	if s.active && pair >= s.topicAt && pair < s.topics && s.before[pair] == nil {
		s.before[pair] = t.encodeSlot(nil, pair)
	}
}

package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/internal/hidden"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// DropMax bounds the messages that one Drop settles one by one. Those that the
// group has not reached cost nothing, and a run of an index counts as one,
// unless they have names, or are workflows or children.
const DropMax = 1024

// versionIdle is the format version from which on groups note when they became
// idle. In an older log, nodes with an older binary would diverge.
const versionIdle = 3

// front is the start of a partition, as retention has moved it.
type front struct {
	trimmed op.Sequence // the last record that is gone
	sealed  bool        // the next record begins a segment
}

// front returns the front of a partition.
func (t *topicTable) front(key partitionKey) front {
	if pair, dlq := t.find(key.topic); pair != nil {
		if f := pair.fronts[dlq].Find(key.partition); f != nil {
			return *f
		}
	}
	return front{}
}

// setFront sets the front of a partition that exists.
func (t *topicTable) setFront(key partitionKey, f front) {
	pair, dlq := t.find(key.topic)
	if pair.fronts[dlq].Find(key.partition) == nil {
		pair.fronts[dlq].Add(key.partition, pair.partitionCount)
	}
	*pair.fronts[dlq].Find(key.partition) = f
	t.trimmed = t.trimmed || f.trimmed > 0
}

// readers returns the groups of a source or dead-letter topic, in rising order.
func (t *topicTable) readers(id op.TopicID) []op.GroupID {
	if pair, dlq := t.find(id); pair != nil {
		return pair.readers[dlq]
	}
	return nil
}

func (t *topicTable) addReader(g *group) {
	pair, dlq := t.find(g.topic)
	at, _ := slices.BinarySearch(pair.readers[dlq], g.id)
	pair.readers[dlq] = slices.Insert(pair.readers[dlq], at, g.id)
}

func (t *topicTable) removeReader(g *group) {
	pair, dlq := t.find(g.topic)
	if at, _ := slices.BinarySearch(pair.readers[dlq], g.id); at > 0 {
		pair.readers[dlq] = slices.Delete(pair.readers[dlq], at, at+1)
	} else { // a TopicDelete removes all of them, in order
		pair.readers[dlq] = pair.readers[dlq][1:]
	}
}

// holdTrim lowers a Trim to the floor of one group, the one at the given index
// of the topic's readers. The group may have been created or reset since the
// leader planned the op.
func (m *Machine) holdTrim(o *op.Op, place int) {
	g := m.groups.find(m.topics.readers(o.Topic)[place])
	if o.Partition == op.ResultsPartition && !o.HasHoles() {
		m.trimResults(g, o.Sequence)
	}
	if uint16(o.Partition) < g.partitions {
		c := g.cursor(o.Partition)
		if o.Cause == op.CauseGap {
			m.holdGap(o, g, &c)
			return
		}
		if o.HasHoles() {
			m.holdHoles(o, g, &c)
			return
		}
		m.trimHeld = max(m.trimHeld, o.Sequence-min(o.Sequence, m.ledger.floor(&c)))
	}
}

// trim moves the front of a partition, but past no group's floor.
func (m *Machine) trim(o *op.Op, res *Result) {
	m.finishGroups(o)
	h := hidden.Find(o.Partition)
	if h != nil && h.Pin != nil {
		m.holdHidden(o, h)
	}
	m.holdPins(o)
	held := m.trimHeld
	m.trimHeld = 0
	if o.Cause == op.CauseGap {
		m.addGap(o, held != 0, res)
		return
	}
	key, to, cut := partitionKey{o.Topic, o.Partition}, o.Sequence-held, o.Cut
	if o.HasHoles() {
		if !m.addHoles(o, held != 0, res) {
			return
		}
		to, cut = 0, 0 // the front moves only if a hole has reached it
	}
	p, f := m.topics.partition(key), m.topics.front(key)
	if p == nil || p.last == 0 {
		res.refuse(wire.CodeUnknownTopic, "the topic was deleted")
		return
	}
	m.checkpoint.savePartition(&m.topics, key, p)
	f.trimmed = max(f.trimmed, min(to, p.last))
	m.passGaps(key, &f)
	f.sealed = f.sealed || f.trimmed == p.last || o.Cause == op.CauseSeal
	m.topics.setFront(key, f)
	m.freeDelaysTo(key, f.trimmed)
	m.delays.history.onTrim(key)
	if _, dlq := m.topics.find(o.Topic); dlq != 0 && h == nil {
		m.raisePurged(key, p, max(p.purged, f.trimmed))
	}
	switch res.Sequence = f.trimmed; {
	case f.trimmed == p.last:
		res.Cut = p.last
	case cut <= f.trimmed:
		res.Cut = cut
	}
}

// drop settles the lowest messages of a cursor as expired.
func (m *Machine) drop(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g == nil || g.topic != o.Topic || uint16(o.Partition) >= g.partitions {
		res.refuse(wire.CodeUnknownGroup, "no such group")
		return
	}
	c, to := m.changeCursor(g, o.Partition), min(o.Sequence, m.topics.lastSeq(g.topic, o.Partition))
	m.dropped = m.dropped[:0]
	for floor, steps := m.ledger.floor(c), 0; floor < to && steps < DropMax; floor, steps = m.ledger.floor(c), steps+1 {
		last, most := floor+1, lowest(to, g.names(o.Partition).next(floor+1))
		most = lowest(most, m.nextInWorkflow(g, o.Partition, floor+1))
		switch m.work.Visit(1); {
		case floor+1 == c.next:
			last = most
			if m.keepsEnds(g) {
				last = m.unsettledUntil(g, o.Partition, c.next, most)
			}
			res.Count += uint64(last-floor) - m.topics.gapsOf(partitionKey{g.topic, o.Partition}).Count(c.next, last)
			m.moveTo(g, o.Partition, c, last+1)
		case c.deferred.has(floor + 1):
			last = floor + op.Sequence(m.removeDeferred(g, o.Partition, floor+1, most))
			res.Count += uint64(last - floor)
		default:
			m.dropped = append(m.dropped, floor+1)
			m.removeEntry(g, c, c.head)
			res.Count++
		}
		m.endJobs(g, o.Partition, endCancelled, floor+1, last, causeOfDrop(o))
	}
	if o.Cause == op.CauseSelected {
		m.workflows.PurgeHooks(g.id, o.Partition, to, DropMax)
	}
	c.dropped += res.Count
	res.Sequence = min(to, m.ledger.floor(c))
	m.freeSettledDelays(partitionKey{g.topic, o.Partition})
}

// noteIdle notes whether a group has members, in a log of a format version. A
// shared group never has any, and is never idle.
func (m *Machine) noteIdle(g *group, version uint8) {
	if idle := len(g.members()) == 0 && g.shared == nil; version >= versionIdle && idle != (g.idleSince != 0) {
		m.snapshot.saveGroup(g)
		if g.idleSince = 0; idle {
			g.idleSince = max(m.logTime, 1)
		}
	}
}

// FirstSeq returns the first sequence of a partition that retention has not
// taken. It is above LastSeq if the partition is empty.
func (v View) FirstSeq(t op.TopicID, p op.PartitionID) op.Sequence {
	return v.m.topics.front(partitionKey{t, p}).trimmed + 1
}

// HasRemoved reports whether a record was trimmed, or a topic deleted.
func (v View) HasRemoved() bool { return v.m.topics.trimmed || v.m.topics.live < len(v.m.topics.pairs) }

// DueTo returns the highest sequence up to which no kept message of a partition
// is still delayed. It lags as DelayedIn does.
func (v View) DueTo(t op.TopicID, p op.PartitionID) op.Sequence {
	if s := v.m.delays.pending[partitionKey{t, p}]; s != nil {
		if x, ok := s.bySeq.Ceiling(keyValue{Key: uint64(v.FirstSeq(t, p))}); ok {
			return op.Sequence(x.Key - 1)
		}
	}
	return v.LastSeq(t, p)
}

// Readers returns the groups of a source or dead-letter topic in rising order,
// borrowed.
func (v View) Readers(t op.TopicID) []op.GroupID { return v.m.topics.readers(t) }

// Dropped returns the delivered messages that the last Drop settled, borrowed.
func (v View) Dropped() []op.Sequence { return v.m.dropped }

// Expired returns how many of the dropped messages retention has taken.
func (c *CursorView) Expired() uint64 { return c.Dropped - c.DLQ - c.Quarantined - c.Cancelled }

// trimmedBy returns the records that a Trim would remove.
func (m *Machine) trimmedBy(o *op.Op) op.Gaps {
	gaps := op.Gaps("").With(op.Gap{First: 1, Last: o.Sequence})
	if o.Cause == op.CauseGap {
		gaps = op.Gaps("").With(o.Gap())
	} else if o.HasHoles() {
		gaps = o.Holes()
	}
	m.work.Visit(gaps.Len() / holesPerVisit)
	return gaps
}

// holdHidden is holdTrim for a hidden partition with a pin.
func (m *Machine) holdHidden(o *op.Op, h *hidden.Partition) {
	gaps := m.trimmedBy(o)
	for i := range gaps.Len() {
		x := gaps.At(i)
		if live, ok := h.Pin(m.View(), o.Topic, x.First); ok && live.First <= x.Last {
			m.trimHeld = x.Last + 1 - live.First
		}
	}
}

// holdPins is holdTrim for the records that hooks need.
func (m *Machine) holdPins(o *op.Op) {
	if !m.workflows.HasPins() {
		return
	}
	gaps := m.trimmedBy(o)
	for i := range gaps.Len() {
		if seq := m.View().PinnedIn(o.Topic, o.Partition, gaps.At(i)); seq != 0 {
			m.trimHeld = max(m.trimHeld, gaps.At(i).Last+1-seq)
		}
	}
}

package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/machine/hidden"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// DropMax limits the steps of one Drop op. A delivered or delayed message takes
// one step. A range of messages that the cursor has not reached, or a run of
// the index, also takes only one. Jobs that have names, or are workflows or
// children, split these ranges.
const DropMax = 1024

// versionIdle is the first format version in which groups record when they
// became idle. Recording that in an older log would make the state differ from
// that of nodes with an older binary.
const versionIdle = 3

// front records how far retention has trimmed the start of a partition, and
// whether its last segment is closed.
type front struct {
	trimmed op.Sequence // all records up to and including this one are removed
	sealed  bool        // the next record begins a segment
}

// front returns how far retention has trimmed partition key. It is the zero
// value if nothing was trimmed or sealed.
func (t *topicTable) front(key partitionKey) front {
	if pair, dlq := t.find(key.topic); pair != nil {
		if f := pair.fronts[dlq].Find(key.partition); f != nil {
			return *f
		}
	}
	return front{}
}

// setFront stores f as the front of partition key, which must exist.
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
	} else { // avoid a copy, because a TopicDelete removes all readers from the front
		pair.readers[dlq] = pair.readers[dlq][1:]
	}
}

// holdTrim keeps the Trim o from removing records that one group has not
// settled, by raising m.trimHeld. place is the group's index among the topic's
// readers. The check is needed because the group may have been created or reset
// since the leader planned the op.
func (m *Machine) holdTrim(o *op.Op, place int) {
	g := m.groups.find(m.topics.readers(o.Topic)[place])
	if o.Partition == op.ResultsPartition && !o.HasHoles() {
		m.trimResults(g, m.topics.gapsOf(partitionKey{o.Topic, o.Partition}).Skip(o.Sequence+1)-1)
	}
	if uint16(o.Partition) < g.partitions {
		c := g.cursor(o.Partition)
		if o.Variant == op.VariantGap {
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

// trim applies a Trim op. It removes records from the start of a partition, but
// never beyond the ack floor of any group. With VariantGap or VariantHoles it
// removes later records instead.
func (m *Machine) trim(o *op.Op, res *Result) {
	m.finishGroups(o)
	h := hidden.Find(o.Partition)
	if h != nil && h.Pin != nil {
		m.holdHidden(o, h)
	}
	m.holdPins(o)
	held := m.trimHeld
	m.trimHeld = 0
	if o.Variant == op.VariantGap {
		m.addGap(o, held != 0, res)
		return
	}
	key, to, cut := partitionKey{o.Topic, o.Partition}, o.Sequence-held, o.Cut
	if o.HasHoles() {
		if !m.addHoles(o, held != 0, res) {
			return
		}
		to, cut = 0, 0 // the partition's first record moves up only if a hole begins there (see passGaps)
	}
	p := m.topics.partition(key)
	if p == nil || p.last == 0 {
		res.refuse(wire.CodeUnknownTopic, "the topic was deleted")
		return
	}
	trimmed := m.raiseFront(key, p, to, o.Variant == op.VariantSeal)

	// cut is the end of the last segment that the leader wanted to remove. If
	// records up to there are still needed, for example by a group or a hook,
	// trimmed is below cut, and no segment is removed.
	switch res.Sequence = trimmed; {
	case trimmed == p.last:
		res.Cut = p.last
	case cut <= trimmed:
		res.Cut = cut
	}
}

// raiseFront removes the records of p up to the sequence to, and a gap that
// follows them. It returns the last record that is trimmed now.
func (m *Machine) raiseFront(key partitionKey, p *partition, to op.Sequence, seals bool) op.Sequence {
	f := m.topics.front(key)
	m.checkpoint.savePartition(&m.topics, key, p)
	f.trimmed = max(f.trimmed, min(to, p.last))
	m.passGaps(key, &f)
	// Once all records are trimmed, seal the last segment, so that its file can
	// be removed too.
	f.sealed = f.sealed || f.trimmed == p.last || seals
	m.topics.setFront(key, f)
	m.freeDelaysTo(key, f.trimmed)
	m.delays.history.onTrim(key)
	if key.topic.IsTwin() && key.partition < op.ResultsPartition {
		// Trimmed dead letters can no longer be redriven, so they count as
		// purged.
		m.raisePurged(key, p, max(p.purged, f.trimmed))
	}
	m.sweepBridges(key)
	return f.trimmed
}

// drop applies a Drop op, which retention or a purge proposes. It settles a
// group's oldest unsettled messages up to o.Sequence as dropped, in at most
// DropMax steps. res.Sequence tells how far it got.
func (m *Machine) drop(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g == nil || g.topic != o.Topic || uint16(o.Partition) >= g.partitions {
		res.refuse(wire.CodeUnknownGroup, "no such group")
		return
	}
	c, to := m.changeCursor(g, o.Partition), min(o.Sequence, m.topics.lastSeq(g.topic, o.Partition))
	m.dropped = m.dropped[:0]
	for floor, steps := m.ledger.floor(c), 0; floor < to && steps < DropMax; floor, steps = m.ledger.floor(c), steps+1 {
		// End the range at the next job that has a name, or is a workflow, a
		// child or a hook. endJobs needs extra work for such a job, and DropMax
		// must limit that work.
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
	if o.Variant == op.VariantSelected {
		m.workflows.PurgeHooks(g.id, o.Partition, to, DropMax)
	}
	c.dropped += res.Count
	res.Sequence = min(to, m.ledger.floor(c))
	m.freeSettledDelays(partitionKey{g.topic, o.Partition})
}

// noteIdle updates g.idleSince after the group's members have changed. It does
// nothing if the format version is below versionIdle. A shared group never has
// members, but never counts as idle.
func (m *Machine) noteIdle(g *group, version uint8) {
	if idle := len(g.members()) == 0 && g.shared == nil; version >= versionIdle && idle != (g.idleSince != 0) {
		m.snapshot.saveGroup(g)
		if g.idleSince = 0; idle {
			// An idleSince of 0 would mean that the group is not idle.
			g.idleSince = max(m.logTime, 1)
		}
	}
}

// FirstSeq returns the first sequence of a partition that retention has not
// removed. It is above LastSeq if the partition is empty.
func (v View) FirstSeq(t op.TopicID, p op.PartitionID) op.Sequence {
	return v.m.topics.front(partitionKey{t, p}).trimmed + 1
}

// HasRemoved reports whether retention has ever removed a record, or any topic
// was deleted.
func (v RetentionView) HasRemoved() bool {
	return v.m.topics.trimmed || v.m.topics.live < len(v.m.topics.pairs)
}

// DueTo returns the highest sequence up to which no stored message of a
// partition is still delayed. A message that has just come due counts as
// delayed until the next op is applied and Sweep has moved it.
func (v RetentionView) DueTo(t op.TopicID, p op.PartitionID) op.Sequence {
	if s := v.m.delays.pending[partitionKey{t, p}]; s != nil {
		if x, ok := s.bySeq.Ceiling(keyValue{Key: uint64(v.m.View().FirstSeq(t, p))}); ok {
			return op.Sequence(x.Key - 1)
		}
	}
	return v.m.View().LastSeq(t, p)
}

// Readers returns the ids of the groups that read topic t, in ascending order.
// The slice is borrowed until the next Apply.
func (v View) Readers(t op.TopicID) []op.GroupID { return v.m.topics.readers(t) }

// Dropped returns the sequences of the messages that the last Drop op has
// settled and that had been delivered. The slice is borrowed until the next
// Apply.
func (v RetentionView) Dropped() []op.Sequence { return v.m.dropped }

// Expired returns how many of the dropped messages were settled by a Drop op,
// and so were not dead-lettered, quarantined or cancelled.
func (c *CursorView) Expired() uint64 { return c.Dropped - c.DLQ - c.Quarantined - c.Cancelled }

// trimmedBy returns the records that a Trim would remove.
func (m *Machine) trimmedBy(o *op.Op) op.Gaps {
	gaps := op.Gaps("").With(op.Gap{First: 1, Last: o.Sequence})
	if o.Variant == op.VariantGap {
		gaps = op.Gaps("").With(o.Gap())
	} else if o.HasHoles() {
		gaps = o.Holes()
	}
	m.work.Visit(gaps.Len() / holesPerVisit)
	return gaps
}

// holdHidden keeps the Trim o from removing records of the hidden partition h
// that workflows or streams still need, by setting m.trimHeld.
func (m *Machine) holdHidden(o *op.Op, h *hidden.Partition) {
	gaps := m.trimmedBy(o)
	for i := range gaps.Len() {
		x := gaps.At(i)
		if live, ok := h.Pin(m.View().Workflows(), o.Topic, x.First); ok && live.First <= x.Last {
			m.trimHeld = x.Last + 1 - live.First
		}
	}
}

// holdPins keeps the Trim o from removing the records of ended jobs whose hooks
// still need them, by raising m.trimHeld.
func (m *Machine) holdPins(o *op.Op) {
	if !m.workflows.Summary().HasPins {
		return
	}
	gaps := m.trimmedBy(o)
	for i := range gaps.Len() {
		if seq := m.View().Workflows().PinnedIn(o.Topic, o.Partition, gaps.At(i)); seq != 0 {
			m.trimHeld = max(m.trimHeld, gaps.At(i).Last+1-seq)
		}
	}
}

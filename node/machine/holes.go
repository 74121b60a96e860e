package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A Trim with CauseHoles removes the settled records of a segment, between
// those that stay. To the machine each hole is a gap like any other (gaps.go).
// Only the store knows in which segment it lies.

// holesPerVisit is how many holes count as one visit.
const holesPerVisit = 8

// gapsMax returns how many gaps a partition may have. The marks of a
// dead-letter topic grow with its gaps, and have a low limit of their own.
func (m *Machine) gapsMax(t op.TopicID) int {
	switch {
	case m.settings.Version < op.VersionFifth:
		return op.GapsMax
	case t.IsTwin():
		return 2 * op.GapsMax
	}
	return op.ManyGapsMax
}

// TakesGap reports whether a partition stays within its limit if a segment
// becomes a gap.
func (v View) TakesGap(t op.TopicID, p op.PartitionID, x op.Gap) bool {
	gaps := v.Gaps(t, p)
	return gaps.Len() < v.m.gapsMax(t) || gaps.Has(x.First-1) || gaps.Has(x.Last+1)
}

// HolesLeft returns how many more gaps the holes of a partition may make. The
// last ones are left to whole segments, which free more.
func (v View) HolesLeft(t op.TopicID, p op.PartitionID) int {
	return max(0, v.m.gapsMax(t)-op.GapsMax-v.Gaps(t, p).Len())
}

// hasValidHoles reports whether the holes of a Trim lie in its segment, and
// leave a record there.
func hasValidHoles(o *op.Op, holes op.Gaps) bool {
	return holes != "" && holes.Len() <= op.TrimHolesMax && holes.Within(o.Gap()) && holes.At(0) != o.Gap()
}

// holdHoles is holdGap for a Trim with CauseHoles.
func (m *Machine) holdHoles(o *op.Op, g *group, c *cursor) {
	holes := o.Holes()
	if !hasValidHoles(o, holes) {
		m.trimHeld = 1
		return
	}
	m.work.Visit(holes.Len() / holesPerVisit)
	for i := 0; i < holes.Len() && c.next <= holes.End(); i++ {
		if m.unreachedIn(g, o.Partition, c, holes.At(i)) != 0 {
			m.trimHeld = 1
			return
		}
	}
	for i := 0; i < holes.Len() && c.deferred != nil; i++ {
		if x := holes.At(i); c.deferred.atOrAbove(x.First).Sequence <= x.Last {
			m.trimHeld = 1
		}
	}

	// The entries of the segment follow each other in the list.
	l, steps := &m.ledger, 0
	one := l.find(c, m.entryIn(c, o.Gap()))
	for n := one; n != 0 && l.At(n).seq >= o.Gap().First; n, steps = l.At(n).prev, steps+1 {
		one = n
	}
	for n := one; n != 0 && l.At(n).seq <= holes.End(); n, steps = l.At(n).next, steps+1 {
		if holes.Has(l.At(n).seq) {
			m.trimHeld = 1
		}
	}
	m.work.Visit(steps / entriesPerVisit)
}

// addHoles applies a Trim with CauseHoles, but leaves the front to its caller.
// held says that a group has blocked it. It removes all of the records or none,
// and reports which.
func (m *Machine) addHoles(o *op.Op, held bool, res *Result) bool {
	key, holes := partitionKey{o.Topic, o.Partition}, o.Holes()
	p, trimmed := m.topics.partition(key), m.topics.front(key).trimmed
	if p == nil || p.last == 0 {
		res.refuse(wire.CodeUnknownTopic, "the topic was deleted")
		return false
	}
	if m.settings.Version < op.VersionFifth || o.Partition == op.ResultsPartition || !hasValidHoles(o, holes) || o.Cut >= p.last {
		res.refuse(wire.CodeMutationFenced, "these records cannot be holes")
		return false
	}

	m.work.Visit(holes.Len() / holesPerVisit)
	for i := 0; i < holes.Len() && !held; i++ {
		x := holes.At(i)
		x.First = max(x.First, trimmed+1)
		held = m.hasDelayed(key, x)
	}
	if held {
		res.refuse(wire.CodeMutationFenced, "a message is not settled, or not due")
		return false
	}
	before := m.topics.gapsOf(key)
	gaps := before.Union(holes)
	m.work.Copy(len(gaps))
	if gaps.Len()-before.Len() > m.View().HolesLeft(o.Topic, o.Partition) {
		res.refuse(wire.CodeMutationFenced, "the partition has too many gaps")
		return false
	}

	m.checkpoint.savePartition(&m.topics, key, p)
	m.topics.setGaps(key, gaps)
	m.purgeRemoved(key, p, holes)
	return true
}

// purgeRemoved counts the live dead letters in new gaps as purged, as a Trim
// does with those at the front.
func (m *Machine) purgeRemoved(key partitionKey, p *partition, gaps op.Gaps) {
	if !key.topic.IsTwin() {
		return
	}
	var redriven []seqRange
	if r := m.topics.redriven[key]; r != nil {
		redriven = r.ranges
	}
	var purged []seqRange
	for i := range gaps.Len() {
		x := gaps.At(i)
		for from := max(x.First, p.purged+1); from <= x.Last; {
			switch {
			case len(redriven) == 0 || redriven[0].from > x.Last:
				purged, from = append(purged, seqRange{from, x.Last}), x.Last+1
			case redriven[0].to < from:
				redriven = redriven[1:]
			case redriven[0].from > from:
				purged, from = append(purged, seqRange{from, redriven[0].from - 1}), redriven[0].from
			default:
				from = redriven[0].to + 1
			}
		}
	}
	if len(purged) == 0 {
		return
	}

	if r := m.topics.purgedAhead[key]; r != nil {
		purged = slices.Concat(r.ranges, purged)
	}
	m.work.Copy(16 * len(purged))
	m.topics.purgedAhead[key] = joinRanges(purged)
}

package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const textResetCutShort = "a consumer joined or another reset came before this one was complete, so the group may get older messages: " +
	"stop its consumers, and repeat the reset"

// skip moves a cursor past messages that its group will not get, and defers the
// kept ones among them. Skipped messages are neither delivered nor dropped, so
// start moves, as in a reset (M5).
func (m *Machine) skip(o *op.Op, res *Result) {
	g := m.findSkipping(o, res)
	if g == nil {
		return
	}
	c := m.changeCursor(g, o.Partition)
	if o.Sequence > c.next { // like a Deliver, it leaves no sequence out
		return
	}
	gaps := m.topics.gapsOf(partitionKey{g.topic, o.Partition})
	skipTo := func(next op.Sequence) {
		n := uint64(next-c.next) - gaps.Count(c.next, next-1)
		res.Count += n
		c.start += int64(n)
		if n > 0 {
			g.noteSkipped(o.Partition, next-1)
		}
		m.moveTo(g, o.Partition, c, next)
	}
	last := min(o.Cut, m.topics.lastSeq(g.topic, o.Partition))
	for i := range o.Kept() {
		// A Drop may have moved the cursor past the first ones, and retention
		// may have taken any.
		if seq := o.KeptAt(i); c.next <= seq && seq <= last && !gaps.Has(seq) && !g.ends(o.Partition).isAhead(seq) {
			skipTo(seq)
			m.deferNext(g, o.Partition, c)
		}
	}
	skipTo(max(c.next, last+1))
	m.work.Visit(o.Kept())
}

// findSkipping returns the group of a Skip, or refuses. The owner of a
// partition tracks the next sequence itself, so only a Skip under its ownership
// epoch may move the cursor.
func (m *Machine) findSkipping(o *op.Op, res *Result) *group {
	if o.Ownership != 0 {
		return m.checkOwnership(o, res)
	}
	switch g := m.groups.find(o.Group); {
	case g == nil || uint16(o.Partition) >= g.partitions:
		res.refuse(wire.CodeUnknownGroup, "no such group")
	case len(g.members()) > 0 || o.Sequence > g.cursor(o.Partition).next || g.skipsName(o):
		res.refuse(wire.CodeGroupMemberLimit, textResetCutShort)
	default:
		return g
	}
	return nil
}

// skipsName reports whether a Skip would pass a job that has a name. Its reset
// would have taken that.
func (g *group) skipsName(o *op.Op) bool {
	named := g.names(o.Partition).next(g.cursor(o.Partition).next)
	return named != 0 && named <= o.Cut
}

// DeferredBelow returns how many messages below a sequence a group has
// deferred.
func (v View) DeferredBelow(id op.GroupID, p op.PartitionID, seq op.Sequence) int {
	_, c := v.cursor(id, p)
	if c == nil || c.deferred == nil {
		return 0
	}
	queued, visited := c.deferred.runs.countBelow(seq)
	v.m.work.Visit((len(c.deferred.bySeq.Blocks()) + visited) / container.BlockMax)
	return queued + c.deferred.delayed() - c.deferred.bySeq.CountFrom(uint64(seq))
}

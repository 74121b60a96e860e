package session

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// isForOtherGroup reports whether a record was redriven for a group other than
// the partition's (broker.md, "Dead letters").
func (e *env) isForOtherGroup(gp *groupPartition, rec *format.Record) bool {
	only := rec.OnlyGroup()
	if only == nil {
		return false
	}
	g, _ := e.view.Group(gp.group.id)
	return g.Name != string(only)
}

// advanceFirst raises nextFirst by n messages, and past a gap that follows
// them. Apply moves the cursor in the same way.
func (e *env) advanceFirst(gp *groupPartition, n int) {
	gp.nextFirst = e.view.Gaps(gp.group.topic, gp.part).Skip(gp.nextFirst + op.Sequence(n))
}

// skipFirst moves a group past the message at nextFirst. That takes no credit,
// so it is limited by the same budget as Defers.
func (ps *pulls) skipFirst(gp *groupPartition) verdict {
	v, budget := &ps.serving, &ps.deliveries.reassignment
	if budget.left <= v.deferring {
		budget.waiting = append(budget.waiting, gp.index)
		return skipPartition
	}
	// The Deliver of the messages before it must come first in the log.
	if !ps.endRun(gp) {
		return endPull
	}
	ps.proposal = op.Op{Kind: op.KindSkip, Group: gp.group.id, Partition: gp.part, Sequence: gp.nextFirst, Cut: gp.nextFirst, Ownership: gp.epoch}
	v.refused = ps.propose(Ref{})
	if v.refused != wire.CodeOK {
		return endPull
	}
	ps.work.Visit(1)
	budget.left--
	v.deferring++
	ps.advanceFirst(gp, 1)
	return proceed
}

package session

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// isForAnother reports whether a record was redriven for another group than
// that of a partition (broker.md, "Dead letters").
func (e *env) isForAnother(gp *groupPartition, rec *format.Record) bool {
	only := rec.OnlyGroup()
	if only == nil {
		return false
	}
	g, _ := e.view.Group(gp.group.id)
	return g.Name != string(only)
}

// passFirst raises nextFirst by n messages, and past a gap that follows them.
// Apply moves the cursor in the same way.
func (e *env) passFirst(gp *groupPartition, n int) {
	gp.nextFirst = e.view.Gaps(gp.group.topic, gp.part).Skip(gp.nextFirst + op.Sequence(n))
}

// skipFirst moves a group past the message at nextFirst. That takes no credit,
// so the budget of Defers bounds it.
func (ps *pulls) skipFirst(gp *groupPartition) verdict {
	v, budget := &ps.serving, &ps.deliveries.changeover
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
	ps.passFirst(gp, 1)
	return proceed
}

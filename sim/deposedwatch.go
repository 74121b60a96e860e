package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// deposedWatch checks that a leader whose successor already serves tells an
// operator nothing from its own state: no fact, no success, and no denial.
type deposedWatch struct {
	blindCheck
	open map[uint64]deposedQuery // by id
}

// deposedQuery is a query that a node has read after it was deposed.
type deposedQuery struct {
	kind  inspect.QueryKind
	epoch op.Epoch // that the node believed it led
}

func (d *deposedWatch) started(*simNode) { d.open = map[uint64]deposedQuery{} }

func (d *deposedWatch) beforeTurn(n *simNode, _ clock.Reading) {
	if !n.isDeposed() {
		return
	}
	for i := range n.inputs {
		if in := &n.inputs[i]; in.Kind == node.InputQuery && isAboutLog(in.Query.Kind) {
			n.w.Coverage.Reach("sim.deposed_leader_asked")
			d.open[in.Query.ID] = deposedQuery{in.Query.Kind, n.process.Epoch()}
		}
	}
}

// isDeposed reports whether the node serves, and so does one of a later epoch.
func (n *simNode) isDeposed() bool {
	successor := n.w.leader
	return n != successor && n.serving() && successor.serving() && n.process.Epoch() < successor.process.Epoch()
}

// isAboutLog reports whether an answer says something of the replicated state.
// The others may be about the node alone, or only a hint.
func isAboutLog(kind inspect.QueryKind) bool {
	switch kind {
	case inspect.QueryBroker, inspect.QueryStats, inspect.QueryTransfer, inspect.QueryBackupRead, inspect.QueryBackupEnd, inspect.QueryJobEnd:
		return false
	default:
		return true
	}
}

func (d *deposedWatch) answered(n *simNode, a *inspect.Answer) {
	q, ok := d.open[a.ID]
	delete(d.open, a.ID)
	if !ok || n.servedEpoch > q.epoch { // it has been elected again
		return
	}
	fromState := a.Code == wire.CodeOK || a.Code == wire.CodeUnknownTopic || a.Code == wire.CodeUnknownGroup
	if !n.w.Waived(PropertyDeposed, "a deposed leader refuses operators", n.w.model.IfLoss()) && fromState {
		n.w.Note(PropertyDeposed, "%s was deposed from epoch %d when it read a query of kind %d, and answers %v", n.net.Name(), q.epoch, q.kind, a.Code)
	}
}

package shared

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// A worker asks for its next job together with the ack of its last. Until that
// is applied, the job still counts as running. So a key with short jobs would
// always look busier than it is, and get a third of the workers where a half is
// fair. With fair, a receive therefore waits for the acks and nacks before it.

// settles counts the acks and nacks of a group.
type settles struct{ proposed, applied uint64 }

func isSettle(o *op.Op) bool { return o.Kind == op.KindAck || o.Kind == op.KindNack }

// OnReceiptProposed is called for an op that names a delivery.
func (gs *Groups) OnReceiptProposed(o *op.Op) {
	if g := gs.find(o.Group); g != nil && isSettle(o) {
		g.settles.proposed++
	}
}

func (s *settles) onOutcome(o *op.Op, res *machine.Result) {
	// One may have been proposed before the leader kept the group.
	if isSettle(o) && isFinal(res) {
		s.applied = min(s.applied+1, s.proposed)
	}
}

// awaitsSettles reports whether a receive that has arrived must stay so for
// now.
func (d *dispatch) awaitsSettles(r *receive) bool {
	return r.settlesBefore > d.group.settles.applied && d.gs.view.GroupSetting(d.group.id, op.SettingFair, op.SettingFair.Info().Default) != 0
}

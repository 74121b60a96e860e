package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

func (n *simNode) injectHandover(*plan.Event) {
	if n.process == nil {
		return
	}
	w, before := n.w, n.handover
	n.handover = handoverWatch{
		query: n.query(inspect.Query{Kind: inspect.QueryTransfer}), at: w.now, won: w.promises.won,
		mayJoin: before.query != 0 && w.now.Sub(before.at) < handoverMax || n.late.stop.begun,
	}
}

// handoverMax is longer than a handover takes on the slowest clock.
const handoverMax = 18 * clock.Second

// handoverWatch checks the last handover that a node was asked for.
type handoverWatch struct {
	blindCheck
	query   uint64
	at      clock.Instant
	won     int  // elections, until then
	mayJoin bool // it may join a handover that is about to end
}

// answered checks the answer to it. A handover has a lease for its
// election. It fails earlier only if the wrong node wins.
func (h *handoverWatch) answered(n *simNode, a *inspect.Answer) {
	w := n.w
	if a.ID != h.query || a.Code != wire.CodeElectionTimeout {
		return
	}
	if w.excused(PropertyHandover, "a handover is not given up early",
		when(h.mayJoin, "it may have joined another one"), when(h.won != w.promises.won, "a node has won"),
	) {
		return
	}
	if took := w.now.Sub(h.at); took < clock.Second {
		w.note(PropertyHandover, "%s gives up a handover after %d ms, before any node has won", n.net.Name(), took.Millis())
	}
}

package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

func injectHandover(n *simNode, _ *plan.Event) {
	if n.process == nil {
		return
	}
	w, before := n.w, n.handover
	n.handover = handoverWatch{
		query: n.query(inspect.Query{Kind: inspect.QueryTransfer}), at: w.Now, won: w.promises.won,
		mayJoin: before.query != 0 && w.Now.Sub(before.at) < handoverMax || n.late.stop.begun,
	}
}

// handoverMax is longer than a handover takes on the slowest clock.
const handoverMax = 18 * clock.Second

// handoverWatch checks the last handover that a node was asked for.
type handoverWatch struct {
	blindCheck
	query   uint64
	at      clock.Instant
	won     int  // elections that had been won before the request
	mayJoin bool // it may join a handover that is about to end
}

// answered checks the answer to the handover. Its election may take one leader
// lease. The handover may fail sooner only if the wrong node wins.
func (h *handoverWatch) answered(n *simNode, a *inspect.Answer) {
	w := n.w
	if a.ID != h.query || a.Code != wire.CodeElectionTimeout {
		return
	}
	if w.Waived(PropertyHandover, "a handover is not given up early",
		waiver.When(h.mayJoin, "it may have joined another one"), waiver.When(h.won != w.promises.won, "a node has won"),
	) {
		return
	}
	if took := w.Now.Sub(h.at); took < clock.Second {
		w.Note(PropertyHandover, "%s gives up a handover after %d ms, before any node has won", n.net.Name(), took.Millis())
	}
}

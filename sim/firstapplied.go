package sim

import "github.com/mortarmq/mortarmq/node/op"

// firstApplied lets a check follow the log itself, over all restarts and
// failovers. It tells for each op whether no node has applied it before.
type firstApplied struct {
	seen   opPlace                    // the last op that any node has applied
	places [twinSlot + 1]appliedPlace // by slot
}

// opPlace is the place of an op in the log.
type opPlace struct {
	epoch op.Epoch
	entry op.Number
	index int
}

// appliedPlace is the last op that one process has applied.
type appliedPlace struct {
	opPlace
	reloads int
}

func (f *firstApplied) restarted(n *simNode) { f.places[n.slot] = appliedPlace{} }

// isNew must be called for every op that a node applies.
func (f *firstApplied) isNew(n *simNode, h *op.Header) bool {
	at := &f.places[n.slot]
	at.index++
	if at.entry != h.Number || at.reloads != n.process.Reloads() {
		*at = appliedPlace{opPlace{epoch: h.Epoch, entry: h.Number}, n.process.Reloads()}
	}

	// A single node whose disk has lost entries goes on with lower numbers.
	alone := !n.w.clustered() && n.serving()
	laterInEntry := at.entry == f.seen.entry && at.index > f.seen.index
	if at.epoch > f.seen.epoch || at.entry > f.seen.entry || laterInEntry || alone {
		f.seen = at.opPlace
		return true
	}
	return false
}

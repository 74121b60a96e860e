package sim

import "github.com/mortarmq/mortarmq/node/op"

// firstApplied lets a check see each op of the log once, across restarts and
// failovers. It tells whether a node is the first to apply an op.
type firstApplied struct {
	seen      opPosition                    // the last op that any node has applied
	positions [twinSlot + 1]appliedPosition // by slot
}

// opPosition is the position of an op in the log.
type opPosition struct {
	epoch op.Epoch
	entry op.Number
	index int
}

// appliedPosition is the last op that one process has applied.
type appliedPosition struct {
	opPosition
	reloads int
}

func (f *firstApplied) restarted(n *simNode) { f.positions[n.slot] = appliedPosition{} }

// advance moves a node to the op that it applies, and returns its position.
func (f *firstApplied) advance(n *simNode, h *op.Header) opPosition {
	at := &f.positions[n.slot]
	at.index++
	if at.entry != h.Number || at.reloads != n.process.Reloads() {
		*at = appliedPosition{opPosition{epoch: h.Epoch, entry: h.Number}, n.process.Reloads()}
	}
	return at.opPosition
}

// isNew must be called for every op that a node applies.
func (f *firstApplied) isNew(n *simNode, h *op.Header) bool {
	at := f.advance(n, h)

	// A single node whose disk has lost entries continues with lower op
	// numbers.
	alone := !n.w.clustered() && n.serving()
	laterInEntry := at.entry == f.seen.entry && at.index > f.seen.index
	if at.epoch > f.seen.epoch || at.entry > f.seen.entry || laterInEntry || alone {
		f.seen = at
		return true
	}
	return false
}

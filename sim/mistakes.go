package sim

import (
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simclock"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// This file has the mistakes of an operator who runs a cluster.

// injectSwapDirs starts the node and the next one with each other's disks for a
// while. Both must refuse them. It does nothing unless both disks are intact
// and record their node's id.
func injectSwapDirs(n *simNode, e *plan.Event) {
	w := n.w
	other := w.nodes[int(n.id)%len(w.nodes)]
	both := []*simNode{n, other}
	for _, m := range both {
		if m.process == nil || !m.process.Ready() || w.model.spoiled(m) {
			return
		}
	}
	swap := func() {
		for _, m := range both {
			m.crash(crash{kind: simdisk.Kill, why: e.Kind.Name})
			m.journal.reset()
			m.swapped = !m.swapped
		}
		n.disk, other.disk = other.disk, n.disk
	}
	swap()
	other.trouble(e.Lasts())
	w.After(e.Lasts(), swap)
}

// twinSlot is the slot of the twin machine, after those of the nodes.
const twinSlot = replica.NodesMax

// twin is a fourth machine that runs with the id of one of the nodes. Nobody
// has its address, so it reaches only the nodes that it dials. It is checked
// like a node, and no fault hits it.
type twin struct {
	node *simNode
}

// injectOldCopy copies the node's disk. When the event's duration is over, the
// node is killed and restarts from that copy.
func injectOldCopy(n *simNode, e *plan.Event) {
	w, original, old := n.w, n.disk, n.disk.Clone()
	old.Crash(simdisk.Kill)
	w.After(e.Lasts(), func() {
		if n.disk != original || w.Quiesced {
			return
		}
		w.model.onBeyond(e, 2)
		w.model.syncLied = true // to the node it is the same
		n.crash(crash{kind: simdisk.Kill, why: "an old copy is put back"})
		n.journal.reset()
		n.disk = old
	})
}

// injectTwin starts a twin of the node. A run has one at most.
func injectTwin(n *simNode, e *plan.Event) {
	w := n.w
	if len(w.fastest.rates) > twinSlot || w.model.spoiled(n) {
		return
	}
	t := newSimNode(w, n.id, "twin")
	t.slot, t.upgraded = twinSlot, n.upgraded
	w.fastest.rates = append(w.fastest.rates, 0)
	t.setClockRate(simclock.RateNormal)
	if e.On("copy") {
		t.disk = n.disk.Clone()
		t.disk.Crash(simdisk.Kill)
	} else {
		w.promises.onWiped(t)
	}
	// For a majority the two disks count as one.
	t.journal.durable, t.journal.entries = n.journal.durable, n.journal.entries
	t.start()
	a := &twin{node: t}
	w.actors.Add(a.due, a.turn)
	w.After(e.Lasts(), a.quiesce)
}

func (t *twin) due() clock.Instant {
	n := t.node
	if n.process != nil && n.turnAt == clock.Never && n.net.Pending() {
		return n.w.Now
	}
	return n.due()
}

func (t *twin) turn() {
	t.node.advance()
	for i := range t.node.out.Logs {
		if strings.Contains(t.node.out.Logs[i].Text, "two running nodes") {
			t.node.w.Coverage.Reach("sim.twin_refused")
		}
	}
}

func (t *twin) quiesce() {
	t.node.stopping = true
	t.node.crash(crash{kind: simdisk.Kill, why: "the operator has noticed"})
}

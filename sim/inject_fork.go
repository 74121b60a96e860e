package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has the faults that could fork the history of a cluster. The models
// can follow only one history, so a substitute machine temporarily takes the
// place of the node. The substitute has the node's address, but its own disk,
// only one check, and none of the usual clients.

// substitute kills n for span, and returns a machine with an empty disk that
// can run in n's place for that time. c is the machine's only check. The caller
// starts the machine.
func (n *simNode) substitute(span clock.Duration, c check) *twin {
	w := n.w
	n.crash(crash{kind: simdisk.Kill, down: span + clock.Millisecond, why: "another directory takes its place"})
	s := newSimNode(w, n.id, n.net.Name()[len("node"):])
	s.slot, s.isSubstitute, s.checks = twinSlot, true, []check{c}
	s.rand = n.rand.ForkN("substitute", uint64(n.incarnation))
	s.upgraded, s.join = n.upgraded, n.join
	w.model.substitutes = append(w.model.substitutes, s)
	t := &twin{node: s}
	w.actors.Add(t.due, t.turn)
	w.After(span, t.quiesce)
	return t
}

// copyDisk returns a fault-free copy of the node's disk, in the state in which
// killing the process would leave it.
func (n *simNode) copyDisk() *simdisk.Disk {
	d := n.disk.Clone()
	d.Crash(simdisk.Kill)
	d.ClearFaults()
	d.SetCapacity(4 * largeDisk)
	return d
}

// wrongDirWatch checks the node that began a cluster alone, when it restarts
// with an empty data directory, or with an old one from before other nodes
// joined. It must neither create a cluster nor begin an epoch.
type wrongDirWatch struct {
	blindCheck
	machine  *twin
	began    clock.Instant
	isEmpty  bool
	promised op.Epoch // the promised epoch in the old directory
}

func injectWrongDir(w *world, e *plan.Event) {
	n := w.founders[0]
	if n.process == nil || w.members.current().Count(membership.Standby) == 0 {
		return
	}
	w.Coverage.Reach("sim.wrong_dir")
	c := &wrongDirWatch{began: w.Now, isEmpty: e.Word("with") == "empty"}
	c.machine = n.substitute(e.Lasts(), c)
	s := c.machine.node
	if !c.isEmpty {
		s.disk = w.standbys.beforeJoin.Clone()
		s.disk.Advance(w.Now)
		c.promised = s.durableSuperblock().Promised
	}
	s.start()
}

func (c *wrongDirWatch) afterTurn(n *simNode) {
	for i := range n.out.Disk {
		sb, ok := writtenSuperblock(&n.out.Disk[i])
		switch {
		case !ok || sb.Learner:
		case c.isEmpty:
			n.w.Fail(PropertySecondBroker, "%s has lost its directory, and creates a cluster though its key join names other nodes", n.net.Name())
		case sb.Promised > c.promised:
			unwarned := waiver.When(!slices.ContainsFunc(n.w.joiners, c.couldWarn), "no standby could reach it in time")
			if !n.w.Waived(PropertySecondBroker, "a directory from before a join does not lead", unwarned) {
				n.w.Fail(PropertySecondBroker, "%s begins epoch %d with a directory from before a join, beside a standby that is ahead", n.net.Name(), sb.Promised)
			}
			c.machine.quiesce() // stop it before its forked log reaches the other nodes
			return
		}
	}
}

// couldWarn reports whether n is a standby that has been healthy and connected
// for long enough to tell the founder that the founder's directory is outdated.
func (c *wrongDirWatch) couldWarn(n *simNode) bool {
	w, founder := n.w, n.w.founders[0]
	troubled := max(n.health.Last(stage.Down|stage.Cut|stage.SlowLink), founder.health.Last(stage.Cut|stage.SlowLink), founder.outOfReachUntil)
	isMember := w.members.current().Node(n.id).Role == membership.Standby
	return isMember && max(troubled, w.members.standbys[n.slot].addedAt) < c.began.Add(-clock.Second)
}

// shrunkFor is how long a standby that was forcibly shrunk to a single node
// keeps running after the failed founders have returned.
const shrunkFor = 8 * clock.Second

// shrinkWatch takes a standby through a forced shrink to a single node, and
// then restarts it to accept joins. A promotion does both in one step. The node
// must continue from a prefix of the committed log that is at least as long as
// its reported lag implied, and must forget the other nodes.
type shrinkWatch struct {
	blindCheck
	owes   op.Number // the last entry that the node must keep
	start  op.Header // the entry of the last EpochStart that it has applied
	shrunk bool      // it has served as a single node
	alone  bool      // it has since recorded a membership with only itself

	promotes bool
	promoted bool // the promote command has ended

	runs     []wire.Receipt // receipts of the workflows that were running, which survivor sends to the node
	survivor *survivor      // simulates the surviving workers; nil until the field alone is true
}

func injectLostSite(w *world, e *plan.Event) {
	n := w.joiners[e.Int("standby")]
	if n.process == nil || !n.process.Votes() || w.model.spoiled(n) {
		return
	}
	for _, founder := range w.founders {
		founder.crash(crash{kind: simdisk.PowerLoss, down: e.Lasts(), why: "power_loss"})
	}
	c := &shrinkWatch{owes: max(w.members.standbys[n.slot].shown, n.process.Applied()), promotes: e.Int("promote") == 1, runs: w.actors.RunningWorkflows()}
	s := n.substitute(e.Lasts()+shrunkFor, c).node
	s.disk, s.reconfigure = n.copyDisk(), c.configure
	s.start()
	w.After(e.Lasts()+shrunkFor-1, func() { c.checkApart(s) })
}

// checkApart checks that the shrunk node serves on its own, and has no link to
// its former cluster. It runs just before the node is switched off.
func (c *shrinkWatch) checkApart(n *simNode) {
	w := n.w
	if !c.alone || !n.serving() {
		w.Fail(PropertyShrink, "%s was shrunk by force, but does not serve with a membership of its own", n.net.Name())
	}
	for _, other := range w.machines {
		if n.hasLinkTo(other) && other.hasLinkTo(n) && other.process.Ready() {
			w.Fail(PropertyShrink, "%s was shrunk by force, and has a link to %s of its former cluster", n.net.Name(), other.net.Name())
		}
	}
}

func (n *simNode) hasLinkTo(other *simNode) bool {
	return n.process != nil && slices.ContainsFunc(n.process.Linked(), func(m membership.Node) bool { return m.ID == other.id })
}

func (c *shrinkWatch) configure(config *node.Config) {
	switch {
	case c.promoted: // it starts with the configuration that it had as a standby
	case c.promotes:
		config.Peers, config.Join, config.Store.Membership = nil, nil, store.MembershipPromote
	case c.shrunk:
		config.Peers, config.Store.Membership = nil, store.MembershipAcceptJoins
	default:
		config.Peers, config.Join, config.Store.Membership = nil, nil, store.MembershipShrink
	}
}

func (c *shrinkWatch) opApplied(n *simNode, h *op.Header, o *op.Op, _ *machine.Result) {
	if o.Kind == op.KindEpochStart {
		c.start = *h
	}
	if o.Kind == op.KindMembership && c.shrunk && n.serving() {
		n.w.Coverage.Reach("sim.standby_shrunk")
		m, err := membership.Decode(o.Membership)
		c.alone = err == nil && len(m.Nodes) == 1 && m.Nodes[0].ID == n.id
	}
}

func (c *shrinkWatch) frameSent(n *simNode, _ net.ConnID, f wire.Frame) { c.survivor.onFrame(n, f) }

func (c *shrinkWatch) afterTurn(n *simNode) {
	if c.survivor != nil {
		c.survivor.poll(n)
	} else if c.alone {
		c.survivor = newSurvivor(n, c.runs)
	}
	if c.promotes && !c.promoted && n.process != nil && n.process.Following() {
		c.promoted = true
		n.crash(crash{kind: simdisk.Kill, why: "the promotion has ended"})
		return
	}
	if c.shrunk || !n.serving() {
		return
	}
	if kept := c.start.Number - 1; kept < c.owes || !n.w.promises.mayBeCommitted(kept, c.start.PrevHash) {
		n.w.Fail(PropertyShrink, "%s goes on after entry %d, which is not committed or comes before entry %d", n.net.Name(), kept, c.owes)
	}
	c.shrunk = true
	if !c.promotes {
		n.stop(0)
	}
}

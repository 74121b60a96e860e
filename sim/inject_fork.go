package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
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
// follow only one history. So a substitute takes the place of a node for a
// while: it has that node's address, but its own disk, one check and none of
// the usual clients.

// substitute kills the node for a span, and returns a machine with an empty
// disk that can run in its place until then. The caller starts it.
func (n *simNode) substitute(span clock.Duration, c check) *twin {
	w := n.w
	n.crash(crash{kind: simdisk.Kill, down: span + clock.Millisecond, why: "another directory takes its place"})
	s := newSimNode(w, n.id, n.net.Name()[len("node"):])
	s.slot, s.isSubstitute, s.checks = twinSlot, true, []check{c}
	s.rand = n.rand.ForkN("substitute", uint64(n.incarnation))
	s.upgraded, s.join = n.upgraded, n.join
	t := &twin{node: s}
	w.actors.Add(t.due, t.turn)
	w.After(span, t.quiesce)
	return t
}

// copyDisk returns a disk without faults that has what a kill would leave.
func (n *simNode) copyDisk() *simdisk.Disk {
	d := n.disk.Clone()
	d.Crash(simdisk.Kill)
	d.ClearFaults()
	d.SetCapacity(4 * largeDisk)
	return d
}

// wrongDirWatch checks a sole founder that has lost its directory, or has one
// from before a join. It must neither create a cluster nor begin an epoch.
type wrongDirWatch struct {
	blindCheck
	machine  *twin
	began    clock.Instant
	isEmpty  bool
	promised op.Epoch // in the old directory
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
			c.machine.quiesce() // before its log meets the real one
			return
		}
	}
}

// couldWarn reports whether a standby and its links have been well for long
// enough to reach the founder.
func (c *wrongDirWatch) couldWarn(n *simNode) bool {
	w, founder := n.w, n.w.founders[0]
	troubled := max(n.health.Last(stage.Down|stage.Cut|stage.SlowLink), founder.health.Last(stage.Cut|stage.SlowLink), founder.outOfReachUntil)
	isMember := w.members.current().Node(n.id).Role == membership.Standby
	return isMember && max(troubled, w.members.standbys[n.slot].addedAt) < c.began.Add(-clock.Second)
}

// shrunkFor is how long a shrunk standby runs after the lost site has returned.
const shrunkFor = 8 * clock.Second

// shrinkWatch follows a standby through a forced shrink, and then prepares it
// for joins. A promotion does both. The node must continue a prefix of the
// committed log that is as long as its lag said, and forget the other nodes.
type shrinkWatch struct {
	blindCheck
	owes   op.Number
	start  op.Header // of the last epoch that it has applied
	shrunk bool      // it has served as a single node
	alone  bool      // it has since recorded a membership of its own

	promotes bool
	promoted bool // the command has ended

	runs     []wire.Receipt // for the survivor
	survivor *survivor      // from when it is alone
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

// checkApart checks the shrunk node just before it is switched off.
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
	case c.promoted: // it starts as it did as a standby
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
		m, err := membership.Decode(o.Name)
		c.alone = err == nil && len(m.Nodes) == 1 && m.Nodes[0].ID == n.id
	}
}

func (c *shrinkWatch) frameSent(n *simNode, _ net.ConnID, f wire.Frame) { c.survivor.onFrame(n, f) }

func (c *shrinkWatch) afterTurn(n *simNode) {
	if c.survivor != nil {
		c.survivor.poll(n)
	} else if c.alone && n.binaryVersion() >= feature.Forks {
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

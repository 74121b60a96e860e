package replica

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/membership"
)

const lease = 3 * clock.Second // Config's default

// Goal: whatever crashes, is cut off or delayed, and however the members
// change, no two nodes lead one epoch, all nodes apply the same entries in the
// same order, nothing that was applied is lost; and when the faults end, the
// cluster serves again.
func TestRandomFaults(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { randomCase(t, t, nil) })
}

// chance draws true once in n times.
func chance(t *rapid.T, n int, label string) bool { return rapid.IntRange(1, n).Draw(t, label) == n }

// randomCase runs one drawn case. trace may be nil.
func randomCase(t *rapid.T, f failer, trace *strings.Builder) *cluster {
	small := limits{
		batch:         rapid.SampledFrom([]int{1, 3000}).Draw(t, "batch"),
		entries:       rapid.SampledFrom([]int{1, 3000}).Draw(t, "entries"),
		inFlight:      rapid.IntRange(1, 4).Draw(t, "in flight"),
		inFlightBytes: 10000,
		received:      usual.received,
		keep:          rapid.SampledFrom([]int{0, 1000, 100000}).Draw(t, "keep"),
	}
	size := 3
	if chance(t, 20, "alone") {
		size = 1
	}
	spares := rapid.SampledFrom([]int{0, 0, 0, 2, 4}).Draw(t, "spares")
	c := newClusterWithSpares(f, size, size+spares, rapid.Uint64Range(1, 1<<40).Draw(t, "seed"), small)
	c.trace = trace
	c.settle(lease)
	for range rapid.SampledFrom([]int{3, 20, 50}).Draw(t, "steps") {
		if spares > 0 {
			c.drawChanges(t)
		}
		switch rapid.IntRange(0, 5).Draw(t, "kind of step") {
		case 0:
			for range rapid.IntRange(1, 30).Draw(t, "small steps") {
				c.smallStep(t)
			}
		case 1: // no leader lasts
			for range 4 {
				c.failAtMoment(t, moments[:3], faults[:2])
			}
		case 2:
			c.returnWithTail(t)
		default:
			c.failAtMoment(t, moments, faults)
		}
	}
	c.heal()
	c.settle(10 * lease)
	c.checkEnd()
	return c
}

// heal ends all faults.
func (c *cluster) heal() {
	for i := range c.nodes {
		c.comeBack(i)
	}
}

// comeBack ends the faults of node i.
func (c *cluster) comeBack(i int) {
	n := c.nodes[i]
	n.slow, n.paused, n.held = "", false, false
	for j := range c.nodes {
		if i != j {
			c.connect(i, j, true, true)
		}
	}
	if !n.up {
		c.start(i)
	}
}

// checkEnd checks that the cluster serves, and that all nodes have the same.
func (c *cluster) checkEnd() {
	l := c.leader()
	if l == nobody {
		c.t.Fatalf("nobody leads after ten leases without a fault")
	}
	if !c.propose(l, 10) {
		c.t.Fatalf("the leader takes no op")
	}
	c.settle(lease)
	for i, n := range c.nodes {
		if !roleOf(c.members, i).IsMember() {
			continue
		}
		if len(n.applied) != len(c.committed) || n.r.last != c.nodes[l].r.last || n.r.applied != n.r.last {
			c.t.Fatalf("node %d applied %d of %d, its log ends at %d", i, len(n.applied), len(c.committed), n.r.last.Number)
		}
		if n.r.learner {
			c.t.Fatalf("node %d is still a learner", i)
		}
	}
}

// moment is when a fault hurts. is says whether it is there for a node.
type moment struct {
	name string
	is   func(n *testNode) bool
}

var moments = []moment{
	{"serves", func(n *testNode) bool { return n.r.Serving() }},
	{"begins to lead", func(n *testNode) bool { return n.r.role == roleStarting }},
	{"leads, and a follower has all but the start of the epoch", func(n *testNode) bool {
		return n.r.role == roleStarting && slices.ContainsFunc(n.r.peers[:], func(p peer) bool {
			return p.nextKnown && p.flushed+1 == n.r.epochStart
		})
	}},
	{"campaigns", func(n *testNode) bool { return n.r.role == roleCandidate }},
	{"promises", func(n *testNode) bool { return n.log.vote != nil }},
	{"truncates", func(n *testNode) bool { return n.log.cutting }},
	{"follower writes", func(n *testNode) bool { return n.log.batch != nil && !n.r.Leads() }},
	{"follower has entries that are not committed", func(n *testNode) bool { return !n.r.Leads() && n.r.flushed > n.r.commit }},
	{"reads the journal", func(n *testNode) bool { return n.log.reading }},
	{"learns", func(n *testNode) bool { return n.r.learner && n.r.last.Number > 0 }},
	{"votes again", func(n *testNode) bool { return n.log.learner && !n.r.learner }},
}

// failAtMoment lets the cluster work until a node is where a fault hurts. Then
// that node fails, or another one, and those that had failed come back: so a
// majority is often there, and it is seldom the same.
func (c *cluster) failAtMoment(t *rapid.T, moments []moment, faults []string) {
	if l := c.leader(); l != nobody {
		for range rapid.IntRange(0, 4).Draw(t, "ops") {
			c.propose(l, rapid.SampledFrom([]int{1, 1500}).Draw(t, "size"))
		}
	}
	moment := moments[rapid.IntRange(0, len(moments)-1).Draw(t, "moment")]
	who := 0
	c.until(lease*5/3, func() bool {
		for i, n := range c.nodes {
			if n.up && moment.is(n) {
				who = i
				return true
			}
		}
		return false
	})
	if chance(t, 4, "another") {
		who = rapid.IntRange(0, len(c.nodes)-1).Draw(t, "node")
	}
	failed := who
	if !chance(t, 4, "stays away") {
		failed = nobody
	}
	for i := range c.nodes {
		if i != who && i != failed {
			c.comeBack(i)
		}
	}
	if chance(t, 3, "also a restart") {
		other := rapid.IntRange(0, len(c.nodes)-1).Draw(t, "node")
		c.drawCrash(t, other)
		if rapid.Bool().Draw(t, "wiped") {
			c.wipe(other)
		}
		c.comeBack(other)
	}
	c.note("moment: %s; node %d fails", moment.name, who)
	c.fail(t, who, rapid.SampledFrom(faults).Draw(t, "fault"))
}

var faults = []string{"cut off", "crash", "restart", "wipe", "lie", "pause", "slow", "held", "transfer", "end epoch"}

// returnWithTail cuts the leader off with entries that nobody has, or that one
// follower has. The others go on, and then it is back.
func (c *cluster) returnWithTail(t *rapid.T) {
	l := c.leader()
	if l == nobody || len(c.nodes) == 1 {
		return
	}
	friend := (l + rapid.IntRange(1, 2).Draw(t, "friend")) % len(c.nodes)
	c.cutOff(l)
	if rapid.Bool().Draw(t, "friend has it") {
		c.connect(l, friend, true, false)
	}
	for range rapid.IntRange(1, 3).Draw(t, "ops") {
		c.propose(l, 1)
	}
	c.settle(0)
	c.cutOff(l)
	c.until(lease*5/3, func() bool { return c.leader() != l })
	next := c.leader()
	if next == nobody || next == l {
		return
	}
	for range rapid.IntRange(0, 5).Draw(t, "ops") {
		c.propose(next, 1)
	}
	c.settle(0)
	c.nodes[next].slow = rapid.SampledFrom([]string{"", "reads", "entries"}).Draw(t, "slow")
	c.comeBack(l)
	c.settle(lease / 2)
}

// fail gives node i a fault.
func (c *cluster) fail(t *rapid.T, i int, fault string) {
	c.note("%s", fault)
	switch fault {
	case "cut off":
		c.cutOff(i)
	case "crash":
		c.drawCrash(t, i)
	case "restart":
		c.drawCrash(t, i)
		c.comeBack(i)
	case "wipe":
		c.drawCrash(t, i)
		c.wipe(i)
		c.comeBack(i)
	case "lie":
		c.lie(t, i)
	case "pause":
		c.nodes[i].paused = true
	case "slow":
		c.nodes[i].slow = rapid.SampledFrom([]string{"all", "votes", "entries", "reads"}).Draw(t, "what")
	case "held":
		c.nodes[i].held = true
	case "transfer":
		if n := c.nodes[i]; n.up {
			transfer(n.r)
			c.finish(i)
		}
	case "end epoch":
		if n := c.nodes[i]; n.up && n.r.Serving() {
			n.r.EndEpoch()
			c.finish(i)
		}
	}
}

func (c *cluster) drawCrash(t *rapid.T, i int) {
	c.crash(i, rapid.Bool().Draw(t, "vote written"), rapid.IntRange(0, 3).Draw(t, "entries written"))
}

// lie makes follower i lose what it had flushed, while the others work: the
// leader must notice. The follower may crash again while it hears of it.
func (c *cluster) lie(t *rapid.T, i int) {
	c.heal()
	c.settle(2 * lease)
	l := c.leader()
	n := c.nodes[i]
	if l == nobody || l == i || !c.whole() || roleOf(c.members, i) != membership.Voter {
		return
	}
	c.propose(l, 1)
	c.settle(0)
	c.crash(i, true, 0)
	n.lost = n.log.entries
	n.log.entries = n.log.entries[:len(n.log.entries)-1]
	c.start(i)
	if c.until(lease, func() bool { return n.log.vote != nil }) && rapid.Bool().Draw(t, "crash again") {
		c.drawCrash(t, i)
		c.start(i)
	}
	if !c.until(lease, func() bool { return n.log.learner }) {
		c.t.Fatalf("nobody notices that node %d has lost an entry", i)
	}
}

// smallStep does one thing that ends or does not end what is under way.
func (c *cluster) smallStep(t *rapid.T) {
	node := rapid.IntRange(0, len(c.nodes)-1)
	switch rapid.IntRange(0, 16).Draw(t, "what") {
	case 0, 1, 2, 3, 4, 5:
		if len(c.sent) > 0 {
			c.deliver(rapid.IntRange(0, len(c.sent)-1).Draw(t, "packet"))
		}
	case 6, 7, 8, 9:
		c.disk(node.Draw(t, "node"), rapid.IntRange(0, 1).Draw(t, "request"))
	case 10, 11:
		c.propose(node.Draw(t, "node"), rapid.SampledFrom([]int{1, 1500}).Draw(t, "size"))
	case 12, 13:
		c.pass(clock.Duration(rapid.SampledFrom([]int{1, 100, 1000}).Draw(t, "ms")) * clock.Millisecond)
	case 14:
		c.drawCrash(t, node.Draw(t, "node"))
	case 15:
		c.comeBack(node.Draw(t, "node"))
	default:
		if i, j := node.Draw(t, "from"), node.Draw(t, "to"); i != j {
			c.link(i, j, rapid.Bool().Draw(t, "works"))
		}
	}
}

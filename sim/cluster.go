package sim

import (
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simclock"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// startNodes makes the machines of the plan and starts a node on each.
func (w *world) startNodes() {
	count := int(w.Plan.Knob("nodes"))
	for i := range count {
		suffix := ""
		if count > 1 {
			suffix = strconv.Itoa(i + 1)
		}
		w.nodes = append(w.nodes, newSimNode(w, uint16(i+1), suffix))
		w.fastest.rates = append(w.fastest.rates, simclock.RateNormal)
	}
	w.leader = w.nodes[0]
	for _, n := range w.nodes {
		n.start()
	}
}

// clustered reports whether the plan has three nodes.
func (w *world) clustered() bool { return len(w.nodes) > 1 }

// onMajority reports whether has is true for the journals of a majority. A node
// whose disk lies about syncs is counted in: it cannot know better.
func (w *world) onMajority(has func(*journalTracker) bool) bool {
	count := 0
	for _, n := range w.nodes {
		if has(&n.journal) || w.Waived(PropertyDurable, "a node without the write does not count", w.model.ifLiesTo(n)) {
			count++
		}
	}
	return count > len(w.nodes)/2
}

// nodesNamed returns the nodes that a word of a plan stands for now.
func (w *world) nodesNamed(word string) []*simNode {
	at := int(w.leader.id - 1)
	byRole := slices.Concat(w.nodes[at:], w.nodes[:at])
	switch word {
	case "leader":
		return byRole[:1]
	case "follower":
		return byRole[1:2]
	case "third":
		return byRole[2:]
	case "followers":
		return byRole[1:]
	case "leader_and_follower":
		return byRole[:2]
	case "all":
		return byRole
	case "victim":
		return slices.DeleteFunc(byRole, func(n *simNode) bool { return n != w.model.victim })
	}
	id := word[1] - '0'
	return w.nodes[id-1 : id]
}

// onNodes makes an injector that applies f to the nodes that the event names.
// In a cluster, all faults that destroy data hit the same node, and only while
// the others can do without its data.
func onNodes(f func(*simNode, *plan.Event)) injector {
	return func(w *world, e *plan.Event) {
		nodes := w.nodesNamed(e.Word("node"))
		if w.clustered() && (e.Kind.Beyond || e.Kind.Name == "wipe" || e.Kind.Name == "twin") {
			if w.model.victim == nil && len(nodes) > 0 && w.replicas.allVoted() {
				w.model.victim = nodes[0]
			}
			if w.model.victim == nil || w.lacksOtherThan(w.model.victim) {
				return
			}
			nodes = []*simNode{w.model.victim}
		}
		for _, n := range nodes {
			if n.swapped {
				continue // the fault would hit the disk of another node
			}
			if w.clustered() {
				w.Trace("%s is hit: %s", n.net.Name(), e)
				w.Coverage.Reach("fault." + e.Kind.Name)
			}
			n.showHit(e)
			if e.Kind.Name == "disk_full" {
				n.trouble(0) // and then as long as it lacks room
			} else if !isSlowness(e) {
				n.trouble(e.Lasts())
			}
			if e.Kind.Name != "split" { // see noteReach
				n.outOfReachUntil = max(n.outOfReachUntil, w.Now.Add(e.Lasts()))
			}
			f(n, e)
		}
	}
}

// trouble notes that a fault hits the node from now on for a span.
func (n *simNode) trouble(span clock.Duration) {
	n.troubledUntil = max(n.troubledUntil, n.w.Now.Add(span))
}

func injectSplit(n *simNode, e *plan.Event) {
	for _, other := range n.w.nodesNamed(e.Word("from")) {
		if other != n {
			cutFrom(n, other.net, e)
			other.splitUntil = max(other.splitUntil, n.w.Now.Add(e.Lasts()))
		}
	}
}

func injectSlowPeers(n *simNode, e *plan.Event) { n.w.slowLink(n.net, e) }
func injectWipe(n *simNode, e *plan.Event)      { n.wipe(e.Span("down")) }

func injectSilentNode(n *simNode, _ *plan.Event) {
	silenceConns(n.net)
	n.w.actors.WaiveHostile()
}

// injectOldConns holds back the traffic of the connections that are open now,
// at most until the fault phase ends.
func injectOldConns(n *simNode, e *plan.Event) {
	w, conns := n.w, n.net.Conns()
	until := min(w.Now.Add(e.Lasts()), clock.Instant(w.Plan.End))
	for _, id := range conns {
		n.net.Delay(id, until)
	}
	w.actors.WaiveHostile()
	w.At(until, func() {
		for _, id := range conns {
			switch {
			case !n.net.Orphaned(id):
			case n.clients[id] != nil:
				w.Coverage.Reach("sim.old_request")
			default:
				w.Coverage.Reach("sim.old_peer_message")
			}
		}
	})
}

// wipe kills the node and gives it an empty disk. It starts again after the
// span.
func (n *simNode) wipe(down clock.Duration) {
	n.w.Coverage.Reach("sim.wiped")
	n.crash(crash{kind: simdisk.Kill, down: down, why: "wipe"})
	n.journal.reset()
	n.w.promises.onWiped(n)
	n.drop = dropWatch{wipedAt: n.w.Now}
	n.newDisk(n.rand.Uint64())
	if n.w.Quiesced {
		n.disk.SetCapacity(max(n.w.diskBytes(), largeDisk))
	}
}

// wipeSoon plays an operator who replaces a damaged disk.
func (n *simNode) wipeSoon() {
	damaged := n.disk
	n.w.After(200*clock.Millisecond, func() {
		if n.disk == damaged {
			n.w.Coverage.Reach("sim.damaged_disk_replaced")
			n.wipe(0)
		}
	})
}

// fastestClock runs at each instant as fast as the fastest clock of a node.
type fastestClock struct {
	rates   []int64       // of the nodes' clocks, in permille
	since   clock.Instant // of the world: when a rate changed last
	reading clock.Instant // then
}

func (c *fastestClock) read(now clock.Instant) clock.Instant {
	return c.reading + (now-c.since)*clock.Instant(slices.Max(c.rates))/simclock.RateNormal
}

// setClockRate sets how fast the node's monotonic clock runs, in permille.
func (n *simNode) setClockRate(rate int64) {
	c, now := &n.w.fastest, n.w.Now
	c.reading, c.since = c.read(now), now
	c.rates[n.slot] = rate
	n.clock.Advance(now)
	n.clock.SetRate(rate)
}

// uptime reads a clock that never runs slower than the broker's log time.
func (w *world) uptime() clock.Instant {
	if w.clustered() {
		return w.fastest.read(w.Now)
	}
	return w.leader.uptime()
}

// lacksOtherThan reports whether a node other than n has dropped its data, and
// does not vote yet. Then the cluster cannot do without the data of n.
func (w *world) lacksOtherThan(n *simNode) bool {
	return slices.ContainsFunc(w.nodes, func(other *simNode) bool { return other != n && other.drop.dropped })
}

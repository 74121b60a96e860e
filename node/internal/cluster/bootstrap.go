package cluster

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/peer"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
)

// peerState is what a bootstrap has learned about another node.
type peerState uint8

const (
	peerUnknown peerState = iota // it is not connected
	peerEmpty                    // it has no data
	peerGrowing                  // it has a single node's data, and bootstraps too
	peerAsked                    // it belongs to a cluster, and has not said more
	peerUnused                   // it belongs to a cluster, and never took part in an epoch of it
	peerInUse
)

// bootstrap decides how a node starts whose data directory is empty, or is a
// copy of a single node's (cluster.md, "First start"). If no other node was
// ever in use, the cluster is new. Otherwise this node may have lost its data,
// and becomes a learner.
type bootstrap struct {
	active bool
	states [replica.NodesMax]peerState
	ids    [replica.NodesMax]store.Identity // without NodeID
	askAt  clock.Instant                    // again
	waits  string                           // for what, in words

	// Of a single node's directory; zero for an empty one.
	growing  bool
	promised op.Epoch
	last     op.Number
}

// begin starts to ask the other nodes for their state. ev is EventEmptyDir, or
// EventRecovered of a single node's directory that joins a cluster.
func (b *bootstrap) begin(c *replicated, ev *store.Event) {
	*b = bootstrap{active: true, askAt: c.node.Now(), growing: ev.Kind == store.EventRecovered, promised: ev.Promised, last: ev.Number}
	if b.growing {
		b.waits = "the data directory was a single node's: this node waits until both other nodes have the same copy"
		c.node.Logf(host.Info, "%s", b.waits)
		return
	}
	b.waits = "the data directory is empty: this node waits for both other nodes"
	c.node.Logf(host.Info, "empty data directory: asking the other nodes whether the cluster is new")
}

// onLink takes EventUp or EventDown of a peer.
func (b *bootstrap) onLink(c *replicated, peerIndex int, ev *peer.Event) {
	b.ids[peerIndex] = store.Identity{ClusterID: ev.Cluster, Lineage: format.Lineage(ev.Lineage)}
	switch {
	case ev.Kind == peer.EventDown:
		b.states[peerIndex] = peerUnknown
	case ev.Cluster == [16]byte{}:
		b.states[peerIndex] = peerEmpty
	case b.ids[peerIndex].Lineage.Growing():
		b.states[peerIndex] = peerGrowing
	default:
		b.states[peerIndex] = peerAsked
		b.askAt = c.node.Now()
	}
	b.decide(c)
}

// onMessage learns from any message whether its sender's cluster was ever in
// use, because the message then names an epoch. A learner counts as in use: it
// may have forgotten the epoch.
func (b *bootstrap) onMessage(c *replicated, peerIndex int, m *replica.Message) {
	if b.states[peerIndex] < peerAsked {
		return
	}
	b.states[peerIndex] = peerUnused
	if m.Epoch > b.promised || m.Last.Number > b.last || m.Learner {
		b.states[peerIndex] = peerInUse
	}
	b.decide(c)
}

// tick asks the nodes whose state is not known.
func (b *bootstrap) tick(c *replicated) {
	if !b.active || b.askAt > c.node.Now() {
		return
	}
	b.askAt = c.node.Now().Add(probeEvery)
	for peerIndex := range c.peers {
		if b.states[peerIndex] == peerAsked {
			c.probe(peerIndex)
		}
	}
}

func (b *bootstrap) deadline() clock.Instant {
	if !b.active {
		return clock.Never
	}
	return b.askAt
}

const textTwoHistories = "the other two nodes have different histories, and this node joins neither: their logs say what to do"

// decide initializes the data directory once the state of both other nodes is
// known.
func (b *bootstrap) decide(c *replicated) {
	// This holds only for three nodes: it compares the two others.
	ahead, behind := (c.self+1)%replica.NodesMax, (c.self+2)%replica.NodesMax
	if b.states[ahead] < b.states[behind] {
		ahead, behind = behind, ahead
	}
	most, least := b.states[ahead], b.states[behind]
	if least == peerUnknown || least == peerAsked || most == peerAsked {
		return // either of the two may be the one with data
	}

	id := b.ids[ahead]
	alike := most == least && b.growing == (most == peerGrowing)
	switch {
	case least >= peerUnused && id != b.ids[behind]:
		if b.waits != textTwoHistories {
			b.waits = textTwoHistories
			c.node.Logf(host.Error, "%s", b.waits)
		}
		return
	case most >= peerUnused:
		// The cluster has its identity, and this node takes it.
	case c.self != 0 || !alike:
		// Only the first node chooses the identity, and only when all three are
		// in the same state. It then reopens its links, which tells the others.
		return
	case b.growing:
		id.Lineage.Draw = [8]byte(c.config.NewClusterID[:])
		id.Lineage.Draw[0] |= 1
	default:
		id.ClusterID = c.config.NewClusterID
	}
	id.NodeID = c.config.Self
	b.active = false

	learner := most == peerInUse
	if learner {
		c.node.Coverage().Reach("node.joined_as_learner")
		c.node.Logf(host.Warn, "the cluster is in use, and this node lacks its data: it takes a copy, and its vote does not count until it has one")
	} else {
		c.node.Logf(host.Info, "the cluster is new: %d nodes", len(c.peers))
	}
	if b.growing {
		c.node.Store().Grow(id.Lineage, learner)
	} else {
		c.node.Store().Bootstrap(id, learner)
	}
}

// finishGrowing takes the EventSuperblockDurable that follows Store.Grow. It
// reports false for any other.
func (b *bootstrap) finishGrowing(c *replicated, ev *store.Event) bool {
	if !b.growing {
		return false
	}
	b.growing = false
	id, _, _ := c.node.Store().Known()
	c.plane.SetLineage(peer.Lineage(id.Lineage))
	c.node.StartReplica(ev.Promised, ev.Learner)
	return true
}

// clusterIsNew reports whether this node has bootstrapped with others that had
// no data to lose, and has seen no epoch since.
func (b *bootstrap) clusterIsNew(r *replica.Replica) bool {
	return r.Votes() && r.Epoch() <= b.promised && r.Last() <= b.last
}

package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
)

// peerState is what a node with an empty directory knows of another one.
type peerState uint8

const (
	peerUnknown peerState = iota
	peerEmpty             // it has no data
	peerFormed            // it has a superblock, and never took part in an epoch
	peerInUse
)

// forming decides what an empty data directory means (cluster.md, "First
// start"). If no other node was ever in use, the cluster is new. If one was,
// this node may have lost its data, and becomes a learner.
type forming struct {
	active  bool
	states  [replica.NodesMax]peerState
	cluster [16]byte      // that another node has
	askAt   clock.Instant // again
}

const formingAskEvery = 500 * clock.Millisecond

// beginForming begins to ask the other nodes.
func (n *Node) beginForming() {
	n.cluster.forming, n.cluster.open = forming{active: true, askAt: n.now.Mono}, true
	n.logf(LevelInfo, "empty data directory: asking the other nodes whether the cluster is new")
}

// formWith takes the cluster id of a node that is connected, zero if it has
// none.
func (n *Node) formWith(place int, up bool, id [16]byte) {
	f := &n.cluster.forming
	switch {
	case !up:
		f.states[place] = peerUnknown
		return
	case id == [16]byte{}:
		f.states[place] = peerEmpty
	default:
		f.cluster = id
		f.askAt = n.now.Mono
	}
	n.form()
}

// formAfter takes any message of a node that has data: it names an epoch if
// there ever was one.
func (n *Node) formAfter(place int, m *replica.Message) {
	f := &n.cluster.forming
	f.states[place] = peerFormed
	if m.Epoch > 0 || m.Last.Number > 0 {
		f.states[place] = peerInUse
	}
	n.form()
}

// askFormed asks the nodes whose state is not known.
func (n *Node) askFormed() {
	f := &n.cluster.forming
	if !f.active || f.askAt > n.now.Mono {
		return
	}
	f.askAt = n.now.Mono.Add(formingAskEvery)
	for place := range n.cluster.peers {
		if n.cluster.up[place] && f.states[place] == peerUnknown {
			n.sendMessage(&replica.Message{Kind: replica.KindPreVote, To: place, Learner: true})
		}
	}
}

// form makes the directory this node's, as soon as it is known what it means.
func (n *Node) form() {
	f := &n.cluster.forming
	learner := false
	for place, p := range n.cluster.peers {
		if p.ID == n.config.Store.NodeID {
			continue
		}
		switch f.states[place] {
		case peerInUse:
			learner = true
		case peerUnknown:
			return
		case peerEmpty, peerFormed:
		}
	}
	if f.cluster == [16]byte{} {
		if n.config.Store.NodeID != n.cluster.peers[0].ID {
			return // the first node chooses the id, and then opens its links again
		}
		f.cluster = n.config.NewClusterID
	}
	f.active = false
	if learner {
		n.config.Coverage.Reach("node.joined_as_learner")
		n.logf(LevelWarn, "the cluster is in use, and this node has no data: it takes a copy, and its vote does not count until it has one")
	} else {
		n.logf(LevelInfo, "the cluster is new: %d nodes", len(n.cluster.peers))
	}
	n.store.Bootstrap(store.Identity{ClusterID: f.cluster, NodeID: n.config.Store.NodeID}, learner)
}

package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/peer"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
)

// peerState is what a node that forms knows of another one.
type peerState uint8

const (
	peerUnknown peerState = iota // it is not connected
	peerEmpty                    // it has no data
	peerGrowing                  // it has a single node's data, and forms too
	peerAsked                    // it is formed or in use
	peerFormed                   // it belongs to a cluster, and never took part in an epoch of it
	peerInUse
)

// forming decides what a data directory means that is empty, or a copy of a
// single node's (cluster.md, "First start"). If no other node was ever in use,
// the cluster is new. If one was, this node may have lost its data, and becomes
// a learner.
type forming struct {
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

const formingAskEvery = 500 * clock.Millisecond

// beginForming begins to ask the other nodes. ev is EventEmptyDir, or
// EventRecovered of a directory that grows.
func (n *Node) beginForming(ev *store.Event) {
	n.identify()
	f := &n.cluster.forming
	*f = forming{active: true, askAt: n.now.Mono, growing: ev.Kind == store.EventRecovered, promised: ev.Promised, last: ev.Number}
	n.cluster.open = true
	if f.growing {
		f.waits = "the data directory was a single node's: this node waits until both other nodes have the same copy"
		n.logf(LevelInfo, "%s", f.waits)
		return
	}
	f.waits = "the data directory is empty: this node waits for both other nodes"
	n.logf(LevelInfo, "empty data directory: asking the other nodes whether the cluster is new")
}

// formWith takes EventUp or EventDown of the node at a place.
func (n *Node) formWith(place int, ev *peer.Event) {
	f := &n.cluster.forming
	f.ids[place] = store.Identity{ClusterID: ev.Cluster, Lineage: format.Lineage(ev.Lineage)}
	switch {
	case ev.Kind == peer.EventDown:
		f.states[place] = peerUnknown
	case ev.Cluster == [16]byte{}:
		f.states[place] = peerEmpty
	case f.ids[place].Lineage.Growing():
		f.states[place] = peerGrowing
	default:
		f.states[place], f.askAt = peerAsked, n.now.Mono
	}
	n.form()
}

// formAfter takes any message of a node that belongs to a cluster: it names an
// epoch of the cluster if there ever was one. A learner may have forgotten it.
func (n *Node) formAfter(place int, m *replica.Message) {
	f := &n.cluster.forming
	if f.states[place] < peerAsked {
		return
	}
	f.states[place] = peerFormed
	if m.Epoch > f.promised || m.Last.Number > f.last || m.Learner {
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
		if f.states[place] == peerAsked {
			n.sendMessage(&replica.Message{Kind: replica.KindPreVote, To: place, Learner: true})
		}
	}
}

const textTwoHistories = "the other two nodes have different histories, and this node joins neither: their logs say what to do"

// form makes the directory this node's, as soon as it is known what it means.
func (n *Node) form() {
	f, self := &n.cluster.forming, n.cluster.place(n.config.Store.NodeID)
	a, b := (self+1)%replica.NodesMax, (self+2)%replica.NodesMax
	if f.states[a] < f.states[b] {
		a, b = b, a
	}
	most, least, id := f.states[a], f.states[b], f.ids[a]
	switch {
	case least == peerUnknown || least == peerAsked || most == peerAsked:
		return
	case least >= peerFormed && id != f.ids[b]:
		if f.waits != textTwoHistories {
			f.waits = textTwoHistories
			n.logf(LevelError, "%s", f.waits)
		}
		return
	case most >= peerFormed:
	case self != 0 || most != least || f.growing != (most == peerGrowing):
		return // the first node chooses when all three are alike, and then opens its links again
	case f.growing:
		id.Lineage.Draw = [8]byte(n.config.NewClusterID[:])
		id.Lineage.Draw[0] |= 1
	default:
		id.ClusterID = n.config.NewClusterID
	}
	f.active, id.NodeID = false, n.config.Store.NodeID
	learner := most == peerInUse && !fault.On("empty_node_votes")
	if learner {
		n.config.Coverage.Reach("node.joined_as_learner")
		n.logf(LevelWarn, "the cluster is in use, and this node lacks its data: it takes a copy, and its vote does not count until it has one")
	} else {
		n.logf(LevelInfo, "the cluster is new: %d nodes", len(n.cluster.peers))
	}
	if f.growing {
		n.store.Grow(id.Lineage, learner)
	} else {
		n.store.Bootstrap(id, learner)
	}
}

// finishGrowing takes the EventSuperblockDurable that follows Store.Grow.
func (f *forming) finishGrowing(n *Node, ev *store.Event) {
	id, _, _ := n.store.Known()
	f.growing = false
	n.cluster.plane.SetLineage(peer.Lineage(id.Lineage))
	n.startReplica(ev.Promised, ev.Learner)
}

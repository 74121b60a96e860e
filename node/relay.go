package node

import (
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

// Routes is what a driver needs to relay clients and operators to the leader
// (cluster.md, "Relays"). The driver forwards the bytes itself, so they never
// reach the relaying node's event loop.
type Routes struct {
	// Leader is the id of the leader, which may be this node. It is 0 if none
	// is known, and for a single node.
	Leader uint16
	// Linked lists the ids of the nodes that this node has a link to. Unused
	// elements are 0. It has room only for the founders, whereas Node.Linked
	// returns all linked nodes.
	Linked [replica.NodesMax]uint16
	// HasLog reports whether the node has applied the start of an epoch. Until
	// then, as in a new cluster, it relays nothing.
	HasLog bool
	// Addrs and ClientAddrs have the peer and client address of the node at the
	// same index in Linked. They are the addresses that the node has announced,
	// or else the configured ones.
	Addrs, ClientAddrs [replica.NodesMax]string
}

// Routes returns the routes as of the last turn.
func (n *Node) Routes() Routes { return Routes(n.cluster.Routes()) }

// Linked returns the nodes that this one has a link to, with the addresses that
// they have announced. The list is never modified.
func (n *Node) Linked() []membership.Node { return n.cluster.Linked() }

// NodeStatus returns the lineage (the id of the history) of the node's data,
// which is zero while it is unknown. It also returns whether the node is
// detached from its cluster, so that clients should use another node.
func (n *Node) NodeStatus() (lineage.Info, membership.Detachment) {
	return n.lineage, n.cluster.Detachment()
}

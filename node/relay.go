package node

import (
	"github.com/mortarmq/mortarmq/internal/lineage"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/replica"
)

// Routes is what a driver needs to relay for clients and operators (cluster.md,
// "Relays"). The relayed bytes never reach the turns of the node that relays.
type Routes struct {
	// Leader is the id of the leader, which may be this node. It is 0 if none
	// is known, and for a single node.
	Leader uint16
	// Linked has the ids of the nodes that this one has a link to, and zeros.
	// It has room for the founders only: Node.Linked has all.
	Linked [replica.NodesMax]uint16
	// Relays reports whether the log has the format version that relays need.
	// RelaysSoon reports whether all nodes know that version.
	Relays, RelaysSoon bool
	// Addrs and ClientAddrs go with Linked. They are the addresses that those
	// nodes have announced, or else the configured ones.
	Addrs, ClientAddrs [replica.NodesMax]string
}

// Routes returns the routes as of the last turn.
func (n *Node) Routes() Routes { return Routes(n.cluster.Routes()) }

// Linked returns the nodes that this one has a link to, with the addresses that
// they have announced. The list is never modified.
func (n *Node) Linked() []membership.Node { return n.cluster.Linked() }

// Standing returns the lineage of the node's data, which is zero while it is
// unknown, and whether clients should use another node.
func (n *Node) Standing() (lineage.Info, membership.Detachment) {
	return n.lineage, n.cluster.Detachment()
}

package node

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/replica"
)

// Routes is what a driver needs to relay for clients and operators (cluster.md,
// "Relays"). The relayed bytes never reach the turns of the node that relays.
type Routes struct {
	// Leader is the id of the leader, which may be this node. It is 0 if none
	// is known, and for a single node.
	Leader uint16
	// Linked has the ids of the nodes that this one has a link to, and zeros.
	Linked [replica.NodesMax]uint16
	// Relays reports whether the log has the format version that relays need.
	// RelaysSoon reports whether all nodes know that version.
	Relays, RelaysSoon bool
}

// Routes returns the routes as of the last turn.
func (n *Node) Routes() (r Routes) {
	c := &n.cluster
	if c.plane == nil {
		return r
	}
	if place, known := n.leaderPlace(); known && n.phase >= phaseFollowing {
		r.Leader = c.peers[place].ID
	}
	for place, p := range c.peers {
		if c.up[place] {
			r.Linked[place] = p.ID
		}
	}
	r.Relays = n.view.Settings().Version >= format.VersionFourth
	r.RelaysSoon = n.versions.common() >= format.VersionFourth
	return r
}

//go:build linux || darwin || windows

package driver

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/tcp"
	"github.com/mortarmq/mortarmq/node/cluster/nodestatus"
	"github.com/mortarmq/mortarmq/node/cluster/relay"
)

// newRelay creates the relay that forwards clients to the leader, and returns
// the function with which the network diverts connections to it. It returns nil
// for a single node.
func (d *Driver) newRelay(o *Options) func(net.Plane, []byte) tcp.Diversion {
	if len(o.Node.Peers) == 0 && len(o.Node.Join) == 0 {
		return nil
	}
	options := relay.Options{
		Self: o.Node.Store.NodeID, Secret: o.Node.Secret, Log: o.Log,
		PeerLayer: peerLayer(o.PeerTLS, o.Log), CallersTLS: o.ClientTLS != nil, DemandsTokens: o.Node.Session.Users != nil,
		// A relayed client takes two sockets.
		ClientsMax: (o.Node.Session.MaxConnections + 1) / 2,
		Adopt:      func(s tcp.Stream, caller string) { d.net.Adopt(s, caller) },
	}
	// Add this node first, because the first entry with an id wins, and Peers
	// may lack this node.
	if own := o.Node.Advertise; own.Addr != "" {
		own.ID = options.Self
		options.Peers = append(options.Peers, relay.Peer(own))
	}
	for _, p := range o.Node.Peers {
		options.Peers = append(options.Peers, relay.Peer(p))
	}
	d.relay = relay.New(options)
	return d.relay.Divert
}

// Relay returns the relay for the admin port, or nil for a single node.
func (d *Driver) Relay() *relay.Relay { return d.relay }

// NodeStatus returns the shared status from which the HTTP port reads the
// node's lineage (the id of its data's history), and whether clients should use
// another node.
func (d *Driver) NodeStatus() *nodestatus.Board { return d.nodeStatus }

// updateRoutes passes the current leader and links to the relay, if the last
// turn has changed them.
func (l *loop) updateRoutes() {
	routes := l.node.Routes()
	if routes == l.routes && slices.Equal(l.node.Linked(), l.linked) {
		return
	}
	l.routes, l.linked = routes, l.node.Linked()

	var hindrance error
	if !routes.HasLog {
		hindrance = errors.New("this node is about to receive the cluster's log")
	}
	var linked []relay.Peer
	for _, n := range l.linked {
		linked = append(linked, relay.Peer{ID: n.ID, Addr: n.Addr, ClientAddr: n.ClientAddr})
	}
	l.relay.SetLinks(routes.Leader, linked, hindrance)
}

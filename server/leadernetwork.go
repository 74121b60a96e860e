//go:build linux || darwin || windows

package server

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/pipe"
	"github.com/mortarmq/mortarmq/net/tcp"
	"github.com/mortarmq/mortarmq/node/access/caller"
	"github.com/mortarmq/mortarmq/node/driver"
)

// leaderNetwork is the network of the internal client through which the HTTP
// port talks to the broker. Each dial reaches the leader: through an in-process
// pipe if this node leads, and otherwise through a relay. So the client needs
// neither the address of a client port nor a certificate for one.
//
// The client has one connection at a time, because it knows only one address.
type leaderNetwork struct {
	node    *driver.Driver
	pipes   *pipe.Network
	relayed *tcp.Network
	release atomic.Pointer[func()] // releases the most recently opened relay
}

func (s *Server) newLeaderNetwork(wake func()) client.Network {
	n := &leaderNetwork{node: s.Driver, pipes: s.Pipes().NewClient(wake)}
	n.relayed = tcp.New(tcp.Options{Wake: wake, Dial: n.dialRelay})
	return n
}

// leadsHere reports whether this node answers clients, and leads.
func (n *leaderNetwork) leadsHere() bool {
	select {
	case <-n.node.Ready():
		rl := n.node.Relay()
		return rl == nil || rl.Leader() == rl.Self()
	default:
		return false
	}
}

func (n *leaderNetwork) dialRelay(ctx context.Context, _ string) (tcp.Stream, error) {
	rl := n.node.Relay()
	if rl == nil {
		return tcp.Stream{}, errors.New("the broker is starting")
	}
	s, release, err := rl.DialLeader(caller.With(ctx, caller.HTTPPort), "the HTTP port")
	if err == nil {
		n.releaseLast(&release)
	}
	return s, err
}

func (n *leaderNetwork) releaseLast(next *func()) {
	if release := n.release.Swap(next); release != nil {
		(*release)()
	}
}

// Submit passes each request to both networks, each of which ignores the
// other's connections. Only a dial goes to just one of them, depending on where
// the leader is.
func (n *leaderNetwork) Submit(reqs []net.Request) {
	for len(reqs) > 0 {
		i := 0
		for i < len(reqs) && reqs[i].Kind != net.RequestDial {
			i++
		}
		n.pipes.Submit(reqs[:i])
		n.relayed.Submit(reqs[:i])
		if i == len(reqs) {
			return
		}

		if n.leadsHere() {
			n.pipes.Submit([]net.Request{{Kind: net.RequestDial, Conn: reqs[i].Conn, Addr: pipe.Addr}})
		} else {
			n.relayed.Submit(reqs[i : i+1])
		}
		reqs = reqs[i+1:]
	}
}

func (n *leaderNetwork) Poll(into []net.Event, budget int) []net.Event {
	return n.pipes.Poll(n.relayed.Poll(into, budget), budget)
}

func (n *leaderNetwork) Close() error {
	defer n.releaseLast(nil)
	return errors.Join(n.pipes.Close(), n.relayed.Close())
}

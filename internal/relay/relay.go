package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	stdnet "net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/caller"
	"github.com/mortarmq/mortarmq/internal/rarelog"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/tcp"
)

// The limits of one node.
const (
	// ClientsMax bounds the clients that it relays.
	ClientsMax = 1024
	// AdminMax bounds the requests to its admin port that it relays.
	AdminMax = 32
	// handshakesMax bounds the concurrent handshakes. The other node's peer
	// port has room for 256 unauthenticated connections.
	handshakesMax = 32
	// openTimeout bounds a handshake, including the wait for a slot. A client
	// waits 5 s for the answer to its CONNECT.
	openTimeout = 2 * time.Second
)

// Obstacle is a permanent error: retrying will not open the relay.
type Obstacle string

func (o Obstacle) Error() string { return string(o) }

// ErrNoPeerTLS keeps a node with TLS for callers, and none between the nodes,
// from relaying.
const ErrNoPeerTLS = Obstacle("what came over TLS is relayed only over TLS: set tls_peer_cert_file on all nodes")

// errNoAdminPort is a refusal. Its text is part of the protocol.
const errNoAdminPort = Obstacle("it has no admin port")

var errNoLink = errors.New("there is no link to it")

// Peer is a node of the cluster.
type Peer struct {
	ID         uint16
	Addr       string // of its peer port
	ClientAddr string
}

// Options are what a Relay needs.
type Options struct {
	Self   uint16
	Peers  []Peer
	Secret []byte
	// PeerLayer is the TLS between the nodes, or nil.
	PeerLayer tcp.Layer
	// CallersTLS says whether the client port and the admin port speak TLS.
	CallersTLS bool
	// ClientsMax lowers the constant of that name, unless it is 0.
	ClientsMax int
	// Adopt takes a client that another node relays.
	Adopt func(s tcp.Stream, caller string)
	Log   *slog.Logger
}

// Relay is both ends of the relays of one node. Its methods may be called from
// any goroutine.
type Relay struct {
	options Options
	routes  routes
	admin   atomic.Pointer[adminPort] // nil: this node has none

	// Semaphores: each holds one element for each slot in use.
	clients, requests, handshakes chan struct{}

	probing  sync.WaitGroup
	failed   atomic.Uint64
	failures rarelog.Warning
}

// New returns a Relay that has no routes yet.
func New(o Options) *Relay {
	if o.ClientsMax == 0 || o.ClientsMax > ClientsMax {
		o.ClientsMax = ClientsMax
	}
	return &Relay{
		options: o, routes: routes{links: map[uint16]*route{}},
		clients: make(chan struct{}, o.ClientsMax), requests: make(chan struct{}, AdminMax), handshakes: make(chan struct{}, handshakesMax),
	}
}

// Self returns the id of this node.
func (r *Relay) Self() uint16 { return r.options.Self }

// Counts returns how many clients are relayed now, and how many relays of
// clients and operators could not be opened since the start.
func (r *Relay) Counts() (clients int, failed uint64) { return len(r.clients), r.failed.Load() }

// Divert is tcp.Options.Divert for the node's network.
func (r *Relay) Divert(plane net.Plane, first []byte) tcp.Diversion {
	switch {
	case plane == net.PlanePeer && first[0] == greeting[0]:
		return r.accept
	case plane == net.PlaneClient && asksForRelay(first) && r.routes.toLeader() != nil:
		return r.relayClient
	}
	return nil
}

// Hindrance returns what keeps this node from opening any relay, or nil.
func (r *Relay) Hindrance() error {
	if r.options.CallersTLS && r.options.PeerLayer == nil {
		return ErrNoPeerTLS
	}
	return r.routes.hindered()
}

// dial opens a relay to a port of the node that to leads to.
func (r *Relay) dial(ctx context.Context, to *route, p port, caller string) (s tcp.Stream, answer string, err error) {
	err = r.Hindrance()
	if p == portWhere {
		err = r.routes.hindered() // nothing of a caller's is sent
	}
	if err != nil {
		return s, "", err
	}

	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	defer context.AfterFunc(to.ended, cancel)()
	if !take(ctx, r.handshakes) {
		return s, "", errors.New("too many relays are being opened")
	}
	defer func() { <-r.handshakes }()

	s, answer, err = r.connect(ctx, *to.addr.Load(), to.ID, p, caller)
	if err != nil && !errors.As(err, new(Obstacle)) {
		to.probeSoon()
	}
	return s, answer, err
}

// connect opens a relay to a port of the node at addr, unless ctx ends first.
func (r *Relay) connect(ctx context.Context, addr string, node uint16, p port, callerAddr string) (s tcp.Stream, answer string, err error) {
	if s.Conn, err = new(stdnet.Dialer).DialContext(ctx, "tcp", addr); err != nil {
		return s, "", err
	}
	if r.options.PeerLayer != nil {
		s.Layer = r.options.PeerLayer(s.Conn, addr)
	}

	stop := context.AfterFunc(ctx, func() { s.Close() })
	q := request{port: p, from: r.options.Self, to: node, tls: r.options.CallersTLS, httpPort: caller.Of(ctx) == caller.HTTPPort, caller: callerAddr}
	answer, err = open(s, r.options.Secret, q)
	if !stop() {
		err = errors.New("it did not answer in time")
	}
	if err != nil {
		s.Close()
	}
	return s, answer, err
}

// take acquires a slot. It returns false if ctx ends first.
func take(ctx context.Context, slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// peer returns the configured node with an id, or the zero value.
func (r *Relay) peer(id uint16) Peer {
	for _, p := range r.options.Peers {
		if p.ID == id {
			return p
		}
	}
	return Peer{}
}

// fail counts a relay that could not be opened, and returns the reason for the
// caller.
func (r *Relay) fail(node uint16, err error) error {
	err = fmt.Errorf("cannot relay to node %d: %w", node, err)
	r.failed.Add(1)
	r.failures.Log(r.options.Log, err.Error())
	return err
}

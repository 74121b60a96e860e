//go:build linux || darwin || windows

package driver

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/clock/osclock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/calendar"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/pipe"
	"github.com/mortarmq/mortarmq/net/tcp"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/access/audit"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/cluster/nodestatus"
	"github.com/mortarmq/mortarmq/node/cluster/relay"
	"github.com/mortarmq/mortarmq/node/peer"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

const (
	// turnBytesMax limits the bytes from client sockets that one turn gets.
	turnBytesMax = 4 << 20
	// pipeBytesMax limits the additional bytes that one turn gets from
	// in-process clients.
	pipeBytesMax = 1 << 20
	// unauthBytesMax limits the bytes that have been read from unauthenticated
	// connections, but not yet passed to the node.
	unauthBytesMax = 2 << 20
	// dialTimeout is shorter than package peer's own timeout, so that a dial
	// fails first and reports its reason.
	dialTimeout = 2500 * time.Millisecond
)

// storage is the part of osdisk.Disk that the driver uses. Tests wrap it to
// make it stall.
type storage interface {
	disk.Disk
	// ClaimInline reserves the journal's disk queue for a call of RunInline
	// with reqs, which must follow. It returns false if the queue is busy, and
	// the caller then uses Submit.
	ClaimInline(reqs []disk.Request) bool
	// RunInline executes reqs on this goroutine, and then calls keep. If keep
	// returns true, RunInline returns the completions, appended to into.
	// Otherwise it leaves them for Poll.
	RunInline(reqs []disk.Request, into []disk.Completion, keep func() bool) ([]disk.Completion, bool)
	Counters() disk.Counters
	Close() error
}

// Options configure a driver, and the node that it runs.
type Options struct {
	DataDir      string
	ListenClient string // empty for no client port
	ListenPeer   string // empty for a single node
	Node         node.Config
	Log          *slog.Logger
	// Audit, if set, gets the audit records in place of Log.
	Audit *audit.Log
	// PeerTLS and ClientTLS, if set, return the TLS configuration for a new
	// connection. PeerTLS is for both ends of a connection between nodes, and
	// ClientTLS for a client's connection.
	PeerTLS, ClientTLS func() *tls.Config
	// AcceptedMax limits the open client sockets, including those that are
	// being closed. A further connection waits until a socket is closed. So the
	// limit must exceed the connections that the node's sessions allow, which
	// is MaxConnections plus StrangersMin (for unauthenticated connections). 0
	// means no limit.
	AcceptedMax int
	// Pipes lets clients in this process connect without a socket.
	Pipes bool
	// Disk, if it is set, replaces DataDir. Its requests must be complete when
	// Submit returns.
	Disk disk.Disk
}

// Driver drives one node.
type Driver struct {
	log        *slog.Logger
	audit      *audit.Log
	clock      *osclock.Clock
	disk       storage
	net        *tcp.Network
	listener   *tcp.Listener // nil without a client port
	pipes      *pipe.Network // nil without Options.Pipes
	serving    chan struct{}
	peers      *tcp.Listener // nil for a single node
	relay      *relay.Relay  // nil for a single node
	node       core
	nodeStatus *nodestatus.Board
	queries    queryInbox
	calls      calls
	token      loopToken
	loop       *loop          // set by Run; belongs to the holder of the token
	stop       atomic.Int32   // how often Stop was called
	tasks      sync.WaitGroup // the loop goroutine, and goroutines blocked by a stalled disk
	opened     time.Time

	users atomic.Pointer[access.Users] // set by SetUsers, and nil once the node has received them
}

// core is the part of node.Node that the driver uses. If Driver had a field of
// the concrete type, every importer would have to compile all of the node's
// generic containers.
type core interface {
	Turn(now clock.Reading, in []node.Input, out *node.Effects)
	Ready() bool
	Routes() node.Routes
	Linked() []membership.Node
	NodeStatus() (lineage.Info, membership.Detachment)
}

// Open binds the ports, opens the data directory (creating it if it is
// missing), and prepares the node. Run starts the node. Clients that connect
// before the node is ready wait until it is. Errors are worded for the
// operator, and name the obstacle.
func Open(o Options) (*Driver, error) {
	d := &Driver{log: o.Log, clock: osclock.New(), token: newLoopToken(), opened: time.Now(), serving: make(chan struct{}), nodeStatus: nodestatus.NewBoard()}
	d.audit = cmp.Or(o.Audit, audit.To(o.Log))
	d.net = tcp.New(tcp.Options{
		Divert: d.newRelay(&o),
		Wake:   d.token.notify, Arrived: d.runFromReader, StrangerBytes: unauthBytesMax, AcceptedMax: o.AcceptedMax, PeersAcceptedMax: peer.AcceptedMax,
		Refusal: wire.AppendErr(nil, wire.CodeBackpressure, wire.OpNone, session.TextTooMany), PeerLayer: peerLayer(o.PeerTLS, o.Log),
		ClientLayer: clientLayer(o.ClientTLS, o.Log), DialTimeout: dialTimeout,
	})
	var err error
	if o.ListenClient != "" {
		if d.listener, err = d.net.Bind(o.ListenClient, net.PlaneClient); err != nil {
			d.Close()
			return nil, fmt.Errorf("listen_client: %w", err)
		}
	}
	if o.Pipes {
		d.pipes = pipe.NewServer(d.token.notify, tcp.NextID)
	}
	if o.ListenPeer != "" {
		if d.peers, err = d.net.Bind(o.ListenPeer, net.PlanePeer); err != nil {
			d.Close()
			return nil, fmt.Errorf("listen_peer: %w", err)
		}
	}
	if d.disk, err = openStorage(&o, d.token.notify); err != nil {
		d.Close()
		return nil, err
	}
	if o.Node.Session.AdvertisedAddr == "" {
		o.Node.Session.AdvertisedAddr = d.ClientAddr()
	}
	if o.Node.Calendar == nil {
		o.Node.Calendar = new(calendar.Calendar)
	}
	if d.node, err = node.New(o.Node); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// ClientAddr returns the address that clients connect to, if there is one.
func (d *Driver) ClientAddr() string {
	if d.listener == nil {
		return ""
	}
	return d.listener.Addr()
}

// Pipes returns the network for in-process clients, or nil if Options.Pipes is
// not set. Clients may dial after Ready.
func (d *Driver) Pipes() *pipe.Network { return d.pipes }

// Ready is closed when the node has begun to answer clients.
func (d *Driver) Ready() <-chan struct{} { return d.serving }

// refuseClients stops accepting new clients.
func (d *Driver) refuseClients() {
	if d.listener != nil {
		d.listener.Close()
	}
	if d.pipes != nil {
		d.pipes.Refuse()
	}
}

// PeerAddr returns the address that the other nodes of a cluster connect to.
func (d *Driver) PeerAddr() string { return d.peers.Addr() }

// SetUsers replaces the node's users. They apply to all later requests.
func (d *Driver) SetUsers(users *access.Users) {
	d.users.Store(users)
	d.token.notify()
}

// Stop asks the node to drain and exit. A second call ends Run immediately.
func (d *Driver) Stop() {
	d.stop.Add(1)
	d.token.notify()
}

// Run drives the node until it exits. It returns nil after a requested
// shutdown, and otherwise an error that says why the node exited.
func (d *Driver) Run(ctx context.Context) error {
	release := context.AfterFunc(ctx, d.Stop)
	defer release()
	l := newLoop(d)
	d.loop = l
	d.tasks.Go(l.start)
	err := <-l.ended
	l.watch.stop()
	l.timer.Stop()
	return err
}

// Close closes the ports, ends the goroutines and unlocks the data directory.
// It waits for disk requests in flight.
func (d *Driver) Close() {
	d.queries.close()
	if d.relay != nil {
		d.relay.Close()
	}
	d.net.Close()
	if d.pipes != nil {
		d.pipes.Close()
	}
	if d.disk != nil {
		d.disk.Close()
	}
	d.tasks.Wait()
	d.calls.close()
}

//go:build linux || darwin

package gateway_test

import (
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	stdnet "net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/gateway"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/pipe"
	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// faultyWorld is a node and a gateway without sockets and files, so they can
// run in a synctest bubble. Each restarts on its own, because the gateway of a
// follower outlives its leader.
type faultyWorld struct {
	t       *testing.T
	disk    stallingDisk
	node    atomic.Pointer[memoryNode]
	gateway *gateway.Server
	port    atomic.Pointer[memoryPort]

	cutPermille atomic.Int64 // of all reads and writes
}

type memoryNode struct {
	*server.Server
	admin http.Handler
	ended chan error
}

func (w *faultyWorld) drawsCut() bool { return rand.Int64N(1000) < w.cutPermille.Load() }

func (w *faultyWorld) startNode() {
	c, err := config.FromValues(nil)
	if err != nil {
		w.t.Fatal(err)
	}
	c.ListenClient, c.ListenAdmin, c.HTTP.Listen = "", "", ""
	log := slog.New(slog.DiscardHandler)
	s, err := server.Open(c, server.Options{
		Log: log, Pipes: true, Disk: &w.disk, Limits: server.Limits{Segments: 64, Clients: 100, Strangers: 100, Accepted: 300},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	n := &memoryNode{s, admin.Handler(s.Driver, admin.Options{Log: log}), make(chan error, 1)}
	go func() { n.ended <- s.Run(context.Background()) }()
	select {
	case <-s.Ready():
		w.node.Store(n)
	case err := <-n.ended:
		w.t.Fatalf("the node does not start: %v", err)
	}
}

// stopNode drains the node, or lets it lose power with requests under way.
func (w *faultyWorld) stopNode(drains bool) {
	n := w.node.Load()
	if !drains {
		w.disk.isStalled.Store(true)
		time.Sleep(rand.N(300 * time.Millisecond))
		n.Pipes().Close()
		n.Stop() // with the next call it ends at once
	}
	n.Stop()
	if err := <-n.ended; err != nil && drains {
		w.t.Errorf("the node has failed: %v", err)
	}
	n.Close()
	w.disk.Crash(simdisk.PowerLoss)
	w.disk.Restart()
	w.disk.isStalled.Store(false)
}

func (w *faultyWorld) startGateway() {
	port := &memoryPort{dialed: make(chan stdnet.Conn), closed: make(chan struct{})}
	w.gateway = gateway.ServeOn(port, gateway.Options{
		Network: w.newNetwork, MaxConnections: 1000, Log: slog.New(slog.DiscardHandler),
		Admin: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) { w.node.Load().admin.ServeHTTP(out, r) }),
	})
	w.port.Store(port)
}

func (w *faultyWorld) stopGateway(drains bool) {
	if drains {
		w.gateway.Drain()
	}
	w.gateway.Close()
}

// stallingDisk completes requests at once. While it is stalled it still carries
// out half of them, but reports none.
type stallingDisk struct {
	*simdisk.Disk
	isStalled atomic.Bool
}

func (d *stallingDisk) Submit(reqs []disk.Request) {
	d.Disk.Submit(reqs)
	for d.NextDeadline() != clock.Never && (!d.isStalled.Load() || rand.N(2) == 0) {
		d.Advance(d.NextDeadline())
	}
}

func (d *stallingDisk) Poll(into []disk.Completion) []disk.Completion {
	if d.isStalled.Load() {
		return into
	}
	return d.Disk.Poll(into)
}

// cuttingNetwork connects a Go client, also that of the gateway, to the node's
// present process. A cut loses a request or an answer.
type cuttingNetwork struct {
	w     *faultyWorld
	wake  func()
	node  *memoryNode
	pipes []*pipe.Network // one for each process that it has dialed
}

func (w *faultyWorld) newNetwork(wake func()) client.Network {
	return &cuttingNetwork{w: w, wake: wake}
}

func (n *cuttingNetwork) Submit(reqs []net.Request) {
	if node := n.w.node.Load(); node != n.node {
		n.node, n.pipes = node, append(n.pipes, node.Pipes().NewClient(n.wake))
	}
	for _, r := range reqs {
		if r.Kind == net.RequestDial {
			r.Addr = pipe.Addr
		}
		if r.Kind == net.RequestSend && n.w.drawsCut() {
			r.Kind = net.RequestAbort
		}
		n.pipes[len(n.pipes)-1].Submit([]net.Request{r})
	}
}

func (n *cuttingNetwork) Poll(into []net.Event, budget int) []net.Event {
	for _, p := range n.pipes {
		events := slices.DeleteFunc(p.Poll(nil, budget), func(e net.Event) bool {
			isLost := e.Kind == net.EventBytes && n.w.drawsCut()
			if isLost {
				p.Submit([]net.Request{{Kind: net.RequestAbort, Conn: e.Conn}})
			}
			return isLost
		})
		into = append(into, events...)
	}
	return into
}

func (n *cuttingNetwork) Close() error {
	for _, p := range n.pipes {
		p.Close()
	}
	return nil
}

// memoryPort is the listener of a gateway.
type memoryPort struct {
	dialed  chan stdnet.Conn
	closed  chan struct{}
	closing sync.Once
}

func (p *memoryPort) Addr() stdnet.Addr { return &stdnet.TCPAddr{IP: stdnet.IPv4(127, 0, 0, 1)} }

func (p *memoryPort) Accept() (stdnet.Conn, error) {
	select {
	case c := <-p.dialed:
		return c, nil
	case <-p.closed:
		return nil, stdnet.ErrClosed
	}
}

func (p *memoryPort) Close() error {
	p.closing.Do(func() { close(p.closed) })
	return nil
}

func (w *faultyWorld) dialGateway(context.Context, string, string) (stdnet.Conn, error) {
	near, far := stdnet.Pipe()
	port := w.port.Load()
	select {
	case port.dialed <- cuttingConn{far, w}:
		return cuttingConn{near, w}, nil
	case <-port.closed:
		return nil, stdnet.ErrClosed
	}
}

// cuttingConn is an end of an HTTP connection. A cut comes within a write, or
// just after it. The writer may not notice it.
type cuttingConn struct {
	stdnet.Conn
	w *faultyWorld
}

func (c cuttingConn) Write(b []byte) (int, error) {
	if !c.w.drawsCut() {
		return c.Conn.Write(b)
	}
	defer c.Close()
	n, _ := c.Conn.Write(b[:min(len(b), rand.N(2*len(b)+1))])
	if n < len(b) && rand.N(2) == 0 {
		return n, io.ErrClosedPipe
	}
	return len(b), nil
}

func (c cuttingConn) CloseWrite() error { return c.Close() }

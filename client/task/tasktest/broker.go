//go:build linux || darwin || windows

package tasktest

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/disk/memorydisk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/pipe"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

// broker is a real broker in memory, with its only client.
//
// Even an idle broker has timers, and running them for two virtual weeks takes
// too long. So it is frozen while time passes, like a suspended process.
type broker struct {
	client                 *client.Client
	serverGate, clientGate gate
	activity               chan struct{} // wakes a sleep early: see interrupt
}

// startBroker starts a broker and its client, which stop when the test t ends.
func startBroker(t testing.TB) (*broker, error) {
	b := &broker{activity: make(chan struct{}, 1)}
	c, err := config.FromValues(nil)
	if err != nil {
		return nil, err
	}
	c.DataDir, c.ListenClient, c.ListenAdmin, c.HTTP.Listen = "", "", "", ""
	s, err := server.Open(c, server.Options{
		Log: slog.New(slog.DiscardHandler), Pipes: true, Disk: gatedDisk{memorydisk.New(), b},
		Limits: server.Limits{Segments: 256, Clients: 16, Strangers: 16},
	})
	if err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Run(context.Background()) }()
	select {
	case <-s.Ready():
	case err := <-ended:
		s.Close()
		return nil, fmt.Errorf("starting the broker: %w", err)
	}
	t.Cleanup(func() {
		s.Stop()
		s.Stop() // the second call skips the drain and its checkpoint
		<-ended
		s.Close()
	})

	network := func(wake func()) client.Network { return gatedNetwork{s.Pipes().NewClient(wake), b} }
	b.client, err = client.Dial(t.Context(), client.Options{Addrs: []string{pipe.Addr}, Network: network, Seed: 1})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { b.client.Close() })
	return b, nil
}

// sleep freezes the broker and lets up to d of virtual time pass. It returns
// early when a run or the client has something to do. Without runs that could
// use the client, it freezes the client too, which avoids its keepalives.
func (b *broker) sleep(d time.Duration, hasRuns bool) {
	defer b.serverGate.close()()
	if !hasRuns {
		defer b.clientGate.close()()
	}
	select {
	case <-b.activity: // discard a signal from before the sleep
	default:
	}
	select {
	case <-b.activity:
	case <-time.After(d):
	}
}

// interrupt ends a sleep.
func (b *broker) interrupt() {
	select {
	case b.activity <- struct{}{}:
	default:
	}
}

// gate can freeze an event loop. The loop calls pass in each turn, which blocks
// while the gate is closed.
type gate struct{ opened atomic.Pointer[chan struct{}] }

func (g *gate) close() (open func()) {
	opened := make(chan struct{})
	g.opened.Store(&opened)
	return func() { close(opened) }
}

func (g *gate) pass() {
	if opened := g.opened.Load(); opened != nil {
		<-*opened
	}
}

type gatedDisk struct {
	disk.Disk
	broker *broker
}

func (d gatedDisk) Poll(into []disk.Completion) []disk.Completion {
	d.broker.serverGate.pass()
	return d.Disk.Poll(into)
}

type gatedNetwork struct {
	client.Network
	broker *broker
}

func (n gatedNetwork) Poll(into []net.Event, budget int) []net.Event {
	n.broker.clientGate.pass()
	return n.Network.Poll(into, budget)
}

func (n gatedNetwork) Submit(reqs []net.Request) {
	n.Network.Submit(reqs)
	if len(reqs) > 0 {
		n.broker.interrupt()
	}
}

//go:build linux || darwin

package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	stdnet "net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// intruders keep n connections open to a broker that never authenticate, and
// open each again that it closes. They send what might prolong their stay: the
// first nothing, the second half a CONNECT, the third PINGs.
type intruders struct {
	opened atomic.Int64
	tasks  sync.WaitGroup
	gone   atomic.Bool
	mu     sync.Mutex
	conns  map[stdnet.Conn]bool
}

func intrude(addr string, n int) *intruders {
	in := &intruders{conns: map[stdnet.Conn]bool{}}
	hello := (&wire.Connect{ProtocolVersion: wire.Version}).Append(nil)
	sends := [][]byte{nil, hello[:len(hello)-1], bytes.Repeat((&wire.Ping{}).Append(nil), 200)}
	for i := range n {
		in.tasks.Go(func() {
			for !in.gone.Load() {
				in.stay(addr, sends[i%len(sends)])
			}
		})
	}
	return in
}

// stay opens a connection and keeps it until the broker closes it.
func (in *intruders) stay(addr string, send []byte) {
	c, err := stdnet.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return
	}
	defer c.Close()
	in.opened.Add(1)
	in.mu.Lock()
	in.conns[c] = true
	in.mu.Unlock()
	if !in.gone.Load() {
		_, _ = c.Write(send)
		_, _ = io.Copy(io.Discard, c)
	}
	in.mu.Lock()
	delete(in.conns, c)
	in.mu.Unlock()
}

// leave ends all connections.
func (in *intruders) leave() {
	in.gone.Store(true)
	in.mu.Lock()
	for c := range in.conns {
		c.Close()
	}
	in.mu.Unlock()
	in.tasks.Wait()
}

// Goal: connections that never authenticate, that take all places there are and
// come again as soon as they are closed, keep no client out, even if all places
// but a few are taken by other clients. These keep their connections.
func TestIntrudersKeepNobodyOut(t *testing.T) {
	testtime.Slow(t, "it opens connections for seconds")
	p := startAs(t, limited(1024, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--max-connections", "100"))
	p.serving()
	others := connected(t, p, 95)
	in := intrude(p.client, 1000)
	t.Cleanup(in.leave)
	for in.opened.Load() < 2000 {
		time.Sleep(time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	var took []time.Duration
	for i := range 20 {
		begin := time.Now()
		roundTrip(ctx, t, p.client, fmt.Sprint("message ", i))
		took = append(took, time.Since(begin))
		// In each round, or they would be closed for their silence.
		exchangeAll(t, others, (&wire.Ping{}).Append(nil), wire.AppendOKEmpty(nil, wire.OpPing))
	}
	slices.Sort(took)
	t.Logf("%d connections were opened; the clients took %v", in.opened.Load(), took)
	// A stalled disk delays some. Dial bounds how long any is kept out.
	if median := took[len(took)/2]; median > 5*time.Second {
		t.Errorf("half of the clients took %v or more", median)
	}
}

// roundTrip connects, publishes a message, and consumes it.
func roundTrip(ctx context.Context, t *testing.T, addr, value string) {
	t.Helper()
	cl, err := client.Dial(ctx, client.Options{Addrs: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	producer, err := cl.Producer(ctx, "t", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := producer.Publish(ctx, client.Message{Value: []byte(value)}); err != nil {
		t.Fatal(err)
	}
	consumer, err := cl.Consumer(ctx, "t", "g", client.ConsumerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got := make(chan string, 1)
	ended := make(chan error, 1)
	go func() {
		ended <- consumer.Run(ctx, func(_ context.Context, d *client.Delivery) error {
			got <- string(d.Value)
			return nil
		})
	}()
	select {
	case v := <-got:
		if v != value {
			t.Fatalf("%q came instead of %q", v, value)
		}
	case err := <-ended:
		t.Fatal(err)
	}
	if err := consumer.Stop(ctx); err != nil {
		t.Fatal(err)
	}
}

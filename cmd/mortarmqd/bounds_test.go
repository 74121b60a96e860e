//go:build linux || darwin

package main

import (
	"bytes"
	"errors"
	"io"
	stdnet "net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// mib returns the resident memory in MiB.
func (p *process) mib() int { return p.residentKiB() >> 10 }

// serves fails the test if the broker does not serve a new client.
func (p *process) serves() {
	p.t.Helper()
	exchange(p.t, connected(p.t, p, 1)[0], (&wire.Ping{}).Append(nil), wire.AppendOKEmpty(nil, wire.OpPing))
}

// flood writes b again and again. It ends when limit bytes are written, when
// the broker closes the connection, or when it does not read for 200 ms; then
// flood also checks that other clients are served. It returns how much was
// written.
func (p *process) flood(c stdnet.Conn, b []byte, limit int) (n int) {
	p.t.Helper()
	for n < limit {
		if err := c.SetWriteDeadline(time.Now().Add(200 * time.Millisecond)); err != nil {
			p.t.Fatal(err)
		}
		k, err := c.Write(b)
		n += k
		if errors.Is(err, os.ErrDeadlineExceeded) {
			p.serves()
			return n
		}
		if err != nil {
			return n
		}
	}
	return n
}

// Goal: a client that sends requests and reads no answers, before CONNECT or
// after it, costs a few MiB, whatever the answers are.
func TestUnreadAnswers(t *testing.T) {
	p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0")
	hello := (&wire.Connect{ProtocolVersion: wire.Version}).Append(nil)
	ping := (&wire.Ping{}).Append(nil)
	stale := (&wire.Heartbeat{SubscriptionID: 9, MemberID: 1}).Append(nil)
	pull := (&wire.Pull{SubscriptionID: 9, MemberID: 1, MaxMsgs: 1, MaxBytes: 1}).Append(nil)
	lookup := (&wire.Declare{Topic: []byte("t")}).Append(nil)
	for _, tc := range []struct {
		name       string
		first, ask []byte
		most       int // MiB
	}{
		{"PING before CONNECT", nil, ping, 8},
		{"PING", hello, ping, 24},
		{"HEARTBEAT of no member", hello, stale, 32},
		{"PULL of no member", hello, pull, 32},
		{"DECLARE", hello, lookup, 32},
	} {
		before := p.mib()
		c, err := stdnet.Dial("tcp", p.client)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write(tc.first); err != nil {
			t.Fatal(err)
		}
		n := p.flood(c, bytes.Repeat(tc.ask, 20_000), 64<<20)
		grown := p.mib() - before
		t.Logf("%s: %d KiB sent, %d MiB more", tc.name, n>>10, grown)
		if grown > tc.most {
			t.Errorf("%s: %d MiB more, at most %d", tc.name, grown, tc.most)
		}
		c.Close()
	}
	p.serves()
}

// Goal: parts of frames on thousands of connections before CONNECT cost 64 MiB,
// and what any connection costs. A client that sends a whole CONNECT is served.
func TestHalfFramesBeforeConnect(t *testing.T) {
	testtime.Heavy(t)
	p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0")
	p.serves()
	before := p.mib()
	half := append([]byte{0, 1, 5, 0, byte(wire.OpConnect)}, make([]byte, 66_000)...)
	refused := 0
	var conns []stdnet.Conn
	for range *hostileConns * 3 {
		c, err := stdnet.Dial("tcp", p.client)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		if _, err := c.Write(half); err != nil {
			refused++
		}
		conns = append(conns, c)
	}
	p.serves()
	grown := p.mib() - before
	t.Logf("%d connections: %d MiB more", len(conns), grown)
	if limit := 64 + 20*len(conns)>>10; grown > limit {
		t.Errorf("%d MiB more, at most %d", grown, limit)
	}
	told, refusal := 0, make([]byte, 7)
	for _, c := range conns[len(conns)/2:] {
		if _, err := io.ReadFull(c, refusal); err == nil && wire.Op(refusal[4]) == wire.OpErr &&
			wire.Code(uint16(refusal[5])<<8|uint16(refusal[6])) == wire.CodeBackpressure {
			told++
		}
	}
	if told < len(conns)/4 {
		t.Errorf("%d of %d were told", told, len(conns)/2)
	}
}

// Goal: unauthenticated connections connect, send most of the largest frame
// before CONNECT and leave, as fast as they can. They cost no more than their
// bound, take no place of others, and do not starve a client that has
// authenticated: they go on until it has published a hundred times.
func TestShortLivedUnauthenticated(t *testing.T) {
	testtime.Slow(t, "it opens connections for seconds")
	p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0")
	client := connected(t, p, 1)[0]
	exchange(t, client, (&wire.Declare{Topic: []byte("t"), PartitionCount: 1}).Append(nil), (&wire.DeclareResult{}).AppendOK(nil))
	part := append([]byte{0, 1, 8, 0, byte(wire.OpConnect)}, make([]byte, 66_000)...)
	before := p.peakKiB() >> 10
	var tasks sync.WaitGroup
	var came, published atomic.Int64
	const rounds = 50
	client.SetDeadline(time.Now().Add(2 * time.Minute)) // it ends a test in which the client starves
	for range 400 {
		tasks.Go(func() {
			for i := 0; (i < rounds || published.Load() < 100) && t.Context().Err() == nil; i++ {
				c, err := stdnet.DialTimeout("tcp", p.client, time.Minute)
				if err != nil {
					continue // with so many at once the system refuses some
				}
				came.Add(1)
				if i >= rounds {
					c.(*stdnet.TCPConn).SetLinger(0) // or TIME_WAIT would take the last ports of the system
				}
				c.Write(part) // an error means that the broker has closed the connection
				c.Close()
			}
		})
	}
	gone := make(chan struct{})
	go func() { tasks.Wait(); close(gone) }()
	for over := false; !over; published.Add(1) {
		exchange(t, client, (&wire.Pub{TopicID: 1, Value: []byte("m")}).Append(nil), (&wire.PubResult{}).AppendOK(nil))
		select {
		case <-gone:
			over = true
		default:
		}
	}
	p.serves()
	after := p.peakKiB() >> 10
	t.Logf("%d strangers, %d publishes beside them; %d MiB at most before, %d after", came.Load(), published.Load(), before, after)
	if after-before > 112 { // 64 of parts, 18 of input, 8 of connections, and what the collector has not freed
		t.Errorf("%d MiB more", after-before)
	}
	if came.Load() < 10_000 {
		t.Errorf("only %d came", came.Load())
	}
}

// Goal: many authenticated connections that hardly read hold no more
// together than their bound: the broker resets some, and keeps one that reads.
func TestUnreadAnswersTogether(t *testing.T) {
	testtime.Heavy(t)
	p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0")
	reader := connected(t, p, 1)[0]
	asks := bytes.Repeat((&wire.Heartbeat{SubscriptionID: 9, MemberID: 1}).Append(nil), 1000)
	// Small segments keep the system's buffers small.
	dialer := stdnet.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1000)
		})
	}}
	const conns, keptMax = 80, 70 // each is read until it holds 1 MiB
	ended := make(chan struct{}, conns)
	for range conns {
		c, err := dialer.Dial("tcp", p.client)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		go func() {
			_, err := c.Write((&wire.Connect{ProtocolVersion: wire.Version}).Append(nil))
			for err == nil {
				_, err = c.Write(asks)
			}
			ended <- struct{}{}
		}()
		go func() { // just enough that no timeout ends the connection
			for err := error(nil); err == nil; _, err = io.CopyN(io.Discard, c, 128<<10) {
				select {
				case <-time.After(10 * time.Second):
				case <-t.Context().Done(): // later tests look for goroutines that are left
					return
				}
			}
		}()
	}
	for range conns - keptMax {
		select {
		case <-ended:
		case <-time.After(2 * time.Minute):
			t.Fatalf("the broker keeps more than %d of the connections", keptMax)
		}
		exchange(t, reader, (&wire.Ping{}).Append(nil), wire.AppendOKEmpty(nil, wire.OpPing))
	}
	t.Logf("%d MiB at most", p.peakKiB()>>10)
}

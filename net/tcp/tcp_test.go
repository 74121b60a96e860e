package tcp

import (
	"fmt"
	stdnet "net"
	"runtime"
	"testing"

	"go.uber.org/goleak"

	"github.com/mortarmq/mortarmq/net"
)

// Goal: no test leaves a goroutine behind.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Goal: a reader that has bytes to report does so before it discards what
// follows, which may never end.
func TestReportsBeforeDiscarding(t *testing.T) {
	for _, set := range []func(*conn){
		func(c *conn) { c.closing = true },
		func(c *conn) { c.writeBroken, c.paused = true, true },
	} {
		l, err := stdnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		peer, err := stdnet.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		s, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := peer.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if err := peer.(*stdnet.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		raw, err := s.(*stdnet.TCPConn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		c := newConn(New(Options{}), 1, net.PlaneClient)
		c.socket, c.raw = s.(*stdnet.TCPConn), raw
		set(c)
		r := reader{c: c, unreported: true}
		r.begin()
		if !r.next() || r.err != nil {
			t.Fatal(r.err)
		}
		if n, err := s.Read(make([]byte, 2)); n != 1 {
			t.Error("the byte was thrown away first", err)
		}
		l.Close()
		peer.Close()
		s.Close()
	}
}

// Goal, invariant 1 of the package: an idle connection holds one goroutine and
// no block, also after it was used.
func TestIdleConnectionsAreCheap(t *testing.T) {
	n, addr, woken := opened(t, Options{})
	before := runtime.NumGoroutine()
	const k = 500
	sockets, ids := dialled(t, n, addr, woken, k)
	if n.ConnCount() != k {
		t.Errorf("ConnCount is %d", n.ConnCount())
	}
	for _, s := range sockets {
		s.Write([]byte("hello"))
	}
	for got := 0; got < k*5; {
		<-woken
		for _, e := range n.Poll(nil, 1<<20) {
			got += len(e.Data)
		}
	}
	n.Submit([]net.Request{ // two sends that are copied together
		{Kind: net.RequestSend, Conn: ids[0], Data: []byte("a")},
		{Kind: net.RequestSend, Conn: ids[0], Data: []byte("b")},
	})
	n.Poll(nil, 0)
	for runtime.NumGoroutine()-before > k { // a writer may be about to end
		runtime.Gosched()
	}
	for n.blocks.out.Load() > 0 { // a reader may be about to return its block
		runtime.Gosched()
	}
}

// Goal: the sends of one Submit to one connection become one write, whatever is
// between them.
func TestGather(t *testing.T) {
	n, addr, woken := opened(t, Options{})
	sockets, ids := dialled(t, n, addr, woken, 2)
	writes := 0
	try := n.sends.tryWriteFunc
	n.sends.tryWriteFunc = func(fd uintptr) bool { writes++; return try(fd) }
	var reqs []net.Request
	for i := range 50 {
		for _, id := range ids {
			reqs = append(reqs, net.Request{Kind: net.RequestSend, Conn: id, Data: []byte{byte(i)}})
		}
	}
	n.Submit(reqs)
	if writes != 2 {
		t.Errorf("%d writes for 2 connections", writes)
	}
	for _, s := range sockets {
		b := make([]byte, 50)
		for got := 0; got < 50; {
			k, err := s.Read(b[got:])
			if err != nil {
				t.Fatal(err)
			}
			got += k
		}
		for i := range b {
			if int(b[i]) != i {
				t.Fatalf("byte %d is %d", i, b[i])
			}
		}
	}
}

// Goal: Close ends listeners, dials, readers and writers, and the Closed events
// can still be polled.
func TestCloseJoins(t *testing.T) {
	n, addr, woken := opened(t, Options{})
	_, ids := dialled(t, n, addr, woken, 3)
	n.Submit([]net.Request{
		{Kind: net.RequestSend, Conn: ids[0], Data: make([]byte, 16<<20)},
		{Kind: net.RequestPauseRead, Conn: ids[1]},
		{Kind: net.RequestSend, Conn: ids[2], Data: make([]byte, 16<<20)},
		{Kind: net.RequestClose, Conn: ids[2]},
		{Kind: net.RequestDial, Conn: 1, Addr: nowhere(t)},
	})
	n.Close()
	n.Submit([]net.Request{{Kind: net.RequestDial, Conn: 2, Addr: addr}, {Kind: net.RequestSend, Conn: ids[0], Data: []byte("x")}})
	closed := map[net.ConnID]bool{}
	for _, e := range n.Poll(nil, 1<<20) {
		if e.Kind == net.EventClosed {
			closed[e.Conn] = true
		}
	}
	if len(closed) != 4 || n.ConnCount() != 0 {
		t.Errorf("closed %v, %d left", closed, n.ConnCount())
	}
}

// BenchmarkRoundTrip measures a message from Submit to Poll, for one and for
// many connections in one submission.
func BenchmarkRoundTrip(b *testing.B) {
	for _, k := range []int{1, 64} {
		b.Run(fmt.Sprint(k), func(b *testing.B) {
			n, addr, woken := opened(b, Options{})
			var reqs []net.Request
			var events []net.Event
			for i := range k {
				n.Submit([]net.Request{{Kind: net.RequestDial, Conn: net.ConnID(i + 1), Addr: addr}})
				reqs = append(reqs, net.Request{Kind: net.RequestSend, Conn: net.ConnID(i + 1), Data: make([]byte, 200)})
			}
			for open := 0; open < 2*k; {
				<-woken
				events = n.Poll(events[:0], 1<<20)
				open += len(events)
			}
			b.ReportAllocs()
			for b.Loop() {
				n.Submit(reqs)
				for got := 0; got < 200*k; {
					<-woken
					events = n.Poll(events[:0], 1<<20)
					for _, e := range events {
						got += len(e.Data)
					}
				}
			}
			b.ReportMetric(float64(b.N*k)/b.Elapsed().Seconds(), "messages/s")
		})
	}
}

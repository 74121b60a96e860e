package tcp

import (
	"context"
	stdnet "net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/net"
)

// nameServer answers for peer.test with 127.0.0.1, and knows no other name.
// While it holds, its answers wait.
type nameServer struct {
	socket stdnet.PacketConn
	asked  chan struct{}

	mu    sync.Mutex
	holds bool
	held  []func()
}

// newNameServer returns the only name server of the networks that the test
// makes from now on.
func newNameServer(t *testing.T) *nameServer {
	socket, err := stdnet.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	asked, wake := waker()
	s := &nameServer{socket: socket, asked: asked}
	before := stdnet.DefaultResolver
	stdnet.DefaultResolver = &stdnet.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (stdnet.Conn, error) {
		return stdnet.DialUDP("udp", nil, socket.LocalAddr().(*stdnet.UDPAddr))
	}}
	var serving sync.WaitGroup
	serving.Go(func() {
		for s.serveOne() {
			wake()
		}
	})
	t.Cleanup(func() {
		stdnet.DefaultResolver = before
		s.hold(false)
		socket.Close()
		serving.Wait()
	})
	return s
}

// serveOne answers one query (RFC 1035, 4.1).
func (s *nameServer) serveOne() bool {
	b := make([]byte, 512)
	_, from, err := s.socket.ReadFrom(b)
	if err != nil {
		return false
	}
	nameEnd := 12 + slices.Index(b[12:], 0)
	b = b[:nameEnd+5] // the header and the question
	copy(b[2:], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0})
	switch {
	case string(b[12:nameEnd]) != "\x04peer\x04test":
		b[3] |= 3 // no such name
	case b[nameEnd+2] == 1: // type A
		b[7] = 1
		b = append(b, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1)
	}
	answer := func() { s.socket.WriteTo(b, from) }
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holds {
		s.held = append(s.held, answer)
	} else {
		answer()
	}
	return true
}

func (s *nameServer) hold(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, answer := range s.held {
		answer()
	}
	s.holds, s.held = on, nil
}

// dialOutcome dials, and returns the connection's Opened or Closed.
func dialOutcome(n *Network, woken chan struct{}, id net.ConnID, addr string) net.Event {
	n.Submit([]net.Request{{Kind: net.RequestDial, Conn: id, Addr: addr}})
	for {
		for _, e := range n.Poll(nil, 1<<20) {
			if e.Conn == id {
				return e
			}
		}
		<-woken
	}
}

// Goal: a name server that is slower than a dial may be does not block dials.
// The answer to a dial that was given up serves the next ones.
func TestSlowNameServer(t *testing.T) {
	server := newNameServer(t)
	n, addr, woken := opened(t, Options{})
	addr = strings.Replace(addr, "127.0.0.1", "peer.test.", 1)
	server.hold(true)
	n.Submit([]net.Request{{Kind: net.RequestDial, Conn: 1, Addr: addr}})
	<-server.asked
	l, _ := n.names.begin("peer.test.")
	n.Submit([]net.Request{{Kind: net.RequestAbort, Conn: 1}})
	server.hold(false)
	<-l.done
	server.hold(true)
	for id := net.ConnID(2); id <= 3; id++ {
		if e := dialOutcome(n, woken, id, addr); e.Kind != net.EventOpened {
			t.Fatalf("%+v", e)
		}
	}
	n.names.mu.Lock()
	n.names.hosts["peer.test."].answeredAt = time.Now().Add(-2 * answerAgeMax)
	n.names.mu.Unlock()
	if _, last := n.names.begin("peer.test."); last != nil {
		t.Errorf("an old answer is used: %v", last)
	}
}

// Goal: a dial that fails says why.
func TestDialReason(t *testing.T) {
	server := newNameServer(t)
	n, _, woken := opened(t, Options{})
	closed := nowhere(t)
	for i, c := range []struct{ addr, want string }{
		{closed, "refused"},
		{strings.Replace(closed, "127.0.0.1", "peer.test.", 1), "refused"},
		{"other.test.:1", "the name other.test. is unknown"},
		{"127.0.0.1", "missing port"},
	} {
		if e := dialOutcome(n, woken, net.ConnID(i+1), c.addr); e.Cause != net.CauseRefused || !strings.Contains(e.Reason, c.want) {
			t.Errorf("%s: %+v", c.addr, e)
		}
	}
	server.hold(true)
	hasty, _, woken := opened(t, Options{DialTimeout: 10 * time.Millisecond})
	if e := dialOutcome(hasty, woken, 1, "peer.test.:1"); e.Reason != "the name server has not answered for peer.test." {
		t.Errorf("%+v", e)
	}
}

// Goal: a host is reached at its second address if the first one fails.
func TestDialFirst(t *testing.T) {
	_, addr, _ := opened(t, Options{})
	_, port, _ := stdnet.SplitHostPort(addr)
	listens := stdnet.IPAddr{IP: stdnet.IPv4(127, 0, 0, 1)}
	socket, err := dialFirst(t.Context(), []stdnet.IPAddr{{IP: stdnet.IPv6loopback}, listens, listens}, port)
	if err != nil {
		t.Fatal(err)
	}
	socket.Close()
}

// Goal: successive dials begin with each node behind a name, in whatever order
// the name server lists them. One machine keeps its preferred family.
func TestRotate(t *testing.T) {
	a, b := stdnet.IPAddr{IP: stdnet.IPv4(127, 0, 0, 1)}, stdnet.IPAddr{IP: stdnet.IPv4(127, 0, 0, 2)}
	v6 := stdnet.IPAddr{IP: stdnet.IPv6loopback}
	for name, c := range map[string]struct{ answers, want [][]stdnet.IPAddr }{
		"fixed":       {[][]stdnet.IPAddr{{a, b}, {a, b}, {a, b}}, [][]stdnet.IPAddr{{a, b}, {b, a}, {a, b}}},
		"round robin": {[][]stdnet.IPAddr{{a, b}, {b, a}}, [][]stdnet.IPAddr{{a, b}, {b, a}}},
		"dual stack":  {[][]stdnet.IPAddr{{a, v6}, {a, v6}}, [][]stdnet.IPAddr{{a, v6}, {a, v6}}},
	} {
		s := names{hosts: map[string]*host{name: {}}}
		for i, answer := range c.answers {
			if got := s.rotate(name, answer); !reflect.DeepEqual(got, c.want[i]) {
				t.Errorf("%s: dial %d tries %v", name, i, got)
			}
		}
	}
}

package tcp

import (
	stdnet "net"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/net"
)

// waker returns a function for Options.Wake and the channel on which its calls
// arrive.
func waker() (woken chan struct{}, wake func()) {
	woken = make(chan struct{}, 1)
	return woken, func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	}
}

// opened returns a network that listens, its address, and the channel of its
// Wake calls.
func opened(t testing.TB, options Options) (*Network, string, chan struct{}) {
	t.Helper()
	woken, wake := waker()
	options.Wake = wake
	n := New(options)
	t.Cleanup(func() { n.Close() })
	addr, err := n.Listen("127.0.0.1:0", net.PlaneClient)
	if err != nil {
		t.Fatal(err)
	}
	return n, addr, woken
}

// nowhere returns an address without a listener.
func nowhere(t testing.TB) string { return testkit.FreeAddr(t) }

// dialled opens k plain sockets to addr and waits until the network has polled
// them.
func dialled(t testing.TB, n *Network, addr string, woken chan struct{}, k int) ([]stdnet.Conn, []net.ConnID) {
	t.Helper()
	var sockets []stdnet.Conn
	var ids []net.ConnID
	for range k {
		s, err := stdnet.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		sockets = append(sockets, s)
	}
	for len(ids) < k {
		<-woken
		for _, e := range n.Poll(nil, 1<<20) {
			if e.Kind == net.EventOpened {
				ids = append(ids, e.Conn)
			}
		}
	}
	slices.Sort(ids) // they are accepted in order, and opened in any
	return sockets, ids
}

// unpolled returns how many bytes of all connections wait to be polled.
func (n *Network) unpolled() (sum int) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	n.inbox.mu.Lock()
	defer n.inbox.mu.Unlock()
	for _, c := range n.conns {
		sum += c.flow.unpolled
	}
	return sum
}

// accepts is a listener whose accepts go through a hook.
type accepts struct {
	*stdnet.TCPListener
	hook func(accept func() (*stdnet.TCPConn, error)) (*stdnet.TCPConn, error)
}

func (a accepts) AcceptTCP() (*stdnet.TCPConn, error) { return a.hook(a.TCPListener.AcceptTCP) }

var errNoDescriptor = &stdnet.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}

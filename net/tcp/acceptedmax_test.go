package tcp

import (
	"bytes"
	"io"
	stdnet "net"
	"runtime"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/net"
)

// Goal: a connection beyond AcceptedMax waits, and causes no event, until
// another one has ended. None that the program uses is closed for it.
func TestAcceptedMax(t *testing.T) {
	n, addr, woken := opened(t, Options{StrangerBytes: 1 << 20, AcceptedMax: 2})
	testTwoPlaces(t, n, addr, woken)
	n, addr, woken = openedForPeers(t, Options{AcceptedMax: 1, PeersAcceptedMax: 2})
	testTwoPlaces(t, n, addr, woken)
}

func testTwoPlaces(t *testing.T, n *Network, addr string, woken chan struct{}) {
	sockets, ids := dialled(t, n, addr, woken, 2)
	third, err := stdnet.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer third.Close()
	n.awaitFull()
	if events := n.Poll(nil, 1<<20); len(events) != 0 || n.ConnCount() != 2 {
		t.Errorf("%+v, %d connections", events, n.ConnCount())
	}
	n.Submit([]net.Request{{Kind: net.RequestSend, Conn: ids[1], Data: []byte("b")}})
	b := make([]byte, 1)
	if _, err := io.ReadFull(sockets[1], b); err != nil {
		t.Fatal(err)
	}
	sockets[0].Close()
	var kinds []net.EventKind
	for len(kinds) < 2 {
		<-woken
		for _, e := range n.Poll(nil, 1<<20) {
			kinds = append(kinds, e.Kind)
		}
	}
	// The place is free before Closed is posted, so Opened may come first.
	if !slices.Contains(kinds, net.EventClosed) || !slices.Contains(kinds, net.EventOpened) {
		t.Errorf("%v", kinds)
	}
}

// awaitFull waits until an accept loop waits for a place.
func (n *Network) awaitFull() {
	for waiting := false; !waiting; runtime.Gosched() {
		n.mu.Lock()
		waiting = n.waitingAccepts > 0
		n.mu.Unlock()
	}
}

// Goal: a connection that the program has closed makes room at once, though its
// peer does not end its side. The peer gets all that was sent before.
func TestDrainMakesRoom(t *testing.T) {
	n, addr, woken := opened(t, Options{AcceptedMax: 1})
	sockets, ids := dialled(t, n, addr, woken, 1)
	socket, id := sockets[0], ids[0]
	for range 100 { // each drain would take DrainMillis
		next, err := stdnet.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer next.Close()
		n.awaitFull()
		n.Submit([]net.Request{{Kind: net.RequestSend, Conn: id, Data: []byte("too many")}, {Kind: net.RequestClose, Conn: id}})
		if got, err := io.ReadAll(socket); err != nil || !bytes.Equal(got, []byte("too many")) {
			t.Fatalf("%q, %v", got, err)
		}
		for was := id; id == was; {
			<-woken
			for _, e := range n.Poll(nil, 1<<20) {
				if e.Kind == net.EventOpened {
					id = e.Conn
				}
			}
		}
		socket = next
	}
}

package quic

import (
	"context"
	"io"
	"testing"
	"time"

	quicgo "github.com/quic-go/quic-go"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: the library has the private fields that acked.go reads. If this fails
// after an upgrade, adapt acked.go. Without them Shutdown waits for its whole
// timeout with peers of other implementations.
func TestLibraryHasAckedFields(t *testing.T) {
	if !ackedFields.known {
		t.Fatal("quic-go has changed")
	}
}

// multiStreamPair returns a connection to another implementation that admits
// more than one stream and window unread bytes, and the peer's stream. The peer
// is the server if clientIsOurs.
func multiStreamPair(t *testing.T, clientIsOurs bool, window uint64) (*Conn, *quicgo.Stream) {
	t.Helper()
	server, client := certificates()
	conf := &quicgo.Config{
		MaxIncomingStreams: 100, InitialStreamReceiveWindow: window, MaxStreamReceiveWindow: window,
		InitialConnectionReceiveWindow: 1 << 20, MaxConnectionReceiveWindow: 1 << 20,
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	if !clientIsOurs {
		l, err := Listen("127.0.0.1:0", server, ListenOptions{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		peer, err := quicgo.DialAddr(ctx, l.Addr().String(), client, conf)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = peer.CloseWithError(0, "") })
		stream, err := peer.OpenStream()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		i, err := l.Accept(ctx)
		if err != nil {
			t.Fatal(err)
		}
		c, err := i.Stream(ctx)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c, stream
	}
	l, err := quicgo.ListenAddr("127.0.0.1:0", server, conf)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	c, err := Dial(ctx, l.Addr().String(), client, Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if _, err := c.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	peer, err := l.Accept(ctx)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := peer.AcceptStream(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(stream, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return c, stream
}

// Goal: what a peer of another implementation has acknowledged counts as taken,
// even if it never ends its direction. Nothing counts as taken while a rest
// waits for the peer to read, or after the peer stopped reading.
func TestWaitAcked(t *testing.T) {
	testtime.Waits(t)
	const window = 2000
	for _, clientIsOurs := range []bool{true, false} {
		for _, c := range []struct {
			name  string
			bytes int
			peer  func(s *quicgo.Stream)
			taken bool
		}{
			{"within the window", window / 2, func(*quicgo.Stream) {}, true},
			{"read in the end", window + 500, func(s *quicgo.Stream) { _, _ = io.Copy(io.Discard, s) }, true},
			{"never read", window + 500, func(*quicgo.Stream) {}, false},
			{"refused", window + 500, func(s *quicgo.Stream) { s.CancelRead(0) }, false},
		} {
			t.Run(c.name, func(t *testing.T) {
				own, peer := multiStreamPair(t, clientIsOurs, window)
				if _, err := own.Write(make([]byte, c.bytes)); err != nil {
					t.Fatal(err)
				}
				if err := own.CloseWrite(); err != nil {
					t.Fatal(err)
				}
				read := make(chan struct{})
				go func() {
					defer close(read)
					c.peer(peer)
				}()
				wait := time.Minute
				if !c.taken {
					wait = 300 * time.Millisecond // it is not taken, however long the test waits
				}
				ctx, cancel := context.WithTimeout(t.Context(), wait)
				defer cancel()
				if got := own.WaitAcked(ctx); got != c.taken {
					t.Errorf("our client %v: acknowledged %v", clientIsOurs, got)
				}
				<-read
			})
		}
	}
}

// Goal: WaitAcked returns false for a peer that keeps to one stream, whatever
// it has acknowledged, because such a peer has to end its own direction.
func TestWaitAckedOfAOneStreamPeer(t *testing.T) {
	server, client := certificates()
	l, err := Listen("127.0.0.1:0", server, ListenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := Dial(t.Context(), l.Addr().String(), client, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	i, err := l.Accept(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s, err := i.Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, own := range []*Conn{c, s} {
		if err := own.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if own.WaitAcked(t.Context()) {
			t.Error("the peer has not read anything")
		}
	}
}

// Goal: when a peer of another implementation closes, Settle returns true only
// if it had acknowledged everything.
func TestSettleWhenThePeerCloses(t *testing.T) {
	const window = 2000
	for _, clientIsOurs := range []bool{true, false} {
		for _, c := range []struct {
			bytes int
			taken bool
		}{{window / 2, true}, {window + 500, false}} {
			own, _ := multiStreamPair(t, clientIsOurs, window)
			if _, err := own.Write(make([]byte, c.bytes)); err != nil {
				t.Fatal(err)
			}
			if err := own.CloseWrite(); err != nil {
				t.Fatal(err)
			}
			if c.taken && !own.waitStreamAcked(t.Context()) {
				t.Fatal("what fits the window is not acknowledged")
			}
			_ = own.conn.CloseWithError(0, "") // looks like the peer's close at this end
			if got := own.Settle(t.Context()); got != c.taken {
				t.Errorf("our client %v, %d bytes: settled %v", clientIsOurs, c.bytes, got)
			}
		}
	}
}

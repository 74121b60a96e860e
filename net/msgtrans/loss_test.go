package msgtrans

import (
	"context"
	"errors"
	"fmt"
	stdnet "net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: Shutdown reports packets that were accepted for sending and lost: after
// a reset during the drain, and after a close that left packets unwritten.
func TestShutdownReportsLoss(t *testing.T) {
	for name, lose := range map[string]func(c *stdnet.TCPConn, own *Conn){
		"reset by the peer": func(c *stdnet.TCPConn, _ *Conn) { _ = c.SetLinger(0); _ = c.Close() },
		"closed here":       func(_ *stdnet.TCPConn, own *Conn) { _ = own.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			noLeaks(t)
			sock, err := stdnet.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer sock.Close()
			accepted := make(chan *stdnet.TCPConn, 1)
			go func() {
				c, err := sock.Accept()
				if err == nil {
					accepted <- c.(*stdnet.TCPConn)
				}
				close(accepted)
			}()
			draining := make(chan struct{})
			c := dial(t, "tcp://"+sock.Addr().String(), ClientOptions{Reconnect: Backoff{Disabled: true}, Options: Options{OnEvent: func(e Event) {
				if e.Kind == EventDraining {
					close(draining)
				}
			}}})
			own := c.Conn()
			for range 15 { // more than the system buffers
				if err := c.Send(t.Context(), Message{Payload: make([]byte, 1<<20)}); err != nil {
					t.Fatal(err)
				}
			}
			ended := make(chan error, 1)
			go func() { ended <- c.Shutdown(t.Context()) }()
			wait(t, draining, "the drain")
			peer := wait(t, accepted, "the peer's end")
			lose(peer, own)
			err = wait(t, ended, "the end of Shutdown")
			if !errors.Is(err, ErrRemote) && !errors.Is(err, ErrClosed) {
				t.Fatalf("15 messages were accepted and lost: %v", err)
			}
			var e *Error
			if !errors.As(err, &e) || e.Unwritten < 1 || e.Unwritten > 15 || e.Op != "shutdown" ||
				!strings.Contains(err.Error(), fmt.Sprintf(" %d packets", e.Unwritten)) {
				t.Errorf("%v; unwritten %d", err, e.Unwritten)
			}
			_ = peer.Close()
		})
	}
}

// Goal: Shutdown also counts the unwritten packets when its context ends, by a
// timeout or by a cancellation.
func TestShutdownCutShortCountsTheUnwritten(t *testing.T) {
	for name, end := range map[string]func(context.Context) (context.Context, context.CancelFunc){
		"cancelled": context.WithCancel,
		"too late":  func(ctx context.Context) (context.Context, context.CancelFunc) { return context.WithTimeout(ctx, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			noLeaks(t)
			release := make(chan struct{})
			addr := rawPeer(t, TCP, func(link) { <-release }) // reads nothing
			defer close(release)
			c := dial(t, addr, ClientOptions{Reconnect: Backoff{Disabled: true}})
			for range 15 {
				if err := c.Send(t.Context(), Message{Payload: make([]byte, 1<<20)}); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := end(t.Context())
			cancel()
			err := c.Shutdown(ctx)
			if !errors.Is(err, ctx.Err()) {
				t.Errorf("%v", err)
			}
			var e *Error
			if !errors.As(err, &e) || e.Unwritten < 1 || e.Unwritten > 15 || e.Timeout() != (name == "too late") {
				t.Errorf("%+v", err)
			}
		})
	}
}

// Goal: Shutdown reports a possible loss if the peer does not end its side
// within DrainTimeout.
func TestShutdownReportsAPeerThatDoesNotEnd(t *testing.T) {
	noLeaks(t)
	release := make(chan struct{})
	addr := rawPeer(t, TCP, func(link) { <-release })
	defer close(release)
	c := dial(t, addr, ClientOptions{Options: Options{DrainTimeout: 1}})
	if err := c.Send(t.Context(), Message{}); err != nil {
		t.Fatal(err)
	}
	wantKind(t, c.Shutdown(t.Context()), ErrTimeout)
}

// Goal: two ends that shut down at the same time lose nothing of what each
// still sends, and both report success.
func TestSimultaneousShutdown(t *testing.T) {
	testtime.Heavy(t)
	for _, tr := range allTransports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			const messages = 60
			for round := range testtime.Size(4, 10) {
				var fromClient, fromServer atomic.Int64
				opened := make(chan *Conn, 1)
				s, addr := serve(t, tr, ServerOptions{Options: Options{
					OnMessage: func(context.Context, *Conn, Message) { fromClient.Add(1) },
					OnEvent: func(e Event) {
						if e.Kind == EventOpened {
							opened <- e.Conn
						}
					},
				}})
				count := func(context.Context, *Conn, Message) { fromServer.Add(1) }
				c := dial(t, addr, ClientOptions{Reconnect: Backoff{Disabled: true}, Options: Options{OnMessage: count}})
				ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
				if err := c.Send(ctx, Message{}); err != nil {
					t.Fatal(err)
				}
				sc := wait(t, opened, "the server's end")
				send := func(c *Conn, n int) {
					for range n {
						if err := c.Send(ctx, Message{Payload: make([]byte, 100_000)}); err != nil {
							t.Error(err)
						}
					}
				}
				send(sc, messages)
				back := messages * (round % 2) // in every other round the client has nothing left to send
				send(c.Conn(), back)
				var both sync.WaitGroup
				for _, end := range []func(context.Context) error{sc.Shutdown, c.Shutdown} {
					both.Go(func() {
						if err := end(ctx); err != nil {
							t.Errorf("round %d: %v", round, err)
						}
					})
				}
				both.Wait()
				wantKind(t, sc.Err(), ErrClosed)
				wantKind(t, c.Err(), ErrClosed)
				// An end that has nothing left to wait for may discard what
				// arrives.
				if n := fromServer.Load() + int64(c.Stats().Discarded); n != messages {
					t.Errorf("round %d: %d of %d messages came to the client", round, n, messages)
				}
				if n := fromClient.Load() + int64(s.Stats().Discarded); n != int64(back)+1 {
					t.Errorf("round %d: %d of %d messages came to the server", round, n, back+1)
				}
				cancel()
				_ = s.Close()
			}
		})
	}
}

// Goal: after the peer has ended its side, the ids continue. Requests that are
// not sent yet are refused, because they cannot be answered.
func TestIdsGoOnAfterHalfClose(t *testing.T) {
	for _, tr := range transports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			const messages, size = 12, 2 << 20
			opened := make(chan *Conn, 1)
			draining := make(chan struct{})
			limits := Limits{PacketBytes: size + 100}
			s, addr := serve(t, tr, ServerOptions{Options: Options{SendPackets: 2, DrainTimeout: testTimeout, Limits: limits, OnEvent: func(e Event) {
				switch e.Kind {
				case EventOpened:
					opened <- e.Conn
				case EventDraining:
					close(draining)
				}
			}}})
			set := s.opts.settingsFor(tr)
			_, set.TLS = certificates()
			l := rawDial(t, addr, set)
			sendRaw(t, l, one(t, tr, &Packet{Type: TypeOneWay, ID: 1}))
			c := wait(t, opened, "the server's end")
			var senders sync.WaitGroup
			var accepted atomic.Int32
			for range messages {
				senders.Go(func() {
					if err := c.Send(t.Context(), Message{Payload: make([]byte, size)}); err != nil {
						t.Error(err)
					}
					accepted.Add(1)
				})
			}
			// More than any transport buffers, so some senders wait until the
			// peer reads.
			waitUntil(t, "the queue is full", func() bool {
				c.mu.Lock()
				defer c.mu.Unlock()
				return len(c.out.waiters) > 0 && len(c.out.waiters)+int(accepted.Load()) == messages
			})
			asked := make(chan error, 1)
			go func() {
				_, err := c.Request(t.Context(), Message{})
				asked <- err
			}()
			waitUntil(t, "the request waits", func() bool {
				c.mu.Lock()
				defer c.mu.Unlock()
				return slices.ContainsFunc(c.out.waiters, func(w *waiter) bool { return w.call != nil })
			})
			if err := l.finish(); err != nil {
				t.Fatal(err)
			}
			wait(t, draining, "the drain")
			wantKind(t, wait(t, asked, "the end of the request"), ErrClosed)
			var p puller
			for n := range messages {
				if got, err := p.next(l); err != nil || got.Type != TypeOneWay || got.ID != MessageID(n+1) {
					t.Fatalf("packet %d is of type %d with id %d, %v", n, got.Type, got.ID, err)
				}
			}
			senders.Wait()
			if err := drainLink(l); err != nil {
				t.Fatal(err)
			}
			l.abort(&Error{Op: "test", Kind: ErrClosed})
		})
	}
}

// Goal: Shutdown reports a loss if the peer closed before the last packets
// reached it, even if its stream ended between two packets.
func TestShutdownReportsWhatReachedNobody(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells")
	}
	for _, tr := range []Transport{TCP, WS} {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			hungUp := make(chan struct{})
			addr := rawPeer(t, tr, func(l link) {
				for n := range 3 {
					sendRaw(t, l, one(t, tr, &Packet{Type: TypeOneWay, ID: MessageID(n + 1)}))
				}
				l.abort(&Error{Op: "test", Kind: ErrClosed})
				close(hungUp)
			})
			entered, release := make(chan struct{}, 3), make(chan struct{})
			c := dial(t, addr, ClientOptions{Reconnect: Backoff{Disabled: true}, Options: Options{InboundPackets: 1, OnMessage: func(context.Context, *Conn, Message) {
				entered <- struct{}{}
				<-release // nothing is read meanwhile, so the end is not noticed
			}}})
			own := c.Conn()
			wait(t, entered, "a handler")
			wait(t, hungUp, "the peer's end")
			if err := own.Send(t.Context(), Message{}); err != nil {
				t.Fatal(err)
			}
			waitUntil(t, "the message is written", func() bool { return own.Stats().PacketsOut == 1 })
			shut := make(chan error, 1)
			go func() { shut <- own.Shutdown(t.Context()) }()
			close(release)
			if err := wait(t, shut, "the end of Shutdown"); !errors.Is(err, ErrRemote) {
				t.Fatalf("a lost message was not reported: %v", err)
			}
		})
	}
}

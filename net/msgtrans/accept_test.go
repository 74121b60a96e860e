package msgtrans

import (
	"context"
	"errors"
	stdnet "net"
	"sync/atomic"
	"testing"
	"time"
)

// Goal: the Accept hook gets what Peer promises and may refuse, and the client
// learns of the refusal.
func TestAcceptHook(t *testing.T) {
	for _, tr := range allTransports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			var asked atomic.Int64
			_, addr := serve(t, tr, ServerOptions{
				Options: Options{OnRequest: echo},
				Accept: func(_ context.Context, p *Peer) error {
					asked.Add(1)
					if p.Transport != tr || p.Remote == nil || p.Local == nil {
						t.Errorf("%+v", p)
					}
					if secure := tr == TCPS || tr == WSS || tr == QUIC; (p.TLS != nil) != secure {
						t.Errorf("TLS state %v", p.TLS)
					}
					if tr.webSocket() {
						if p.URL.Path != "/msgtrans" || p.Header.Get("Sec-WebSocket-Protocol") != Subprotocol || p.First != nil {
							t.Errorf("%+v", p)
						}
						if p.URL.Query().Get("token") == "good" {
							return nil
						}
					} else if p.First.Type == TypeRequest && string(p.First.Payload) == "good" {
						return nil
					}
					return errors.New("the token is not good")
				},
			})
			use := func(token string) error {
				_, conf := certificates()
				a := addr
				if tr.webSocket() {
					a += "?token=" + token
				}
				c, err := Dial(t.Context(), a, ClientOptions{Options: Options{TLS: conf}, Reconnect: Backoff{Disabled: true}})
				if err != nil {
					return err
				}
				defer func() {
					if err := c.Shutdown(t.Context()); err != nil {
						t.Error(err)
					}
				}()
				m, err := c.Request(t.Context(), Message{Payload: []byte(token)})
				if err == nil && string(m.Payload) != token {
					t.Errorf("%q came back", m.Payload)
				}
				return err
			}
			if err := use("good"); err != nil {
				t.Fatal(err)
			}
			err := use("bad")
			switch {
			case tr == TCP || tr == TCPS: // TCP cannot transmit the reason
				if !errors.Is(err, ErrClosed) && !errors.Is(err, ErrRemote) {
					t.Fatal(err)
				}
			default:
				wantKind(t, err, ErrRefused)
			}
			if asked.Load() != 2 {
				t.Fatalf("asked %d times", asked.Load())
			}
		})
	}
}

// Goal: a client that does not complete its handshake is disconnected, and
// other clients are served meanwhile.
func TestHandshakeTimeout(t *testing.T) {
	for _, tr := range []Transport{TCP, TCPS, WS, WSS} {
		runWithShortTimeout(t, string(tr), func(t *testing.T, timeout time.Duration) bool {
			noLeaks(t)
			refused := make(chan error, 100)
			s, addr := serve(t, tr, ServerOptions{
				Accept: func(context.Context, *Peer) error { return nil },
				Options: Options{HandshakeTimeout: timeout, OnRequest: echo, OnEvent: func(e Event) {
					if e.Kind == EventRefused {
						refused <- e.Err
					}
				}},
			})
			a, err := parseAddress(addr)
			if err != nil {
				t.Fatal(err)
			}
			var silent []stdnet.Conn
			for range 20 {
				c, err := stdnet.Dial("tcp", a.host)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				silent = append(silent, c)
			}
			_, conf := certificates()
			c, err := Dial(t.Context(), addr, ClientOptions{Options: Options{TLS: conf}, Reconnect: Backoff{Disabled: true}})
			if err == nil {
				defer c.Close()
				_, err = c.Request(t.Context(), Message{})
			}
			if err != nil {
				t.Log(err)
				return false
			}
			for range silent {
				if err := wait(t, refused, "the end of a handshake"); !errors.Is(err, ErrTimeout) && !errors.Is(err, ErrRemote) {
					t.Fatal(err)
				}
			}
			for _, c := range silent {
				if _, err := c.Read(make([]byte, 1)); err == nil {
					t.Fatal("the server speaks to a silent client")
				}
			}
			if st := s.Stats(); st.Refused != 20 || st.Open != 1 {
				t.Fatalf("%+v", st)
			}
			return true
		})
	}
}

// Goal: connections beyond ConnsMax are refused. Handshakes count, and a freed
// slot is available to the next connection.
func TestConnectionLimit(t *testing.T) {
	for _, tr := range transports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			refused := make(chan error, 100)
			s, addr := serve(t, tr, ServerOptions{ConnsMax: 2, Options: Options{OnRequest: echo, OnEvent: func(e Event) {
				if e.Kind == EventRefused {
					refused <- e.Err
				}
			}}})
			use := func() (*Client, error) {
				_, conf := certificates()
				c, err := Dial(t.Context(), addr, ClientOptions{Options: Options{TLS: conf}, Reconnect: Backoff{Disabled: true}})
				if err == nil {
					if _, err = c.Request(t.Context(), Message{}); err != nil {
						conn := c.Conn()
						_ = c.Close()
						if conn != nil {
							<-conn.Done()
						}
					}
				}
				return c, err
			}
			var in []*Client
			for range 2 {
				c, err := use()
				if err != nil {
					t.Fatal(err)
				}
				in = append(in, c)
			}
			if _, err := use(); err == nil {
				t.Fatal("a third connection was taken")
			}
			wantKind(t, wait(t, refused, "the refusal"), ErrLimit)
			if st := s.Stats(); st.Open != 2 {
				t.Fatalf("%+v", st)
			}
			if err := in[0].Shutdown(t.Context()); err != nil {
				t.Fatal(err)
			}
			waitUntil(t, "a slot is free", func() bool { return s.Stats().Open == 1 })
			c, err := use()
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range []*Client{c, in[1]} {
				if err := c.Shutdown(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

package msgtrans

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: of many requests, 256 at a time, each gets its own Response, on
// every transport.
func TestEveryResponseIsMatched(t *testing.T) {
	total := uint64(testtime.Size(testtime.Sample(4000, 20_000), 100_000))
	if poison {
		total = 10_000 // the race detector is slow
	}
	for _, tr := range allTransports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			_, addr := serve(t, tr, ServerOptions{Options: Options{OnRequest: echo}})
			c := dial(t, addr, ClientOptions{})
			var next atomic.Uint64
			var callers sync.WaitGroup
			for range 256 {
				callers.Go(func() {
					for {
						n := next.Add(1)
						if n > total {
							return
						}
						want := binary.BigEndian.AppendUint64(make([]byte, n%100), n)
						got, err := c.Request(t.Context(), Message{Biz: uint8(n), Payload: want})
						if err != nil || !bytes.Equal(got.Payload, want) || got.Biz != uint8(n) {
							t.Errorf("request %d: %x, %v", n, got.Payload, err)
							return
						}
					}
				})
			}
			callers.Wait()
			if err := c.Shutdown(t.Context()); err != nil {
				t.Fatal(err)
			}
			s := c.Stats()
			if s.Requests != total || s.Responses != total || s.Unmatched != 0 || s.PacketsOut != total || s.PacketsIn != total {
				t.Fatalf("%+v", s)
			}
		})
	}
}

// Goal: the same with RequestFunc, which needs no goroutine per request.
func TestRequestFunc(t *testing.T) {
	noLeaks(t)
	_, addr := serve(t, TCP, ServerOptions{Options: Options{OnRequest: echo}})
	c := dial(t, addr, ClientOptions{})
	const total, window = 10_000, 256
	var begun, ended atomic.Int64
	done := make(chan struct{})
	var begin func()
	begin = func() {
		n := begun.Add(1)
		if n > total {
			return
		}
		want := fmt.Sprint("request ", n)
		err := c.RequestFunc(t.Context(), Message{Payload: []byte(want)}, func(m Message, err error) {
			if err != nil || string(m.Payload) != want {
				t.Errorf("%q: %q, %v", want, m.Payload, err)
			}
			if ended.Add(1) == total {
				close(done)
			}
			begin()
		})
		if err != nil {
			t.Error(err)
		}
	}
	for range window {
		begin()
	}
	wait(t, done, "the last response")
}

// Goal: every field of a message arrives, in both directions and with every
// compression, and the payload arrives decompressed.
func TestEverythingOfAMessageArrives(t *testing.T) {
	for _, tr := range allTransports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			fromServer := make(chan Message, 1)
			opened := make(chan *Conn, 1)
			s, addr := serve(t, tr, ServerOptions{Options: Options{OnRequest: echo, OnEvent: func(e Event) {
				if e.Kind == EventOpened {
					opened <- e.Conn
				}
			}}})
			c := dial(t, addr, ClientOptions{Options: Options{OnRequest: echo, OnMessage: func(_ context.Context, _ *Conn, m Message) {
				m.Ext, m.Payload = bytes.Clone(m.Ext), bytes.Clone(m.Payload)
				fromServer <- m
			}}})
			for _, compression := range []Compression{None, Zstd, Zlib} {
				want := Message{
					Biz: 200, Flags: HighPriority | HasRouteTag, Compression: compression,
					Ext: []byte("route:abc"), Payload: bytes.Repeat([]byte("payload "), 10_000),
				}
				got, err := c.Request(t.Context(), want)
				requireMessage(t, got, want, err)
				// A QUIC server has no connection until the client has sent
				// something.
				if len(opened) > 0 || compression == None {
					server := wait(t, opened, "the server's connection")
					opened <- server
					got, err = server.Request(t.Context(), want)
					requireMessage(t, got, want, err)
					if err := server.Send(t.Context(), want); err != nil {
						t.Fatal(err)
					}
					requireMessage(t, wait(t, fromServer, "the message"), want, nil)
				}
			}
			if st := s.Stats(); st.Accepted != 1 || st.Open != 1 || st.Responses != 3 || st.PacketsIn != 6 {
				t.Fatalf("%+v", st)
			}
		})
	}
}

func requireMessage(t *testing.T, got, want Message, err error) {
	t.Helper()
	if err != nil || got.Biz != want.Biz || got.Flags != want.Flags || got.Compression != want.Compression ||
		!bytes.Equal(got.Ext, want.Ext) || !bytes.Equal(got.Payload, want.Payload) || got.ID == 0 {
		t.Fatalf("got biz %d flags %d %v ext %q and %d bytes, %v", got.Biz, got.Flags, got.Compression, got.Ext, len(got.Payload), err)
	}
}

// Goal: a request allocates the memory of its Response and nothing else.
func TestRequestAllocatesItsAnswerAlone(t *testing.T) {
	if poison {
		t.Skip("SKIPPED: the race detector allocates by itself")
	}
	noLeaks(t)
	_, addr := serve(t, TCP, ServerOptions{Options: Options{OnRequest: echo}})
	c := dial(t, addr, ClientOptions{})
	payload := make([]byte, 100)
	ask := func() {
		if _, err := c.Request(context.Background(), Message{Payload: payload}); err != nil {
			t.Error(err)
		}
	}
	for range 100 {
		ask()
	}
	// This counts both ends, and sometimes the start of a worker.
	if n := testing.AllocsPerRun(2000, ask); n > 2 {
		t.Fatalf("%v allocations", n)
	}
}

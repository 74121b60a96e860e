package msgtrans

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/mortarmq/mortarmq/wire/msgtrans"
)

// Goal: a request beyond PendingMax fails at once with ErrLimit and disturbs no
// other.
func TestPendingLimit(t *testing.T) {
	noLeaks(t)
	held := make(chan Request, 20)
	_, addr := serve(t, TCP, ServerOptions{Options: Options{OnRequest: func(_ context.Context, r Request) {
		r.Hold()
		held <- r
	}}})
	c := dial(t, addr, ClientOptions{Options: Options{PendingMax: 10}})
	answered := make(chan error, 20)
	for range 10 {
		if err := c.RequestFunc(t.Context(), Message{}, func(_ Message, err error) { answered <- err }); err != nil {
			t.Fatal(err)
		}
	}
	_, err := c.Request(t.Context(), Message{})
	wantKind(t, err, ErrLimit)
	wantKind(t, err, wire.ErrPendingFull)
	for range 10 {
		if err := wait(t, held, "a request").Reply(t.Context(), Message{}); err != nil {
			t.Fatal(err)
		}
		if err := wait(t, answered, "an answer"); err != nil {
			t.Fatal(err)
		}
	}
}

// Goal: a packet over a limit of the sender fails there, and one over a limit
// of the receiver ends the connection. A packet exactly at the limit passes.
func TestSizeLimits(t *testing.T) {
	const packet = 100_000
	for _, tr := range transports {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			limits := Limits{PacketBytes: packet, ExtBytes: 1000, PayloadBytes: 200_000}
			_, addr := serve(t, tr, ServerOptions{Options: Options{Limits: limits, OnRequest: func(ctx context.Context, r Request) {
				_ = r.Reply(ctx, Message{})
			}}})
			own := dial(t, addr, ClientOptions{Options: Options{Limits: limits}})
			open := dial(t, addr, ClientOptions{Options: Options{Limits: Limits{PacketBytes: 1 << 20, PayloadBytes: 1 << 20}}})
			at := Message{Payload: make([]byte, packet-wire.HeaderBytes-1000), Ext: make([]byte, 1000)}
			packed := Message{Payload: make([]byte, 200_000), Compression: Zlib}
			for _, m := range []Message{at, packed} {
				if _, err := own.Request(t.Context(), m); err != nil {
					t.Fatalf("at the limit: %v", err)
				}
			}
			over := at
			over.Payload = make([]byte, len(at.Payload)+1)
			_, err := own.Request(t.Context(), over)
			wantKind(t, err, ErrLimit)
			_, err = own.Request(t.Context(), Message{Ext: make([]byte, 65536)})
			wantKind(t, err, ErrLimit)
			if _, err := own.Request(t.Context(), at); err != nil {
				t.Fatalf("after what was refused here: %v", err)
			}
			longExt := Message{Ext: make([]byte, 1001)}
			bomb := packed
			bomb.Payload = make([]byte, 200_001)
			for n, m := range []Message{over, longExt, bomb} {
				_, err := open.Request(t.Context(), m)
				if !errors.Is(err, ErrRemote) && !errors.Is(err, ErrClosed) {
					t.Fatalf("message %d over the peer's limit: %v", n, err)
				}
			}
		})
	}
}

// Goal: a blocked handler stops its peer by back-pressure, within the bounds of
// both queues. Nothing is lost when it continues.
func TestInboundBackpressure(t *testing.T) {
	noLeaks(t)
	release := make(chan struct{})
	var handled atomic.Int64
	s, addr := serve(t, TCP, ServerOptions{Options: Options{InboundPackets: 10, OnMessage: func(context.Context, *Conn, Message) {
		<-release
		handled.Add(1)
	}}})
	c := dial(t, addr, ClientOptions{Options: Options{SendPackets: 10}})
	var sent int64
	waitUntil(t, "a send waits behind 10 accepted messages", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		err := c.Send(ctx, Message{Payload: make([]byte, 64<<10)})
		if err == nil {
			sent++
			return false
		}
		wantKind(t, err, ErrTimeout)
		conns := s.Conns()
		return len(conns) > 0 && conns[0].in.open.Load() >= 10
	})
	if open := s.Conns()[0].in.open.Load(); open > 10+readBatch {
		t.Fatalf("%d messages are accepted", open)
	}
	close(release)
	waitUntil(t, "everything that was sent is handled", func() bool { return handled.Load() == sent })
}

// Goal: the caller may change a message as soon as Send or Reply returns.
func TestSentBytesAreCopied(t *testing.T) {
	noLeaks(t)
	var got [][]byte
	var mu sync.Mutex
	all := make(chan struct{})
	_, addr := serve(t, TCP, ServerOptions{Options: Options{OnMessage: func(_ context.Context, _ *Conn, m Message) {
		mu.Lock()
		defer mu.Unlock()
		if got = append(got, bytes.Clone(m.Payload)); len(got) == 1000 {
			close(all)
		}
	}}})
	c := dial(t, addr, ClientOptions{})
	buf := make([]byte, 100)
	for n := range 1000 {
		for i := range buf {
			buf[i] = byte(n)
		}
		if err := c.Send(t.Context(), Message{Payload: buf}); err != nil {
			t.Fatal(err)
		}
	}
	wait(t, all, "the last message")
	for n, b := range got {
		if !bytes.Equal(b, bytes.Repeat([]byte{byte(n)}, 100)) {
			t.Fatalf("message %d is %x", n, b)
		}
	}
}

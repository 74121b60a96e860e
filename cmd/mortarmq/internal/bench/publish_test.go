package bench

import (
	"context"
	"errors"
	"io"
	stdnet "net"
	"strings"
	"sync"
	"testing"
	"time"
)

// Goal: an interrupt ends the load generator while it waits for a silent
// broker.
func TestBenchInterrupted(t *testing.T) {
	l, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, cancel := context.WithCancel(context.Background())
	var silent sync.WaitGroup
	silent.Go(func() {
		if s, err := l.Accept(); err == nil {
			_, _ = s.Read(make([]byte, 1)) // the CONNECT has arrived
			cancel()
			_, _ = io.Copy(io.Discard, s)
			s.Close()
		}
	})
	defer silent.Wait()
	for range 2 { // first while it waits for an answer, then before it dials
		if _, err := (&Run{Addr: l.Addr().String(), Topic: "t", Partitions: 1}).connect(ctx, 0, 1); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
}

// Goal: if the broker is silent for too long, the load generator returns an
// error that says so.
func TestBenchSilence(t *testing.T) {
	here, there := stdnet.Pipe()
	defer there.Close()
	c := &loadConn{conn: here, ctx: context.Background(), in: make([]byte, 1<<10), value: make([]byte, 8), sentAt: make([]time.Time, 2),
		latency: newHistogram()}
	past := time.Now().Add(-drainTimeout)
	if err := c.run(past, past.Add(time.Millisecond)); err != nil {
		t.Fatal("nothing was sent, and an answer was waited for:", err)
	}
	c.inFlight = 1
	if err := c.run(past, past); err == nil || !strings.Contains(err.Error(), "does not answer") {
		t.Fatal(err)
	}
}

// Goal: headers have the size that is asked for.
func TestHeaderSize(t *testing.T) {
	for _, size := range []int{0, HeaderMin, 51, 200, 16384} {
		var c loadConn
		if c.setHeaders(size); len(c.headers) != size || c.headers.Check(0) != nil {
			t.Errorf("%d bytes for %d", len(c.headers), size)
		}
	}
}

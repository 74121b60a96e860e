//go:build linux || darwin

package driver_test

import (
	"context"
	"errors"
	"io"
	stdnet "net"
	"net/http"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testbroker"
	"github.com/mortarmq/mortarmq/node/driver"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// waitingCalls is a node whose calls of /wait last until they are cancelled.
type waitingCalls struct {
	*driver.Driver
	begun, ended chan struct{}
}

func startWaitingCalls(t *testing.T) waitingCalls {
	o := testbroker.Options(t)
	o.Node.Session.Calls = true
	d, err := driver.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	w := waitingCalls{d, make(chan struct{}, 1<<15), make(chan struct{}, 1<<15)}
	d.ServeCalls(func(ctx context.Context, call *session.Call) session.CallResult {
		if call.Target == "/wait" {
			w.begun <- struct{}{}
			<-ctx.Done()
			w.ended <- struct{}{}
		}
		return session.CallResult{Call: *call, Status: http.StatusOK}
	})
	stopped := make(chan error)
	go func() { stopped <- d.Run(t.Context()) }()
	t.Cleanup(func() {
		<-stopped
		d.Close()
	})
	<-d.Ready()
	return w
}

// Goal: a call that waits holds up no other, and ends with its context or its
// connection. The outcome of a change is unknown then.
func TestCallThatWaits(t *testing.T) {
	w := startWaitingCalls(t)
	c := testbroker.Dial(t, w.ClientAddr(), "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	errs := make(chan error)
	go func() { errs <- c.Call(ctx, http.MethodGet, "/wait", nil, nil) }()
	go func() { errs <- c.Call(t.Context(), http.MethodPost, "/wait", nil, nil) }()
	<-w.begun
	<-w.begun
	if err := c.Call(ctx, http.MethodGet, "/quick", nil, nil); err != nil {
		t.Fatal(err)
	}

	cancel()
	<-w.ended
	if err := <-errs; !errors.Is(err, context.Canceled) || errors.Is(err, client.ErrOutcomeUnknown) {
		t.Errorf("a cancelled read: %v", err)
	}
	c.Close()
	<-w.ended
	if err := <-errs; !errors.Is(err, client.ErrClosed) || !errors.Is(err, client.ErrOutcomeUnknown) {
		t.Errorf("a change of a closed client: %v", err)
	}
}

// flood sends n calls that wait, and returns how many are refused.
func (w waitingCalls) flood(t *testing.T, n int) (refused int, conn stdnet.Conn) {
	conn, err := stdnet.Dial("tcp", w.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	frames := (&wire.Connect{ProtocolVersion: wire.Version}).Append(nil)
	for id := range uint64(n) {
		frames = (&wire.Call{ID: id + 1, Method: []byte("GET"), Target: []byte("/wait")}).Append(frames)
	}
	if _, err := conn.Write(frames); err != nil {
		t.Fatal(err)
	}
	for range n + 1 {
		var head [5]byte // the length, of less than 64 KiB, and the op
		if _, err := io.ReadFull(conn, head[:]); err != nil {
			t.Fatal(err)
		}
		_, _ = io.CopyN(io.Discard, conn, int64(head[2])<<8+int64(head[3])-1) // the next read fails too
		if wire.Op(head[4]) == wire.OpErr {
			refused++
		}
	}
	return refused, conn
}

// Goal: calls are refused at the limits of a connection and of the broker, and
// those of a closed connection make room.
func TestCallLimits(t *testing.T) {
	w := startWaitingCalls(t)
	var last stdnet.Conn
	for range 16 {
		var refused int
		if refused, last = w.flood(t, wire.MaxCallsPerConn+1); refused != 1 {
			t.Fatalf("%d calls of a connection are refused", refused)
		}
	}
	if refused, _ := w.flood(t, 1); refused != 1 {
		t.Fatal("the broker takes a call beyond its limit")
	}
	last.Close()
	if err := testbroker.Dial(t, w.ClientAddr(), "").Call(t.Context(), http.MethodGet, "/quick", nil, nil); err != nil {
		t.Fatal(err)
	}
}

package acked

import (
	"context"
	"errors"
	"io"
	stdnet "net"
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"
)

func pair(t *testing.T) (own, peer *stdnet.TCPConn) {
	t.Helper()
	l, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := stdnet.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	p, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(); _ = p.Close() })
	return c.(*stdnet.TCPConn), p.(*stdnet.TCPConn)
}

// fill writes more than both systems buffer.
func fill(t *testing.T, c *stdnet.TCPConn) {
	t.Helper()
	data := make([]byte, 64<<20)
	for n := 0; n == 0; { // the deadline may pass before the write begins
		_ = c.SetWriteDeadline(time.Now().Add(50 * time.Millisecond))
		var err error
		if n, err = c.Write(data); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("%d bytes were written: %v", n, err)
		}
	}
}

// Goal: Wait returns true for what the peer's system has received, even after
// both ends have closed their streams. It waits for what is still on its way,
// and returns false after a reset.
func TestWait(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells")
	}
	long, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	write := func(c *stdnet.TCPConn, n int) {
		t.Helper()
		if _, err := c.Write(make([]byte, n)); err != nil {
			t.Fatal(err)
		}
	}
	own, _ := pair(t)
	write(own, 1000)
	if !Wait(long, own) {
		t.Error("what the peer's system has was not acknowledged")
	}

	own, peer := pair(t)
	write(own, 1000)
	if _, err := io.ReadFull(peer, make([]byte, 1000)); err != nil {
		t.Fatal(err)
	}
	_ = peer.CloseWrite()
	_ = own.CloseWrite()
	if _, err := own.Read(make([]byte, 1)); err != io.EOF {
		t.Fatal(err)
	}
	if !Wait(long, own) {
		t.Error("both ends have ended, and nothing was lost")
	}

	own, peer = pair(t)
	_ = peer.Close()
	if _, err := own.Read(make([]byte, 1)); err != io.EOF { // the end of the stream does not tell yet
		t.Fatal(err)
	}
	write(own, 1000)
	if Wait(long, own) {
		t.Error("a peer that had hung up has taken it")
	}

	own, _ = pair(t)
	fill(t, own)
	short, stop := context.WithCancel(t.Context())
	stop()
	if Wait(short, own) {
		t.Error("what is still on its way was acknowledged")
	}
}

// Goal: Wait does not consume a reset. The reader still gets the error, and so
// does the next Wait, even after a reader or writer has taken the error from
// the socket.
func TestWaitLeavesTheReset(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells")
	}
	own, peer := pair(t)
	if err := peer.SetLinger(0); err != nil {
		t.Fatal(err)
	}
	long, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := own.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if !Wait(long, own) {
		t.Fatal("what the peer's system has was not acknowledged")
	}
	_ = peer.Close()
	for Wait(long, own) {
		runtime.Gosched() // the reset is on its way
	}
	if Wait(long, own) {
		t.Error("the reset was seen once and not again")
	}
	if _, err := own.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the reader got %v", err)
	}

	own, peer = pair(t)
	_ = peer.CloseWrite()
	fill(t, own)
	_ = peer.SetLinger(0)
	_ = peer.Close()
	_ = own.SetWriteDeadline(time.Time{})
	for {
		if _, err := own.Write([]byte("x")); err != nil {
			break // this takes the error from the socket
		}
	}
	if Wait(long, own) {
		t.Error("what was lost in a reset was acknowledged")
	}
}

// Goal: Wait returns at once for a connection that is not TCP.
func TestWaitWithoutTCP(t *testing.T) {
	a, b := stdnet.Pipe()
	defer a.Close()
	defer b.Close()
	if !Wait(t.Context(), a) {
		t.Error("a pipe")
	}
}

// Goal: the last acknowledgement closes the socket, which is no reset, at
// whatever moment it arrives.
func TestWaitAtTheLastAcknowledgement(t *testing.T) {
	for range 300 {
		own, peer := pair(t)
		raw, err := own.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		_ = peer.CloseWrite()
		ended := make(chan error, 1)
		go func() { ended <- own.CloseWrite() }()
		for len(ended) == 0 {
			if _, broken := unacked(raw); broken {
				t.Fatal("an orderly end was taken for a reset")
			}
			runtime.Gosched()
		}
		_, _ = own.Close(), peer.Close()
	}
}

package tcp

import (
	"io"
	stdnet "net"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/net"
)

// closedBehind returns a network whose connection was closed with size bytes
// queued, more than the socket buffers take, and the peer's socket. pass
// advances the network's clock.
func closedBehind(t *testing.T, size int) (n *Network, woken chan struct{}, socket stdnet.Conn, pass func(time.Duration)) {
	n, addr, woken := opened(t, Options{})
	var elapsed atomic.Int64
	begin := time.Now()
	n.now = func() time.Time { return begin.Add(time.Duration(elapsed.Load())) }
	sockets, ids := dialled(t, n, addr, woken, 1)
	// A buffer that grows by itself could serve a read without the sender.
	if err := sockets[0].(*stdnet.TCPConn).SetReadBuffer(128 << 10); err != nil {
		t.Fatal(err)
	}
	n.Submit([]net.Request{
		{Kind: net.RequestSend, Conn: ids[0], Data: make([]byte, size)},
		{Kind: net.RequestClose, Conn: ids[0]},
	})
	c := n.lookup(ids[0])
	return n, woken, sockets[0], func(d time.Duration) {
		// The writer reads the clock and posts its progress under this lock. So
		// no event that is posted later has the former time.
		c.mu.Lock()
		defer c.mu.Unlock()
		elapsed.Add(int64(d))
	}
}

// Goal, invariant 5 of the contract: Close flushes for as long as the peer
// takes some bytes now and then, however long that is in total.
func TestCloseFlushesToASlowReader(t *testing.T) {
	testtime.Waits(t)
	const size = 16 << 20
	n, woken, socket, pass := closedBehind(t, size)
	got := 0
	for range 6 {
		k, err := io.ReadFull(socket, make([]byte, 512<<10))
		if got += k; err != nil {
			t.Fatalf("after %d bytes: %v", got, err)
		}
		for moved := false; !moved; {
			<-woken
			for _, e := range n.Poll(nil, 1<<20) {
				moved = moved || e.Kind == net.EventProgress
			}
		}
		pass(net.FlushMillis * time.Millisecond * 2 / 3)
		n.Poll(nil, 1<<20) // drop the progress from before the clock's step
	}
	rest, err := io.Copy(io.Discard, socket)
	if got += int(rest); err != nil || got != size {
		t.Fatalf("%d bytes of %d, %v", got, size, err)
	}
}

// Goal, invariant 5 of the contract: Close gives up on a peer that takes
// nothing.
func TestCloseGivesUpOnAStalledPeer(t *testing.T) {
	const size = 16 << 20
	n, _, socket, pass := closedBehind(t, size)
	for closed := false; !closed; {
		pass(net.FlushMillis * time.Millisecond)
		runtime.Gosched()
		for _, e := range n.Poll(nil, 1<<20) {
			closed = closed || e.Kind == net.EventClosed
		}
	}
	if got, err := io.Copy(io.Discard, socket); err == nil || got == size {
		t.Fatalf("the peer got %d bytes and no reset", got)
	}
}

// Goal: a connection that is closing ends when its writer and its reader have
// both met a reset, whichever is first. The system reports an error to one of
// them and an end of stream to the other.
func TestCloseMeetsAReset(t *testing.T) {
	for _, writerFirst := range []bool{true, false} {
		n, addr, woken := opened(t, Options{})
		_, ids := dialled(t, n, addr, woken, 1)
		c := n.lookup(ids[0])
		c.mu.Lock()
		c.writing = true
		c.mu.Unlock()
		c.close()
		if writerFirst {
			c.writeFailed()
			c.readFailed(io.EOF)
		} else {
			c.readFailed(io.EOF)
			c.writeFailed()
		}
		if got := n.Poll(nil, 1); len(got) != 1 || got[0].Kind != net.EventClosed || got[0].Cause != net.CauseLocal {
			t.Errorf("the writer first %v: %+v instead of the end", writerFirst, got)
		}
	}
}

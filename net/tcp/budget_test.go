package tcp

import (
	"runtime"
	"testing"
	"unsafe"

	"github.com/mortarmq/mortarmq/net"
)

// Goal: readers stop when the plane's budget is used up and go on after polls.
// Other planes are not held up.
func TestBudget(t *testing.T) {
	n, addr, woken := opened(t, Options{BudgetBytes: 300 << 10})
	sockets, _ := dialled(t, n, addr, woken, 4)
	const each = 4 << 20
	for _, s := range sockets {
		go s.Write(make([]byte, each))
	}
	used := func() int {
		n.inbox.mu.Lock()
		defer n.inbox.mu.Unlock()
		return n.inbox.planeBudgets[net.PlaneClient].used
	}
	for used() <= 300<<10 {
		runtime.Gosched()
	}
	n.Submit([]net.Request{{Kind: net.RequestDial, Conn: 1, Addr: addr}})
	for got := 0; got < 4*each; {
		if u := used(); u > 300<<10+4*blockBytes {
			t.Fatalf("unpolled events use %d bytes", u)
		}
		for _, e := range n.Poll(nil, 64<<10) {
			got += len(e.Data)
		}
	}
}

// Goal: small reads of many connections share blocks, so that small messages do
// not hold a block each.
func TestSmallReadsShareBlocks(t *testing.T) {
	n, addr, woken := opened(t, Options{})
	const k = 300
	sockets, _ := dialled(t, n, addr, woken, k)
	for _, s := range sockets {
		s.Write(make([]byte, 100))
	}
	for n.unpolled() < k*100 {
		runtime.Gosched()
	}
	if out := n.blocks.out.Load(); out > 2+int64(runtime.GOMAXPROCS(0)) {
		t.Errorf("%d blocks for %d bytes", out, k*100)
	}
	n.Poll(nil, 1<<20)
}

// Goal: the budget counts the memory of unpolled bytes: a whole block for a
// large read, and more than its bytes for a small one. Polling frees all of it.
func TestInboxCountsMemory(t *testing.T) {
	for _, piece := range []int{1, shareBytes, shareBytes + 1, blockBytes} {
		n := New(Options{BudgetBytes: 1 << 20})
		c := newConn(n, net.FirstAccepted, net.PlaneClient)
		in, count := &n.inbox, 0
		for ; !in.overBudget(c) && c.flow.unpolled <= net.ReadAheadBytes; count++ {
			in.postBytes(c, n.blocks.get(), piece)
		}
		held := int(n.blocks.out.Load())*blockBytes + count*int(unsafe.Sizeof(postedEvent{}))
		if limit := 1<<20 + 2*blockBytes; in.planeBudgets[net.PlaneClient].used > limit || held > limit {
			t.Errorf("%d reads of %d bytes: %d counted, %d held", count, piece, in.planeBudgets[net.PlaneClient].used, held)
		}
		for len(n.Poll(nil, 1<<20)) > 0 {
		}
		if in.planeBudgets[net.PlaneClient].used != 0 || c.flow.unpolled != 0 {
			t.Errorf("reads of %d bytes: %d are counted when all are polled", piece, in.planeBudgets[net.PlaneClient].used)
		}
	}
}

// Goal: the ends of many connections are handed out over several polls, in
// their order, and the poller is woken for the rest.
func TestPollBoundsEvents(t *testing.T) {
	n, _, woken := opened(t, Options{})
	const all = 2*net.PollEventsMax + 1
	in := &n.inbox
	in.mu.Lock()
	for i := range all {
		in.admitted.posted = append(in.admitted.posted, postedEvent{conn: new(conn), Event: net.Event{Kind: net.EventClosed, Conn: net.ConnID(i)}})
	}
	in.mu.Unlock()
	for got := 0; got < all; {
		events := n.Poll(nil, 1<<20)
		if len(events) != min(net.PollEventsMax, all-got) || events[0].Conn != net.ConnID(got) {
			t.Fatalf("after %d events come %d", got, len(events))
		}
		if got += len(events); got < all {
			<-woken
		}
	}
}

package session

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
)

// Goal: connections that leave their answers unread hold AnswerBytes together,
// also if they read a byte now and then. They do not push out a slow consumer
// of large messages, a client that is a little behind, or one that reads a
// burst.
func TestUnreadTogether(t *testing.T) {
	const each = 1 << 20
	k := newConsumer(t, 1<<20, 4)
	queue := func(id net.ConnID, n int) {
		k.event(net.Event{Kind: net.EventProgress, Conn: id, Queued: n})
		bounds(t, k.world)
	}
	k.send(k.p, k.pull)
	k.endTurn()
	k.endTurn()
	queue(k.p.id, 4<<20)
	behind, burst := k.connected(t, 2), k.connected(t, 3)
	queue(behind.id, conn.ScarceOutputBytes)
	var deaf []*peer
	for id := net.ConnID(4); id < 200; id++ {
		deaf = append(deaf, k.connected(t, id))
		queue(id, conn.ScarceOutputBytes+each)
		queue(id, conn.ScarceOutputBytes+each-1)
		k.pass(10 * clock.Millisecond)
	}
	queue(burst.id, conn.ScarceOutputBytes+4*each)
	k.pass(10 * clock.Millisecond)
	queue(burst.id, 0)
	for i, p := range deaf {
		if want := i < len(deaf)-(k.s.cfg.AnswerBytes/each-4); p.closed != want {
			t.Fatalf("connection %d: closed %v", p.id, p.closed)
		}
	}
	if k.p.closed || behind.closed || burst.closed {
		t.Fatalf("closed: consumer %v, behind %v, burst %v", k.p.closed, behind.closed, burst.closed)
	}
}

// Goal: a message does not exempt the answers that pile up long after it, and
// reports that were under way at the abort count for nothing.
func TestUnreadAfterMessage(t *testing.T) {
	k := newConsumer(t, 10, 1)
	k.s.conns.pool.Limits.AnswerBytes = 1000
	k.send(k.p, k.pull)
	for range conn.ReportTurns + 1 {
		k.endTurn()
	}
	for _, n := range []int{1001, 1500} {
		k.event(net.Event{Kind: net.EventProgress, Conn: k.p.id, Queued: conn.ScarceOutputBytes + n})
	}
	out := k.s.EndTurn(k.now, nil)
	if len(out) != 1 || out[0].Kind != net.RequestAbort || k.s.conns.pool.Stats().AnswerBytes != 0 {
		t.Fatalf("requests %+v, %d bytes are counted", out, k.s.conns.pool.Stats().AnswerBytes)
	}
}

package session

import (
	"bytes"
	"crypto/sha256"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// intruder opens connections for ever. Each does one of the things that might
// prolong its stay.
type intruder struct {
	w    *world
	last net.ConnID
}

func (i *intruder) open(n int) {
	wrong := (&wire.Connect{ProtocolVersion: wire.Version, Token: []byte("wrong")}).Append(nil)
	for range n {
		i.last++
		p := i.w.open(i.last)
		switch i.last % 4 {
		case 0: // silent
		case 1:
			i.w.send(p, wrong[:len(wrong)-1])
		case 2:
			i.w.send(p, bytes.Repeat((&wire.Ping{}).Append(nil), conn.UnauthenticatedPingsMax))
		case 3:
			i.w.send(p, wrong)
		}
	}
}

// Goal: somebody who opens connections for ever keeps no client out, whether
// many slots are free or only one. A client that has authenticated is never
// closed for another one.
func TestUnauthenticatedMakeRoom(t *testing.T) {
	const slots, unauthenticatedMin = 50, 8
	w := newWorld(Config{MaxConnections: slots, StrangersMin: unauthenticatedMin, TokenDigests: [][32]byte{sha256.Sum256([]byte("right"))}})
	w.lead()
	w.slowClose = true
	in := &intruder{w: w, last: 1000}
	in.open(3 * slots)
	w.endTurn()
	var clients []*peer
	for id := net.ConnID(1); id <= slots; id++ {
		p := w.open(id)
		in.open(max(slots-len(clients), unauthenticatedMin) - 1) // as many as a client may be slow for
		w.endTurn()
		w.send(p, (&wire.Connect{ProtocolVersion: wire.Version, Token: []byte("right")}).Append(nil))
		in.open(slots)
		w.endTurn()
		if frames := p.take(); p.closed || len(frames) != 1 || frames[0].Op != wire.OpOK {
			t.Fatalf("client %d of %d got %v, closed %v", id, slots, frames, p.closed)
		}
		clients = append(clients, p)
		bounds(t, w)
	}
	if p := w.open(slots + 1); true {
		w.endTurn()
		if e := lastErr(t, p); e.Code != wire.CodeBackpressure || e.RequestOp != wire.OpNone {
			t.Fatalf("%+v", e)
		}
	}
	for _, p := range clients {
		w.send(p, (&wire.Ping{}).Append(nil))
		w.endTurn()
		if len(p.take()) != 1 || p.closed {
			t.Fatalf("client %d was closed", p.id)
		}
	}
}

// Goal: an unauthenticated connection is gone 12 s after it came, also if it
// reads what it was sent byte by byte.
func TestUnauthenticatedStayShort(t *testing.T) {
	w := newWorld(Config{})
	w.lead()
	w.slowClose = true
	p := w.open(1)
	w.send(p, bytes.Repeat((&wire.Ping{}).Append(nil), conn.UnauthenticatedPingsMax))
	w.endTurn()
	queued := p.sent
	for range 12 {
		w.event(net.Event{Kind: net.EventProgress, Conn: 1, Queued: queued})
		queued--
		w.pass(clock.Second)
	}
	if !p.closed || !p.aborted {
		t.Fatalf("after 12 s: closed %v, aborted %v", p.closed, p.aborted)
	}
}

package session

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// crowd returns n connections, and a PUB of which two fit InputBytes. Bounds is
// checked after each turn.
func crowd(t *testing.T, n int) (w *world, peers []*peer, pub []byte) {
	w = newWorld(Config{InputBytes: 5 << 19})
	w.check = func(w *world) { bounds(t, w) }
	w.lead()
	for k := range n {
		peers = append(peers, w.connected(t, net.ConnID(k+1)))
	}
	topic := w.declare(t, peers[0], "t", 1)
	return w, peers, (&wire.Pub{TopicID: uint16(topic), Value: make([]byte, 1<<20)}).Append(nil)
}

// wantStates ends the turn and compares the peers: read, paused or closed.
func wantStates(t *testing.T, w *world, peers []*peer, want string) {
	t.Helper()
	w.endTurn()
	got := bytes.Repeat([]byte("r"), len(peers))
	for k, p := range peers {
		if p.closed {
			got[k] = 'c'
		} else if p.paused {
			got[k] = 'p'
		}
	}
	if string(got) != want {
		t.Fatalf("the connections are %s, not %s", got, want)
	}
}

func wantOK(t *testing.T, p *peer) {
	t.Helper()
	if f := p.take(); len(f) != 1 || f[0].Op != wire.OpOK {
		t.Fatalf("connection %d: %d frames, not one OK", p.id, len(f))
	}
}

// Goal: large frames take turns, and keep their room until they are applied or
// their connection ends. Small ones go on meanwhile.
func TestLargeFramesTakeTurns(t *testing.T) {
	w, peers, pub := crowd(t, 6)
	for _, p := range peers[:5] {
		w.send(p, pub[:100])
		w.send(p, pub[100:200])
	}
	small := (&wire.Pub{TopicID: 1, Value: make([]byte, 100_000)}).Append(nil)
	w.send(peers[5], small[:100])
	w.send(peers[5], small[100:])
	wantStates(t, w, peers, "rrpppr")
	wantOK(t, peers[5])
	w.manual = true
	w.send(peers[0], append(pub[200:], pub[:200]...))
	wantStates(t, w, peers, "prpppr")
	w.manual = false
	wantStates(t, w, peers, "prrppr")
	wantOK(t, peers[0])
	w.drop(peers[3])
	w.drop(peers[1])
	wantStates(t, w, peers, "pcrcrr")
	for _, k := range []int{2, 4, 0} {
		w.send(peers[k], pub[200:])
		w.endTurn()
		wantOK(t, peers[k])
	}
	if in := w.s.conns.pool.Stats(); in.InputBytes != 0 {
		t.Fatalf("%+v is left", in)
	}
}

// Goal: a large frame that trickles loses its room, but only while another one
// waits. Unread output does not protect it.
func TestLargeFramesKeepPace(t *testing.T) {
	for _, unread := range []int{0, 2 * conn.PauseUnwrittenBytes} {
		w, peers, pub := crowd(t, 4)
		w.send(peers[0], pub[:100])
		w.send(peers[1], pub[:100])
		w.pass(2*conn.PaceTimeout + clock.Second)
		w.send(peers[2], pub[:100])
		w.send(peers[3], pub[:100])
		wantStates(t, w, peers, "rrpp")
		w.event(net.Event{Kind: net.EventProgress, Conn: 2, Queued: unread})
		w.send(peers[0], pub[100:][:conn.PaceBytes/2])
		w.send(peers[1], pub[100:101])
		w.pass(clock.Second)
		wantStates(t, w, peers, "rcrp")
		if e := lastErr(t, peers[1]); e.Code != wire.CodeBackpressure || e.RequestOp != wire.OpNone {
			t.Fatalf("%+v", e)
		}
		w.s.Stop(w.now)
		wantStates(t, w, peers, "cccc")
	}
}

// Goal: parts of small frames and held input have one bound. Beyond it the
// connection with the most is closed, not the one that came last.
func TestLooseInput(t *testing.T) {
	w, peers, _ := crowd(t, 12)
	w.event(net.Event{Kind: net.EventProgress, Conn: 1, Queued: 2 * conn.PauseUnwrittenBytes})
	w.send(peers[0], make([]byte, 500_000))
	small := (&wire.Pub{TopicID: 1, Value: make([]byte, 200_000)}).Append(nil)
	for _, p := range peers[1:11] {
		w.send(p, small[:150_000])
	}
	wantStates(t, w, peers, "prrrrrrrrrrr")
	w.send(peers[11], small[:150_000])
	wantStates(t, w, peers, "crrrrrrrrrrr")
}

// Goal: ERR and OK before CONNECT count as PINGs.
func TestUnauthenticatedIgnoredFrames(t *testing.T) {
	for _, o := range []wire.Op{wire.OpErr, wire.OpOK} {
		w, peers, _ := crowd(t, 1)
		peers = append(peers, w.open(2))
		frame := []byte{0, 0, 0, 1, byte(o)}
		w.send(peers[0], bytes.Repeat(frame, 2*conn.UnauthenticatedPingsMax))
		w.send(peers[1], bytes.Repeat(frame, conn.UnauthenticatedPingsMax))
		wantStates(t, w, peers, "rr")
		w.send(peers[1], frame)
		wantStates(t, w, peers, "rc")
		if e := lastErr(t, peers[1]); e.Code != wire.CodeNotAuthenticated || e.RequestOp != wire.OpNone {
			t.Fatalf("%+v", e)
		}
	}
}

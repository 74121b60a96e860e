package simnet

import (
	"bytes"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
)

// Goal, invariant 3: a cut stops only one direction and loses nothing. What
// waited arrives after the cut is healed, even after a long time.
func TestCut(t *testing.T) {
	r := connected(t, Options{Seed: 1})
	r.Cut("a", "b")
	r.sendA("up")
	r.sendB("down")
	r.pass(clock.Hour)
	if len(r.seenB.data) != 0 || string(r.seenA.data) != "down" || r.seenA.closed || r.seenB.closed {
		t.Errorf("during the cut: %q and %q", r.seenA.data, r.seenB.data)
	}
	if !r.IsCut("a", "b") || r.IsCut("b", "a") {
		t.Error("IsCut")
	}
	r.Heal("a", "b")
	r.pass(2 * clock.Second)
	if string(r.seenB.data) != "up" {
		t.Errorf("after the heal: %q", r.seenB.data)
	}
}

// Goal: of cuts that overlap, the last one to end heals the link. A Heal too
// many does not count against a later cut.
func TestCutsOverlap(t *testing.T) {
	w := New(Options{})
	w.Heal("a", "b")
	w.Cut("a", "b")
	w.Cut("a", "b")
	if w.Heal("a", "b"); !w.IsCut("a", "b") {
		t.Error("one Heal has ended two cuts")
	}
	if w.Heal("a", "b"); w.IsCut("a", "b") {
		t.Error("two Heals have not")
	}
	w.Cut("a", "b")
	w.Cut("a", "b")
	if w.HealAll(); w.IsCut("a", "b") {
		t.Error("HealAll has left a cut")
	}
}

// Goal, invariant 3: a cut also stops acknowledgements. The sender's window
// stays full although its bytes arrive.
func TestCutHoldsAcknowledgements(t *testing.T) {
	r := connected(t, Options{Seed: 1, WindowBytes: 1000})
	r.Cut("b", "a")
	data := bytes.Repeat([]byte("x"), 5000)
	r.sendA(string(data))
	r.pass(clock.Minute)
	if n := len(r.seenB.data); n == 0 || n > 1000 || r.seenA.queued < 4000 {
		t.Errorf("%d bytes passed, %d are queued", n, r.seenA.queued)
	}
	r.Heal("b", "a")
	r.pass(clock.Minute)
	if len(r.seenB.data) != 5000 || r.seenA.queued != 0 {
		t.Errorf("%d bytes passed, %d are queued after the heal", len(r.seenB.data), r.seenA.queued)
	}
}

// Goal: a partition separates only its two sides. A dial across it times out.
func TestPartition(t *testing.T) {
	w := New(Options{Seed: 1})
	for _, n := range []string{"a", "b", "c"} {
		if _, err := w.Host(n).Listen(n+":1", net.PlanePeer); err != nil {
			t.Fatal(err)
		}
	}
	w.Partition([]string{"a"}, []string{"b", "c"})
	dial := func(from, to string, id net.ConnID) (kind net.EventKind, cause net.Cause, at clock.Instant) {
		w.Host(from).Submit([]net.Request{{Kind: net.RequestDial, Conn: id, Addr: to + ":1"}})
		for !w.Host(from).Pending() {
			w.Advance(w.NextDeadline())
		}
		e := w.Host(from).Poll(nil, 1)[0]
		return e.Kind, e.Cause, w.now
	}
	before := w.now
	if kind, cause, at := dial("b", "a", 1); kind != net.EventClosed || cause != net.CauseRefused || at.Sub(before) != 5*clock.Second {
		t.Errorf("across the partition: event %d, cause %d, after %d", kind, cause, at)
	}
	if kind, _, _ := dial("b", "c", 2); kind != net.EventOpened {
		t.Errorf("on one side: event %d", kind)
	}
	w.HealAll()
	if kind, _, _ := dial("b", "a", 3); kind != net.EventOpened {
		t.Errorf("after the heal: event %d", kind)
	}
}

// Goal: when a process is killed, its connections end with EOF or a reset.
// Dials are refused until the process is back.
func TestKill(t *testing.T) {
	causes := map[net.Cause]bool{}
	for seed := range uint64(20) {
		r := connected(t, Options{Seed: seed})
		r.b.Crash(Kill)
		r.pass(clock.Second)
		if !r.seenA.closed || r.b.ConnCount() != 0 || r.b.Up() {
			t.Fatal("the peer does not see the end of a killed process")
		}
		causes[r.seenA.cause] = true
		r.a.Submit([]net.Request{{Kind: net.RequestDial, Conn: 2, Addr: "b:1"}})
		r.seenA = seen{}
		r.pass(10 * clock.Millisecond)
		if !r.seenA.closed || r.seenA.cause != net.CauseRefused {
			t.Fatal("a dial to a killed process is not refused")
		}
		r.b.Restart()
		r.listen()
		r.opened = 0
		r.a.Submit([]net.Request{{Kind: net.RequestDial, Conn: 3, Addr: "b:1"}})
		r.pass(clock.Second)
		if r.opened != 2 {
			t.Fatal("no connection after the restart")
		}
	}
	if !causes[net.CauseEOF] || !causes[net.CauseReset] {
		t.Errorf("seen only %v", causes)
	}
}

// Goal, invariant 4: a power loss leaves the peer half-open. The peer gets a
// reset when it has sent something and the machine is up again.
func TestPowerLoss(t *testing.T) {
	r := connected(t, Options{Seed: 2})
	r.b.Crash(PowerLoss)
	r.pass(clock.Hour)
	r.sendA("hello?")
	r.pass(clock.Hour)
	if r.seenA.closed {
		t.Fatal("the peer saw the power loss without sending anything")
	}
	r.b.Restart()
	r.pass(2 * clock.Second)
	if !r.seenA.closed || r.seenA.cause != net.CauseReset || len(r.seenB.data) != 0 {
		t.Errorf("after the restart: closed %v, cause %d, %q", r.seenA.closed, r.seenA.cause, r.seenB.data)
	}
}

// Goal: a sender whose window was full before the peer's machine lost its power
// gets a reset once the machine is up again. Without a power loss the
// connection stays.
func TestFullWindow(t *testing.T) {
	for _, lost := range []bool{false, true} {
		r := connected(t, Options{Seed: 4, WindowBytes: 1 << 10})
		r.b.Submit([]net.Request{{Kind: net.RequestPauseRead, Conn: r.idb}})
		r.sendA(strings.Repeat("x", 4<<10))
		r.pass(clock.Minute)
		if lost {
			r.b.Crash(PowerLoss)
			r.b.Restart()
		}
		r.sendA("still there?")
		r.pass(clock.Minute)
		if r.seenA.closed != lost || lost && r.seenA.cause != net.CauseReset {
			t.Errorf("power lost: %v; closed %v, cause %d", lost, r.seenA.closed, r.seenA.cause)
		}
	}
}

// Goal: a broken connection is reset at both ends, and a prefix of what was
// under way arrives.
func TestReset(t *testing.T) {
	lengths := map[int]bool{}
	for seed := range uint64(40) {
		r := connected(t, Options{Seed: seed})
		for i := range 10 {
			r.sendA(string(rune('0' + i)))
		}
		if !r.a.Reset(1) || r.a.Reset(99) {
			t.Fatal("Reset")
		}
		r.pass(clock.Second)
		if r.seenA.cause != net.CauseReset || r.seenB.cause != net.CauseReset || !r.seenA.closed || !r.seenB.closed {
			t.Fatalf("causes %d and %d", r.seenA.cause, r.seenB.cause)
		}
		if !bytes.HasPrefix([]byte("0123456789"), r.seenB.data) {
			t.Fatalf("%q arrived", r.seenB.data)
		}
		lengths[len(r.seenB.data)] = true
	}
	if len(lengths) < 4 {
		t.Errorf("only %d different prefixes", len(lengths))
	}
}

// Goal: nothing arrives on a half-open connection. It ends locally when it is
// closed, and new connections work.
func TestSilence(t *testing.T) {
	r := connected(t, Options{Seed: 1})
	r.b.Silence(r.b.Conns()[0])
	r.sendA("x")
	r.sendB("y")
	r.pass(clock.Hour)
	if len(r.seenA.data)+len(r.seenB.data) != 0 || r.seenA.closed || r.seenB.closed {
		t.Error("something arrived on a silent connection")
	}
	r.a.Submit([]net.Request{{Kind: net.RequestClose, Conn: 1}})
	r.pass(clock.Minute)
	if !r.seenA.closed || r.seenB.closed {
		t.Error("a silent connection cannot be closed, or its peer sees the end")
	}
	r.opened = 0
	r.a.Submit([]net.Request{{Kind: net.RequestDial, Conn: 2, Addr: "b:1"}})
	r.pass(clock.Second)
	if r.opened != 2 {
		t.Error("no new connection")
	}
}

// Goal: a delayed connection brings its bytes late, also when its sender has
// gone.
func TestDelay(t *testing.T) {
	r := connected(t, Options{Seed: 1})
	id := r.b.Conns()[0]
	r.sendA("x")
	r.b.Delay(id, clock.Instant(clock.Hour))
	r.sendA("y")
	if r.b.Orphaned(id) {
		t.Error("orphaned while the sender is there")
	}
	r.a.Submit([]net.Request{{Kind: net.RequestClose, Conn: 1}})
	r.pass(30 * clock.Minute)
	if len(r.seenB.data) != 0 || !r.b.Orphaned(id) {
		t.Errorf("%q has arrived, orphaned: %v", r.seenB.data, r.b.Orphaned(id))
	}
	r.pass(clock.Hour)
	if len(r.seenB.data) == 0 {
		t.Error("nothing has arrived")
	}
}

// Goal: a slow link delays and limits the bytes.
func TestSlowLink(t *testing.T) {
	r := connected(t, Options{Seed: 1})
	r.SetLink("a", "b", Link{DelayMin: clock.Second, DelayMax: clock.Second, BytesPerSecond: 100})
	before := r.now
	r.sendA(string(make([]byte, 1000)))
	for len(r.seenB.data) < 1000 {
		r.pass(clock.Millisecond)
	}
	if took := r.now.Sub(before); took < 10*clock.Second || took > 13*clock.Second {
		t.Errorf("1000 bytes took %d ms", took.Millis())
	}
	r.ResetLink("a", "b")
	r.sendA("x")
	r.pass(50 * clock.Millisecond)
	if len(r.seenB.data) != 1001 {
		t.Error("the link is still slow")
	}
}

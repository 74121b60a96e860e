package core

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// newClusterWorld returns a world with a producer at node 1 of three.
func newClusterWorld(t *testing.T) *world {
	w := newWorld(t, Options{Addrs: []string{"a:1", "b:1", "c:1"}, LookoutAfter: clock.Second})
	w.nodes["a:1"], w.nodes["b:1"], w.nodes["c:1"] = 1, 2, 3
	w.broker.LeaderAddr = "a:1"
	w.producer(1, "orders", nil)
	return w
}

func (w *world) runFor(d clock.Duration) {
	end := w.now.Add(d)
	w.until("the end", func() bool { return w.now >= end })
}

// Goal: a client stays with a leader that is silent, or has no majority, until
// another node names a new one. Then it moves at once.
func TestLeaderDiscovery(t *testing.T) {
	for _, silent := range []bool{true, false} {
		w := newClusterWorld(t)
		first := w.current()
		first.dead = silent
		w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
			if op == wire.OpPub && w.core.conn.addr == "a:1" {
				return wire.CodeInSyncReplicasNotEnough, ""
			}
			return wire.CodeOK, ""
		}
		w.publish(1, 1, 0, "", "a")
		w.runFor(10 * clock.Second)
		if n := w.core.discovery.asked; w.sawEvent(EventDisconnected) || n < 10 || n > 21 {
			t.Fatalf("silent %v: %d questions, events %v", silent, n, w.events)
		}
		first.dead = true
		w.broker.LeaderID, w.broker.LeaderAddr, w.broker.Epoch = 3, "c:1", 2
		begin := w.now
		w.until("the new leader", func() bool { return w.core.conn.addr == "c:1" })
		if o, took := w.outcome(1), w.now.Sub(begin); o.Err.Failed() || took > clock.Second {
			t.Errorf("silent %v: %+v after %v", silent, o, took)
		}
		w.checkViolations()
	}
}

// Goal: a PULL that waits is no silence.
func TestLeaderDiscoveryIdle(t *testing.T) {
	w := newClusterWorld(t)
	w.turn(Input{Kind: InputConsumer, Handle: 2, Topic: "orders", Group: "g"})
	w.runFor(60 * clock.Second)
	if n := w.core.discovery.asked; n != 0 || w.broker.Requests[wire.OpPull] == 0 {
		t.Errorf("%d questions", n)
	}
}

// Goal: a leader that does not know yet that it was replaced is not taken for a
// restored backup. If the epoch stays lower, the cluster was restored.
func TestDeposedLeader(t *testing.T) {
	w := newClusterWorld(t)
	lead := func(id uint16, addr string, epoch uint64, span clock.Duration, voided uint32) {
		t.Helper()
		w.broker.LeaderID, w.broker.LeaderAddr, w.broker.Epoch = id, addr, epoch
		if l := w.current(); l != nil {
			w.cut(l, 0)
		}
		w.runFor(span * clock.Second)
		if n := w.core.directory.identity.changes; n != voided {
			t.Fatalf("epoch %d: the ids became void %d times", epoch, n)
		}
	}
	for range 2 {
		lead(2, "b:1", 2, 10, 0)
		lead(1, "a:1", 1, 15, 0)
	}
	lead(1, "a:1", 1, 15, 1)
}

// Goal: a replaced leader is not taken for a restored backup because it was
// paused between two answers, or because another one was met before it.
func TestDeposedLeaderIsPaused(t *testing.T) {
	b := brokerIdentity{known: true, epoch: 9, leader: 3}
	deposed := func(seconds clock.Instant, node uint16) bool {
		hint := wire.LeaderHint{NodeID: node, LeaderID: node, LeaderEpoch: uint64(node)}
		return b.deposed(seconds*clock.Instant(clock.Second), &wire.ConnectResult{Hint: hint})
	}
	for _, at := range []clock.Instant{1, 60, 65, 70} {
		if !deposed(at, 1) {
			t.Fatalf("node 1 counts as restored at %d s", at)
		}
	}
	for at := clock.Instant(75); at < 95; at++ {
		if !deposed(at, 2) {
			t.Fatalf("node 2 counts as restored at %d s", at)
		}
	}
	if deposed(95, 2) {
		t.Fatal("node 2 has led for 20 s, and does not count as restored")
	}
}

// Goal: a client whose CONNECT took long does not add questions to the load for
// a while.
func TestLeaderDiscoveryRests(t *testing.T) {
	w := newClusterWorld(t)
	cn := &w.core.conn
	cn.dialedAt = w.now.Add(-500 * clock.Millisecond)
	cn.connected(&wire.ConnectResult{})
	begin := w.now
	w.current().dead = true
	w.publish(1, 1, 0, "", "a")
	w.until("a question", func() bool { return w.core.discovery.asked > 0 })
	if d := w.now.Sub(begin); d < 4*clock.Second || d > 5*clock.Second {
		t.Errorf("the first question comes after %v", d)
	}
}

// Goal: a publish goes on within a short pause after an election of several
// seconds. If there is no leader for long, the client asks less often.
func TestPauseInElection(t *testing.T) {
	w := newClusterWorld(t)
	elect := func(d clock.Duration) {
		w.broker.LeaderID, w.broker.LeaderAddr = wire.NoLeader, ""
		w.cut(w.current(), 0)
		w.runFor(d)
	}
	for i := range uint64(5) {
		elect(5 * clock.Second)
		if pause := w.round(); pause > electionPauseMax {
			t.Fatalf("a pause of %v", pause)
		}
		w.broker.LeaderID, w.broker.LeaderAddr, w.broker.Epoch = 3, "c:1", 2+i
		w.publish(1, 1+i, 0, "", "a")
		w.outcome(1 + i)
	}
	elect(20 * clock.Second)
	if pause := w.round(); pause < clock.Second {
		t.Errorf("a pause of %v after 20 s", pause)
	}
}

// round returns the time from one round over the three addresses to the next.
func (w *world) round() clock.Duration {
	var at [2]clock.Instant
	for i := range at {
		next := w.core.conn.failures/3 + 1
		w.until("a round", func() bool { return w.core.conn.failures/3 >= next })
		at[i] = w.now
	}
	return at[1].Sub(at[0])
}

// newRelayWorld returns a world whose nodes are at a:1, b:1 and c:1. The last
// one leads, and calls itself inside:1.
func newRelayWorld(t *testing.T, addrs ...string) *world {
	w := newWorld(t, Options{Addrs: addrs, LookoutAfter: clock.Second})
	w.nodes["a:1"], w.nodes["b:1"], w.nodes["c:1"], w.nodes["inside:1"] = 1, 2, 3, 3
	w.broker.LeaderID, w.broker.LeaderAddr, w.broker.Relays = 3, "inside:1", true
	return w
}

func (w *world) wantDialed(want ...string) {
	w.t.Helper()
	w.until("a connection", func() bool { return w.core.conn.phase == phaseOpen })
	if got := w.dialed; !slices.Equal(got, want) {
		w.t.Fatalf("dialed %v, want %v", got, want)
	}
}

// Goal: the client takes the leader's own address if that works, else one of
// its configured ones, and only then a relay.
func TestRelayFallback(t *testing.T) {
	newRelayWorld(t, "a:1").wantDialed("a:1", "inside:1")

	w := newRelayWorld(t, "a:1", "b:1", "c:1")
	w.unreachable["inside:1"] = true
	w.wantDialed("a:1", "inside:1", "b:1", "c:1")

	w = newRelayWorld(t, "a:1")
	w.unreachable["inside:1"] = true
	w.wantDialed("a:1", "inside:1", "a:1", "a:1")

	w = newRelayWorld(t, "a:1")
	w.broker.LeaderAddr = "a:1" // that of a load balancer
	w.wantDialed("a:1", "a:1", "a:1")
}

// Goal: a silent address costs a second. If there is no relay, it is tried
// again with the whole timeout.
func TestRelayFallbackSilentHint(t *testing.T) {
	w := newRelayWorld(t, "a:1")
	w.broker.Relays = false
	var waits []clock.Duration
	w.onEvent = func(e Event) {
		if e.Kind == EventDisconnected && e.Text == "inside:1" {
			waits = append(waits, w.now.Sub(w.core.conn.dialedAt))
		}
	}
	w.silent = map[string]bool{"inside:1": true}
	w.until("two attempts", func() bool { return len(waits) == 2 })
	if want := []clock.Duration{hintTimeout, w.core.options.ConnectTimeout}; !slices.Equal(waits, want) {
		t.Errorf("waited %v, want %v", waits, want)
	}

	w.silent = nil
	w.until("the leader", func() bool { return w.core.conn.phase == phaseOpen })
}

// Goal: without any way to the leader the client pauses between its rounds.
func TestRelayFallbackPauses(t *testing.T) {
	for _, addrs := range [][]string{{"a:1"}, {"a:1", "b:1"}, {"a:1", "b:1", "a:1"}} {
		w := newRelayWorld(t, addrs...)
		w.broker.Relays, w.unreachable["inside:1"] = false, true
		w.runFor(20 * clock.Second)
		if n := len(w.dialed); n > 250 {
			t.Errorf("%v: %d attempts in 20 s", addrs, n)
		}
	}
}

// Goal: the client does not stay with another cluster that a hint leads to.
func TestRelayFallbackOtherCluster(t *testing.T) {
	w := newRelayWorld(t, "a:1")
	w.onEvent = func(e Event) {
		w.broker.Cluster = 1
		if e.Err.Message == "the leader is at inside:1" {
			w.broker.Cluster = 2
		}
	}
	w.broker.Cluster = 1
	w.wantDialed("a:1", "inside:1", "a:1", "a:1")
}

// Goal: a client with a lease stays with a silent node, until that turns out
// to have started again. It need not know another address.
func TestSilentLeaderLeadsAgain(t *testing.T) {
	single := newWorld(t, Options{LookoutAfter: clock.Second})
	single.producer(1, "orders", nil)
	for _, w := range []*world{single, newClusterWorld(t)} {
		w.current().dead = true
		w.turn(Input{Kind: InputReceipt, Receipt: receiptOf(1)})
		w.runFor(10 * clock.Second)
		if w.sawEvent(EventDisconnected) {
			t.Fatalf("it has left a node that may only be slow: %v", w.events)
		}
		w.broker.Epoch++
		w.runFor(2 * clock.Second)
		if !w.sawEvent(EventDisconnected) || w.core.conn.phase != phaseOpen {
			t.Errorf("%v: it has not connected again: %v", w.core.options.Addrs, w.events)
		}
	}
}

// Goal: a second silent node of five does not keep the client from the leader
// for a whole timeout.
func TestDiscoverySkipsSilentNode(t *testing.T) {
	w := newRelayWorld(t, "x:1", "y:1", "a:1", "b:1", "c:1")
	w.silent = map[string]bool{"x:1": true, "y:1": true}
	began := w.now
	w.until("the leader", func() bool { return w.core.conn.phase == phaseOpen })
	if took := w.now.Sub(began); took < clock.Second || took >= w.core.options.ConnectTimeout {
		t.Fatalf("it took %d ms", took.Millis())
	}
}

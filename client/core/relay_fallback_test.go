package core

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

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

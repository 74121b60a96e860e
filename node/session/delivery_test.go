package session

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: however many messages a partition has unsettled when its owner changes,
// a turn removes and loads no more than its budget of them. The next owner is
// sent all of them in order.
func TestReassignmentBound(t *testing.T) {
	const unsettled, perTurn = pullMessagesMax, 64
	k := newConsumer(t, 1, unsettled)
	k.s.work.Max = perTurn * 32 / 2
	k.endTurn()
	k.send(k.p, k.c.pullFrame(1, command{values: map[string]string{"max": "60000", "bytes": "100000000"}}))
	k.endTurn()
	ds, turns, before := &k.s.deliveries, 0, 0
	if n := ds.messages.inUse(); n != unsettled {
		t.Fatalf("%d messages are unsettled", n)
	}
	before = ds.messages.inUse()
	k.check = func(*world) {
		turns++
		if n := ds.messages.inUse(); max(n-before, before-n) > perTurn {
			t.Fatalf("a turn went from %d messages to %d", before, n)
		} else {
			before = n
		}
	}
	k.drop(k.p)
	k.endTurn()
	if before != 0 || turns < unsettled/perTurn {
		t.Fatalf("%d messages are left after %d turns", before, turns)
	}
	p := k.connectedAs(t, 2, 0)
	c := &client{peer: p, subs: map[uint16]*clientSub{}}
	k.send(p, (&wire.Sub{Group: []byte("g"), TopicID: 1, Partition: wire.PartitionAny, CreditCount: 65535, CreditBytes: 1 << 31}).Append(nil))
	k.endTurn()
	for _, f := range p.take() {
		c.learn(f)
	}
	if before != 0 {
		t.Fatalf("%d messages were loaded before a PULL", before)
	}
	next := uint64(2) // the first one counts a failed attempt, and waits for its backoff
	for next <= unsettled {
		k.send(p, c.pullFrame(1, command{values: map[string]string{"max": "60000", "bytes": "100000000"}}))
		k.endTurn()
		k.proposed, k.applied = nil, nil
		for _, f := range p.take() {
			if f.Op == wire.OpMsg {
				var m wire.Msg
				must(m.Decode(f.Payload))
				if m.Sequence != next {
					t.Fatalf("sequence %d was sent instead of %d", m.Sequence, next)
				}
				next++
			}
		}
	}
}

// Goal: a PULL that waits for more bytes than there are is answered when
// countMax messages are due, and looks at no more of them.
func TestMinBytesBound(t *testing.T) {
	for _, n := range []int{countMax - 1, countMax} {
		k := newConsumer(t, 1, n)
		k.send(k.p, k.c.pullFrame(1, command{values: map[string]string{"max": "60000", "bytes": "100000000", "min": "10000000", "wait": "5000"}}))
		k.endTurn()
		if answered := len(k.p.take()) > 0; answered != (n == countMax) {
			t.Errorf("%d messages are due: answered %v", n, answered)
		}
	}
}

// Goal: a turn proposes the end of no more leases than its budget allows, and
// all of them end.
func TestExpiryBound(t *testing.T) {
	const leases, perTurn = 1000, 64
	k := newConsumer(t, 1, leases)
	k.s.work.Max = perTurn * 32 / 2
	k.send(k.p, k.c.pullFrame(1, command{values: map[string]string{"max": "60000", "bytes": "100000000"}}))
	k.endTurn()
	before := k.s.stats.Expired
	k.check = func(*world) {
		if n := k.s.stats.Expired - before; n > 2*perTurn { // pass calls Tick twice
			t.Fatalf("a turn ended %d leases", n)
		}
		before = k.s.stats.Expired
	}
	for range 50 { // a sign of life, so that the member stays
		k.pass(clock.Second)
		sub := k.c.subs[1]
		beat := wire.Heartbeat{SubscriptionID: 1, MemberID: sub.member, MembershipEpoch: sub.membership, AssignmentEpoch: sub.assignment}
		k.send(k.p, beat.Append(nil))
	}
	if before != leases {
		t.Fatalf("%d leases have ended", before)
	}
}

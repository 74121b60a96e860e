package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// explain asks about partition 0 of orders for group g.
func (h *harness) explain() inspect.Explanation {
	h.t.Helper()
	return answerTo(h, inspect.Explain{Topic: "orders", Group: "g"})[0]
}

func (h *harness) expectHold(want inspect.Hold, seq uint64, words string) inspect.Explanation {
	h.t.Helper()
	x := h.explain()
	if x.Holds != want || uint64(x.Sequence) != seq || !strings.Contains(x.Why, words) {
		h.t.Fatalf("%s: %q (sequence %d), want %s %d %q", x.Holds, x.Why, x.Sequence, want, seq, words)
	}
	return x
}

// Goal: explain names the one thing that holds a partition up, in each case
// that clients alone can cause.
func TestExplainMember(t *testing.T) {
	h := newHarness(t, func(c *Config) { c.Settings.DeliveryMaxAttempts = 5 })
	p := h.connect()
	orders := p.declare("orders", 1)
	x := answerTo(h, inspect.Explain{Topic: "orders"})
	if len(x) != 1 || x[0].Holds != inspect.HoldNoGroup || x[0].Group != "" {
		t.Fatalf("%+v", x)
	}
	p.join(orders, "g", 1, 3)
	h.expectHold(inspect.HoldNothing, 0, "settled")
	p.publish(orders, 0, "a", "b", "c", "d")
	h.expectHold(inspect.HoldNoPull, 1, "does not request")
	msgs := p.consume(3)
	h.expectHold(inspect.HoldLease, 1, "not acknowledged") // its Deliver is not applied yet
	h.pass(clock.Second)
	y := h.expectHold(inspect.HoldLease, 1, "not acknowledged")
	if !strings.Contains(y.Why, " 1.0 s ago (attempt 1)") || !strings.Contains(y.Why, "its lease ends in 29.0 s") {
		t.Fatal(y.Why)
	}
	if y.Leases != 3 || y.LeaseEndsMs != 29_000 || uint64(y.Owner) != p.sub.MemberID {
		t.Fatalf("%+v", y)
	}
	p.nack(&msgs[0], wire.NackRetry, 5000)
	y = h.expectHold(inspect.HoldBackoff, 1, "due in ")
	due, _ := time.Parse(time.RFC3339, y.NextDue)
	if in := due.UnixMilli() - int64(h.now.Wall); !strings.Contains(y.Why, fmt.Sprintf("due in %d ms", in)) {
		t.Fatalf("due in %d: %s", in, y.Why)
	}
	p.ack(&msgs[1])
	p.ack(&msgs[2])
	h.pass(5 * clock.Second)
	h.expectHold(inspect.HoldNoCredit, 1, "credit left for only 0 messages")
	p.addCredit(3, 3)
	p.pull(10, 5000, 1000)
	h.turn()
	h.expectHold(inspect.HoldPullWaits, 1, "min_bytes")
	h.in = append(h.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventProgress, Conn: p.id, Queued: 2 << 20}})
	h.turn()
	h.expectHold(inspect.HoldBehind, 1, "does not read")
	h.in = append(h.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventProgress, Conn: p.id}})
	h.pass(6 * clock.Second) // the PULL's time is over, so it takes what there is
	p.result()
	if err := msgs[0].Decode(p.take(wire.OpMsg)); err != nil {
		t.Fatal(err)
	}
	h.expectHold(inspect.HoldLease, 1, "")
	p.nack(&msgs[0], wire.NackRelease, 60_000)
	h.expectHold(inspect.HoldBackoff, 1, "1 attempt failed")
	p.leave()
	h.expectHold(inspect.HoldNoMembers, 1, "no members")

	q := h.connect()
	q.join(orders, "g", 1, 0)
	h.kill()
	h.expectHold(inspect.HoldReturning, 1, "come back")
	h.pass(2 * clock.Second)
	h.expectHold(inspect.HoldNoMembers, 1, "")
	for _, bad := range []inspect.Explain{
		{Topic: "nothing"}, {Topic: "orders", Partition: 1}, {Topic: "orders", Group: "nobody"}, {Topic: "orders.dlq", Group: "g"},
	} {
		if a := h.ask(query.New(bad)); a.Code == wire.CodeOK {
			t.Fatalf("%+v", a)
		}
	}
}

// Goal: the age of the oldest delivery is that of the unsettled message which
// its owner has had for the longest. Renewing a lease does not change it, and a
// restart ends it.
func TestOldestDelivery(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	p.join(orders, "g", 1, 5)
	expect := func(want clock.Duration) {
		t.Helper()
		g := answerTo(h, inspect.DescribeGroup{Group: "g"}).Partitions[0].OldestDelivery
		s := answerTo(h, inspect.CollectStats{Group: "g"}).Groups[0].OldestDelivery
		if x := h.explain().OldestDeliveryMs; x != g.Millis() || g != s || g < want || g > want+100*clock.Millisecond {
			t.Fatalf("explain %v, group %v, stats %v, want %v", x, g, s, want)
		}
	}
	expect(0)
	p.publish(orders, 0, "a", "b")
	first := p.consume(1)[0]
	h.pass(4 * clock.Second)
	second := p.consume(1)[0]
	h.pass(2 * clock.Second)
	expect(6 * clock.Second)
	p.ok((&wire.Ack{
		SubscriptionID: first.SubscriptionID, TopicID: first.TopicID, Partition: first.Partition, Seq: first.Sequence, DeliveryID: first.DeliveryID,
		OwnershipEpoch: first.OwnershipEpoch, Flags: wire.FlagAckProgress,
	}).Append(nil))
	h.pass(2 * clock.Second)
	expect(8 * clock.Second)
	h.expectHold(inspect.HoldLease, 1, " 8.0 s ago (attempt 1) and is not acknowledged yet; its lease ends in 28.0 s")
	p.ack(&first)
	expect(4 * clock.Second)
	p.nack(&second, wire.NackRetry, 60_000)
	expect(0)
	p.publish(orders, 0, "c")
	p.consume(1)
	h.pass(clock.Second)
	expect(clock.Second)
	h.kill()
	expect(0)
}

// Goal: explain names a rebalance that waits, and an owner that is being
// removed.
func TestExplainRebalance(t *testing.T) {
	h := newHarness(t, nil)
	p, q := h.connect(), h.connect()
	orders := p.declare("orders", 2)
	p.publish(orders, 0, "a")
	p.publish(orders, 1, "b")
	p.join(orders, "g", 2, 0)
	q.ok((&wire.Sub{Group: []byte("g"), TopicID: orders, Partition: wire.PartitionAny}).Append(nil))
	moving := false
	for part := range uint16(2) {
		x := answerTo(h, inspect.Explain{Topic: "orders", Partition: part, Group: "g"})[0]
		moving = moving || x.Holds == inspect.HoldRevoking && strings.Contains(x.Why, "CONTROL_ACK") && x.State == "rebalancing"
	}
	if !moving {
		t.Fatal("no partition is being revoked")
	}
	// The connection breaks while the journal does not take the Leave.
	h.disk.StallUntil(disk.LaneJournal, h.now.Mono.Add(clock.Hour))
	p.drop()
	h.turn()
	leaving := false
	for part := range uint16(2) {
		q := inspect.Explain{Topic: "orders", Partition: part, Group: "g"}
		leaving = leaving || answerTo(h, q)[0].Holds == inspect.HoldLeaving
	}
	if !leaving {
		t.Fatal("the owner that lost its connection is not reported")
	}
}

// Goal: explain names a message that is larger than the credit limit, one that
// waits for its dead letter, one that is being read and one that cannot be
// read.
func TestExplainMessage(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	p.publish(orders, 0, strings.Repeat("x", 5000))
	m := wire.Sub{Group: []byte("g"), TopicID: orders, Partition: wire.PartitionAny, CreditCount: 5, CreditBytes: 4000}
	if err := p.sub.Decode(p.ok(m.Append(nil))); err != nil {
		t.Fatal(err)
	}
	p.take(wire.OpNotice)
	h.expectHold(inspect.HoldTooLarge, 1, "5000 bytes, but its owner accepts at most 4000")
	p.drop()
	h.until("the member's end", func() bool { return h.explain().Holds == inspect.HoldNoMembers })

	h.disk.SetCapacity(h.disk.Used() + 4096)
	h.until("low space", func() bool { return h.node.space.low })
	q := h.connect()
	q.join(orders, "g", 1, 0)
	msg := q.consume(1)[0]
	q.nack(&msg, wire.NackRetry, 0) // with one attempt it is dead now, but there is no space for its dead letter
	h.expectHold(inspect.HoldDeadLetter, 1, "storage_reserve")
	h.disk.SetCapacity(1 << 40)
	h.until("the dead letter", func() bool { return h.explain().Holds == inspect.HoldNothing })

	h.disk.StallUntil(disk.LaneRead, h.now.Mono.Add(clock.Minute))
	q.publish(orders, 0, "y")
	h.disk.StallUntil(disk.LaneRead, 0)
	q.drop()
	h.restartCold()
	r := h.connect()
	r.join(orders, "g", 1, 0)
	h.disk.StallUntil(disk.LaneRead, h.now.Mono.Add(clock.Minute))
	r.pull(1, 5000, 1)
	h.turn()
	h.expectHold(inspect.HoldReading, 2, "being read")
	for _, path := range h.disk.Files() {
		if strings.HasPrefix(path, "topics/") && strings.HasSuffix(path, ".mqs") {
			h.disk.Rot(path, h.disk.Size(path)-3, []byte{0xFF})
		}
	}
	h.disk.StallUntil(disk.LaneRead, 0)
	h.until("the damage", func() bool { return h.explain().Holds == inspect.HoldUnreadable })
	h.expectHold(inspect.HoldUnreadable, 2, "verify")
}

// Goal: explain names an owner that was not notified yet: its SUB is answered
// after a request that waits for a read.
func TestExplainOwnerNotNotified(t *testing.T) {
	h := newHarness(t, func(c *Config) { c.Store.ReadCacheBytes = 256 << 10 })
	p := h.connect()
	orders, other := p.declare("orders", 1), p.declare("other", 1)
	p.publish(orders, 0, "a")
	for range 40 {
		p.publish(other, 0, strings.Repeat("x", 60_000))
	}
	h.restartCold()
	p = h.connect()
	p.join(orders, "g", 1, 0)
	m := p.consume(1)[0]
	for from := []uint64{1}; from[0] <= 40; { // until that record has left the cache
		from = answerTo(h, inspect.ReadTail{Topic: "other", From: from, Max: 4}).Next
	}
	h.disk.StallUntil(disk.LaneRead, h.now.Mono.Add(clock.Minute))
	reject := nackOf(&m, wire.NackReject)
	p.send((&wire.Sub{Group: []byte("h"), TopicID: orders, Partition: wire.PartitionAny}).Append(reject.Append(nil)))
	h.until("the second group", func() bool {
		return len(answerTo(h, inspect.ListGroups{Topic: "orders"})) == 2
	})
	x := answerTo(h, inspect.Explain{Topic: "orders", Group: "h"})[0]
	if x.Holds != inspect.HoldUntold || x.Owner == 0 || !strings.Contains(x.Why, "SUB is being answered") {
		t.Fatalf("%s: %s", x.Holds, x.Why)
	}
}

// Goal: explain names a group that has the largest number of messages in
// flight.
func TestExplainInFlightFull(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	var batch []byte
	for range 512 {
		batch = (&wire.Pub{TopicID: orders, Value: []byte("v")}).Append(batch)
	}
	for range wire.MaxUnsettled/512 + 1 {
		p.send(batch)
		for range 512 {
			p.result()
		}
	}
	p.join(orders, "g", 1, 65535)
	p.consume(65535)
	p.addCredit(65535, 1<<20)
	p.consume(1)
	h.expectHold(inspect.HoldInFlightFull, 1, "65536")
}

// Goal: explain names a full disk before anything else.
func TestExplainDiskFull(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	p.join(orders, "g", 1, 0)
	p.publish(orders, 0, "v")
	h.disk.SetCapacity(h.disk.Used())
	pub := (&wire.Pub{TopicID: orders, Value: make([]byte, 1<<20)}).Append(nil)
	for range 16 {
		p.send(pub)
	}
	h.until("the stall", func() bool { return h.node.stalled })
	h.expectHold(inspect.HoldDiskFull, 1, "disk is full")
}

// Goal: explain names a full disk also where no group reads the topic, and
// where everything is settled: publishes are refused. What a message waits for
// comes first otherwise.
func TestExplainPublishesRefused(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	h.disk.SetCapacity(h.disk.Used() + 4096)
	h.until("low space", func() bool { return h.node.space.low })
	x := answerTo(h, inspect.Explain{Topic: "orders"})[0]
	if x.Holds != inspect.HoldDiskFull || !strings.Contains(x.Why, "no group reads the topic, and publishes are refused") {
		t.Fatalf("%s: %s", x.Holds, x.Why)
	}
	p.join(orders, "g", 1, 0)
	h.expectHold(inspect.HoldDiskFull, 0, "everything is settled, and publishes are refused")
	h.disk.SetCapacity(1 << 40)
	h.until("space", func() bool { return !h.node.space.low })
	p.publish(orders, 0, "v")
	m := p.consume(1)[0]
	h.disk.SetCapacity(h.disk.Used() + 4096)
	h.until("low space", func() bool { return h.node.space.low })
	h.expectHold(inspect.HoldLease, 1, "not acknowledged")
	p.ack(&m)
}

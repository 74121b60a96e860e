package session

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// checkWaiting returns an error if a PULL waits though a message is due that
// may be sent, and nothing will wake it.
func checkWaiting(w *world) error {
	s := w.s
	for i := range s.conns.slots.used {
		c := s.conns.slots.at(i)
		if c.State() != conn.Ready || !c.hasPulls() || c.OutputFull() || c.inPull {
			continue
		}
		p := c.pulls.first()
		m := c.member(p.subID)
		if m == nil || m.leaving || m.group == nil || p.minBytes > 1 || p.retryAt != clock.Never {
			continue
		}
		for _, gp := range m.partitions {
			size, due, known := s.pulls.nextDue(gp)
			if due && known && !gp.reading && gp.withinShare(size) && size <= m.balance().bytes && m.balance().count > 0 {
				return fmt.Errorf("a PULL waits though partition %d has a message for it: %+v of %+v held, %+v left", gp.part, gp.unacked, m.unacked, m.balance())
			}
		}
	}
	return nil
}

// sharingClient consumes a topic with SHARE_CREDIT. In some partitions its
// handlers never end; in the others they end after a number of rounds.
type sharingClient struct {
	*client
	t       *rapid.T
	w       *world
	window  uint64
	rounds  []int // that a handler takes, by partition; 0: it never ends
	waiting [][]wire.Msg
	worked  []int // rounds, on the first of waiting
	settled []int
}

// round lets each partition's handler work, and PULLs again.
func (c *sharingClient) round() {
	var b []byte
	back := wire.Credit{SubscriptionID: 1, MembershipEpoch: c.sub(1).membership, Mode: wire.CreditAdd}
	for p := range c.waiting {
		if len(c.waiting[p]) == 0 || c.rounds[p] == 0 {
			continue
		}
		if c.worked[p]++; c.worked[p] < c.rounds[p] {
			continue
		}
		m := c.waiting[p][0]
		c.waiting[p], c.worked[p] = c.waiting[p][1:], 0
		c.settled[p]++
		b = appendAck(b, &m, 0)
		back.CreditCount, back.CreditBytes = back.CreditCount+1, back.CreditBytes+uint32(len(m.Value))
	}
	if back.CreditCount > 0 {
		b = back.Append(b)
	}
	c.w.send(c.peer, append(b, c.pullFrame(1, command{values: map[string]string{"max": "1000", "wait": "1000"}})...))
	c.w.endTurn()
	for _, m := range learn(c.client) {
		c.waiting[m.Partition] = append(c.waiting[m.Partition], m)
		if m.Attempt != 1 {
			c.t.Fatalf("message %d of partition %d was delivered %d times", m.Sequence, m.Partition, m.Attempt)
		}
		if n := uint64(len(c.waiting[m.Partition])); len(c.rounds) > 1 && n > 1 && n > c.window/2 {
			c.t.Fatalf("a partition holds %d of %d", n, c.window)
		}
	}
	if err := checkWaiting(c.w); err != nil {
		c.t.Fatal(err)
	}
}

// Goal: with SHARE_CREDIT a partition whose handlers are slow, or never end,
// takes nothing that the others need. Unless handlers that never end use up the
// credit that is reserved for first messages, every message of the other
// partitions is settled after its first delivery. No partition holds more than
// half.
func TestShareCredit(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		partitions := rapid.IntRange(1, 20).Draw(t, "partitions")
		c := &sharingClient{t: t, w: newWorld(Config{DeliveryLease: clock.Hour}), window: uint64(rapid.IntRange(1, 40).Draw(t, "credit"))}
		w := c.w
		w.check = func(w *world) {
			if err := check(w); err != nil {
				t.Fatal(err)
			}
		}
		w.lead()
		c.client = &client{peer: w.open(1)}
		w.send(c.peer, (&wire.Connect{ProtocolVersion: 1}).Append(nil))
		w.send(c.peer, declareFrame(command{values: map[string]string{"parts": fmt.Sprint(partitions)}}, 0))
		left, endless, endlessMax := make([]int, partitions), 0, min(int(c.window), partitions)-1
		if reserved := int(c.window) / 4; partitions-1 > reserved {
			endlessMax = min(endlessMax, reserved+1)
		}
		feed := func(p, n int) {
			left[p] += n
			for range n {
				w.send(c.peer, (&wire.Pub{TopicID: 1, Partition: uint16(p), Value: make([]byte, 10)}).Append(nil))
			}
			w.endTurn()
		}
		for range partitions {
			rounds := rapid.SampledFrom([]int{0, 1, 1, 1, 20}).Draw(t, "rounds")
			if rounds == 0 && endless == endlessMax {
				rounds = 1
			} else if rounds == 0 {
				endless++
			}
			c.rounds = append(c.rounds, rounds)
		}
		c.waiting, c.worked, c.settled = make([][]wire.Msg, partitions), make([]int, partitions), make([]int, partitions)
		m := wire.Sub{
			Group: []byte("g"), TopicID: 1, Partition: wire.PartitionAny,
			CreditCount: uint16(c.window), CreditBytes: 1 << 20, Flags: wire.FlagSubShareCredit,
		}
		w.send(c.peer, m.Append(nil))
		w.endTurn()
		learn(c.client)
		for range rapid.IntRange(1, 40).Draw(t, "steps") { // partitions get their messages one after the other
			feed(rapid.IntRange(0, partitions-1).Draw(t, "partition"), rapid.IntRange(1, 50).Draw(t, "messages"))
			for range rapid.IntRange(0, 5).Draw(t, "rounds") {
				c.round()
			}
		}
		for n, done := 0, false; !done; n++ {
			c.round()
			done = true
			for p := range partitions {
				done = done && (c.rounds[p] == 0 || c.settled[p] == left[p])
			}
			if n > 100_000 {
				t.Fatalf("settled %v of %v with handlers of %v rounds", c.settled, left, c.rounds)
			}
		}
	})
}

// Goal: explaining a partition reads no record, because each scrape of the
// metrics does it for all partitions.
func TestExplainReadsNothing(t *testing.T) {
	k := newConsumer(t, 1, 10)
	k.uncached = true
	if k.s.Explain(1, 0); len(k.reads) > 0 {
		t.Fatalf("%d records are read", len(k.reads))
	}
}

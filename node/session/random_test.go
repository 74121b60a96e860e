package session

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// randomRun is a world with honest clients that do what rapid draws. It
// remembers what they asked and were sent, and checks each answer against that.
type randomRun struct {
	t        *rapid.T
	w        *world
	clients  []*randomClient
	lastConn net.ConnID

	deliveries map[uint64]bool      // every delivery id that was ever sent
	first      map[groupPart]uint64 // the last first delivery
	firsts     []firstDelivery      // what was read since they were checked
	published  map[string]bool      // values whose PUB was answered with OK
	count      int                  // of PUBs
}

// groupPart names a partition of a group.
type groupPart struct{ group, part uint16 }

// firstDelivery is a MSG of a message that was never delivered before.
type firstDelivery struct {
	of           groupPart
	id, sequence uint64
}

func newRun(t *rapid.T) *randomRun {
	r := &randomRun{
		t: t, w: newWorld(Config{DeliveryLease: 3 * clock.Second}),
		deliveries: map[uint64]bool{}, first: map[groupPart]uint64{}, published: map[string]bool{},
	}
	r.w.s.work.Max = rapid.SampledFrom([]int{0, 1, 50}).Draw(t, "turn entries")
	r.w.settings = op.Settings{DeliveryMaxAttempts: 3}
	r.w.check = func(w *world) {
		if err := cmp.Or(check(w), checkWaiting(w)); err != nil {
			t.Fatal(err)
		}
	}
	r.w.identify(0)
	r.w.lead()
	for k := range 2 { // topics 1 and 3, with 1 and 3 partitions
		r.connect()
		c := r.clients[k]
		c.topics = append(c.topics, uint16(2*k+1))
		c.ask(wire.OpDeclare, (&wire.Declare{Topic: fmt.Appendf(nil, "t%d", k), PartitionCount: uint16(1 + 2*k)}).Append(nil))
		r.turn()
	}
	return r
}

// turn ends the turn and lets every client read.
func (r *randomRun) turn() {
	r.w.endTurn()
	r.read()
}

func (r *randomRun) read() {
	for _, c := range r.clients {
		for _, f := range c.take() {
			c.read(f)
		}
	}
	r.checkFirsts()
}

// checkFirsts checks that first deliveries are in log order. A partition may
// have moved from one client to another within a turn, so they are sorted by
// delivery id, which is the order of the ops that made them.
func (r *randomRun) checkFirsts() {
	slices.SortFunc(r.firsts, func(a, b firstDelivery) int { return cmp.Compare(a.id, b.id) })
	for _, d := range r.firsts {
		if d.sequence != r.first[d.of]+1 {
			r.t.Fatalf("group %d partition %d: first delivery of %d after %d", d.of.group, d.of.part, d.sequence, r.first[d.of])
		}
		r.first[d.of] = d.sequence
	}
	r.firsts = r.firsts[:0]
}

// Goal: whatever clients do and whenever ops are applied, answers come in the
// order of the requests, one each; no delivery id is used twice; no client is
// sent what it does not own; first deliveries are in log order; the volatile
// state agrees with the ledger; and in the end every message is settled.
func TestRandomRuns(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		r := newRun(t)
		for range rapid.IntRange(1, 120).Draw(t, "steps") {
			r.step()
		}
		r.turn()
		r.consumeAll()
	})
}

// Goal: whatever is under way, a stop answers what is committed and ends.
func TestRandomStops(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		r := newRun(t)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			r.step()
		}
		r.turn()
		r.w.manual = true
		for range rapid.IntRange(0, 10).Draw(t, "steps in flight") {
			r.step()
		}
		r.w.s.Stop(r.w.now)
		r.turn()
		for range rapid.IntRange(0, 10).Draw(t, "more") {
			r.step()
		}
		r.w.manual, r.w.refuse, r.w.uncached = false, 0, false
		r.w.finishReads()
		r.turn()
		r.w.pass(clock.Second)
		if !r.w.s.Drained() {
			t.Fatalf("not drained: %+v", r.w.s.Stats())
		}
	})
}

// step lets one client do one thing, or lets the world go on.
func (r *randomRun) step() {
	c := r.clients[rapid.IntRange(0, len(r.clients)-1).Draw(r.t, "client")]
	switch rapid.IntRange(0, 15).Draw(r.t, "what") {
	case 0, 1:
		c.drawPublish()
	case 2:
		g := rapid.IntRange(0, 2).Draw(r.t, "group")
		c.subscribe(wire.Sub{
			Group: fmt.Appendf(nil, "g%d", g), TopicID: []uint16{1, 3, 3}[g], Partition: wire.PartitionAny,
			CreditCount: rapid.SampledFrom([]uint16{0, 3}).Draw(r.t, "credit"), CreditBytes: 100000,
			Flags: rapid.SampledFrom([]uint16{0, wire.FlagSubShareCredit}).Draw(r.t, "flags"),
		})
	case 3, 4, 5:
		c.drawPull()
	case 6, 7:
		c.drawSettle()
	case 8:
		c.drawCredit()
	case 9:
		if id := c.drawSub(); id != 0 {
			c.heartbeat(id, rapid.IntRange(0, 9).Draw(r.t, "leave") == 0)
		}
	case 10:
		c.confirmNotice()
	case 11:
		r.disturb()
	case 12:
		r.w.apply(rapid.IntRange(1, 4).Draw(r.t, "n"))
	case 13:
		r.w.pass(clock.Duration(rapid.SampledFrom([]int{1, 100, 1000, 4000}).Draw(r.t, "ms")) * clock.Millisecond)
	case 14:
		c.drawLookup()
	default:
		r.turn()
	}
}

// disturb changes the state of the node, or ends a connection.
func (r *randomRun) disturb() {
	w := r.w
	switch rapid.IntRange(0, 10).Draw(r.t, "world") {
	case 0:
		w.manual = !w.manual
	case 1:
		w.uncached = !w.uncached
	case 2:
		w.refuse = rapid.SampledFrom([]wire.Code{0, 0, wire.CodeBackpressure, wire.CodeReadOnlyDegraded}).Draw(r.t, "refuse")
		w.refuseKind = rapid.SampledFrom([]op.Kind{0, op.KindDeliver, op.KindExpire, op.KindDeadLetter, op.KindLeave, op.KindRevoked}).Draw(r.t, "only")
	case 3:
		w.refusing = rapid.SampledFrom([]wire.Code{0, 0, wire.CodeReadOnlyDegraded}).Draw(r.t, "refusing")
	case 4, 5:
		w.finishReads()
	case 6:
		c := r.clients[rapid.IntRange(0, len(r.clients)-1).Draw(r.t, "drop")]
		r.turn() // what was sent to it is read first: it counts as delivered
		if !c.closed {
			w.drop(c.peer)
		}
		r.connect()
	case 7:
		w.failAll(wire.CodeQuorumLost)
		r.newEpoch()
	case 8:
		w.jump(2 * clock.Second)
	case 9: // a majority was missing for a while
		w.reportLost(wire.CodeQuorumLost)
	case 10:
		r.loseLeadership()
	}
}

// loseLeadership makes the node a follower for two turns.
func (r *randomRun) loseLeadership() {
	r.w.failAll(wire.CodeQuorumLost)
	r.w.s.OnEpoch(r.w.now, r.w.epoch, false)
	r.turn()
	for _, c := range r.clients {
		c.ask(wire.OpHeartbeat, (&wire.Heartbeat{SubscriptionID: 1}).Append(nil))
	}
	r.turn()
	r.newEpoch()
}

// newEpoch begins a leader epoch: earlier subscriptions are over. First
// deliveries go on where the ledger says, since Deliver ops that were not in
// the log are lost.
func (r *randomRun) newEpoch() {
	r.w.lead()
	r.read()
	for _, c := range r.clients {
		for _, u := range c.subs { // order-free: sets
			u.left = true
		}
	}
	r.eachCursor(func(k groupPart, next op.Sequence, _ uint64) { r.first[k] = uint64(next - 1) })
}

// eachCursor calls f with each partition of each group.
func (r *randomRun) eachCursor(f func(k groupPart, next op.Sequence, unsettled uint64)) {
	v := r.w.m.View()
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		for p := range g.Partitions {
			cv, _ := v.Cursor(g.ID, op.PartitionID(p))
			f(groupPart{uint16(g.ID), p}, cv.NextFirst, cv.Unsettled)
		}
	}
}

func (r *randomRun) allSettled() bool {
	left := uint64(0)
	r.eachCursor(func(_ groupPart, _ op.Sequence, unsettled uint64) { left += unsettled })
	return left == 0
}

// consumeAll replaces all clients by one that consumes everything of all
// groups, and checks what is left.
func (r *randomRun) consumeAll() {
	w := r.w
	w.manual, w.uncached = false, false
	w.freeze(wire.CodeOK)
	w.finishReads()
	r.turn()
	for _, c := range r.clients {
		if !c.closed {
			w.drop(c.peer)
		}
	}
	r.turn()
	w.pass(3 * clock.Second)
	r.clients = nil
	r.connect()
	c := r.clients[0]
	r.turn()
	for g := range 3 {
		c.subscribe(wire.Sub{Group: fmt.Appendf(nil, "g%d", g), TopicID: []uint16{1, 3, 3}[g], Partition: wire.PartitionAny})
		r.turn()
	}
	for n := 0; n < 60 && (n == 0 || !r.allSettled()); n++ {
		w.pass(clock.Second)
		r.read()
		c.consume()
	}
	if !r.allSettled() {
		r.t.Fatalf("a message is never settled: %+v %+v", w.s.Explain(1, 0), w.s.Stats())
	}
	c.checkWholeWindow()
	if len(c.asked) > 0 {
		r.t.Fatalf("requests without an answer: %v", c.asked)
	}
	if err := w.m.Check(); err != nil {
		r.t.Fatal(err)
	}
	r.checkStored()
}

// checkStored checks that every message whose PUB was answered with OK is in
// the log.
func (r *randomRun) checkStored() {
	stored := map[string]bool{}
	for _, rec := range r.w.records { // order-free: a set
		stored[string(rec.Value)] = true
	}
	for v := range r.published { // order-free: checks
		if !stored[v] {
			r.t.Fatalf("%s was acknowledged and is not in the log", v)
		}
	}
}

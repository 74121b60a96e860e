package core

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	nodeop "github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: every message reaches the group once, in the order of its partition,
// and is acknowledged.
func TestConsume(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 700)
	w.feed("orders", 3, 5)
	a.consume(1, ConsumerOptions{})
	a.until("all settled", w.allSettled)
	if len(a.received) != 705 || len(a.handled) != 705 {
		t.Fatalf("%d deliveries of %d messages", len(a.received), len(a.handled))
	}
	next := 1
	for _, v := range a.received {
		if v == fmt.Sprintf("0/%d", next) {
			next++
		}
	}
	if next != 701 {
		t.Fatalf("partition 0 is out of order at %d", next)
	}
	w.checkCredit()
	a.w.turn(Input{Kind: InputStopConsumer, Handle: 1})
	a.until("stopped", func() bool { return a.ended[1].Kind == EventStopped })
	if w.broker.Group("g").Members() != 0 {
		t.Fatal("the member did not leave")
	}
	w.checkViolations()
}

// Goal: an idle consumer sends no more than one PULL for each wait, and stays a
// member.
func TestConsumeIdle(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 1)
	a.consume(1, ConsumerOptions{})
	a.until("settled", w.allSettled)
	before := w.broker.Requests
	start := w.now
	for w.now.Sub(start) < clock.Minute {
		w.steps(1, 100*clock.Millisecond)
	}
	pulls := w.broker.Requests[wire.OpPull] - before[wire.OpPull]
	others := w.broker.Requests[wire.OpHeartbeat] - before[wire.OpHeartbeat]
	if pulls > 30 || others > 0 || w.broker.Group("g").Members() != 1 {
		t.Fatalf("%d PULLs and %d HEARTBEATs in an idle minute", pulls, others)
	}
}

// Goal: while a handler takes long, HEARTBEAT keeps the membership, and
// PROGRESS renews the leases of its delivery and of those that wait.
func TestSlowHandler(t *testing.T) {
	w := newWorld(t, Options{})
	w.broker.Config.Settings.PartitionDefaultCount = 1 // with others the queue leaves credit to them: TestBusyPartitionLeavesCredit
	a := newApplication(w, 4)
	w.feed("orders", 0, 20)
	a.consume(1, ConsumerOptions{CreditCount: 20})
	w.until("deliveries", func() bool { return len(a.unsettled) == 4 })
	start := w.now
	for w.now.Sub(start) < 2*clock.Minute {
		w.steps(1, 100*clock.Millisecond)
	}
	g := w.broker.Group("g")
	for seq := uint64(1); seq <= 20; seq++ {
		if g.Delivered[0][seq] != 1 {
			t.Fatalf("message %d was delivered %d times", seq, g.Delivered[0][seq])
		}
	}
	if w.broker.Requests[wire.OpHeartbeat] < 30 || g.Members() != 1 {
		t.Fatalf("%d HEARTBEATs", w.broker.Requests[wire.OpHeartbeat])
	}
	w.checkCredit()
	w.checkViolations()
}

// Goal: with StrictOrder, nothing overtakes a message that failed, until it is
// settled. It may be settled as a dead letter.
func TestStrictOrder(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 4)
	a.consume(1, ConsumerOptions{StrictOrder: true})
	g := func() *testnode.Group { return w.broker.Group("g") }
	for range 2 {
		w.until("delivery", func() bool { return len(a.unsettled) == 1 })
		a.settle(0, SettleRetry, 0)
	}
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	a.settle(0, SettleAck, 0)
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	a.settle(0, SettleReject, 0)
	for range 5 {
		w.until("delivery", func() bool { return len(a.unsettled) == 1 })
		a.settle(0, SettleRetry, clock.Minute)
	}
	start := w.now
	a.until("the rest", func() bool { return g().Unsettled() == 0 })
	if took := w.now.Sub(start); took > 2*clock.Second {
		t.Fatalf("waited %d ms for a dead letter", took.Millis())
	}
	if want := []string{"0/1", "0/1", "0/1", "0/2", "0/3", "0/3", "0/3", "0/3", "0/3", "0/4"}; !slices.Equal(a.received, want) {
		t.Fatalf("order %v", a.received)
	}
	w.checkViolations()
}

// Goal: the order holds when the group gets more attempts after the consumer
// has joined.
func TestStrictOrderWithMoreAttempts(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 2)
	a.consume(1, ConsumerOptions{StrictOrder: true})
	for range 8 {
		w.until("delivery", func() bool { return len(a.unsettled) == 1 })
		w.broker.Group("g").Set(nodeop.SettingAttempts, 7)
		a.settle(0, SettleRetry, clock.Second)
	}
	if slices.Index(a.received, "0/2") != 7 {
		t.Fatalf("order %v", a.received)
	}
}

// Goal: a revoke is confirmed only after the handler has ended and the
// application has confirmed it. No message is lost.
func TestRevoke(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	for p := range 4 {
		w.feed("orders", p, 10)
	}
	a.consume(1, ConsumerOptions{ConfirmRevoke: true})
	w.until("deliveries", func() bool { return len(a.unsettled) == 4 })
	a.consume(2, ConsumerOptions{})
	w.until("revokes", func() bool { return w.sawEvent(EventRevoking) })
	for range 20 {
		w.exchange()
	}
	if len(a.owned[1]) != 4 || len(a.owned[2]) != 0 {
		t.Fatalf("moved under the handlers: %v", a.owned)
	}
	moved := w.findEvent(EventRevoking).Partition
	for i := len(a.unsettled) - 1; i >= 0; i-- {
		if a.unsettled[i].Partition == moved {
			a.settle(i, SettleAck, 0)
		}
	}
	w.until("the end of that partition", func() bool { return len(a.revoked) == 1 })
	for range 20 {
		w.exchange()
	}
	if len(a.owned[2]) != 0 {
		t.Fatal("moved before the confirmation")
	}
	a.until("all settled", w.allSettled)
	if len(a.owned[1]) != 2 || len(a.owned[2]) != 2 || len(a.handled) != 40 {
		t.Fatalf("%v, %d handled", a.owned, len(a.handled))
	}
	w.checkViolations()
}

// Goal: a partition may come back under a new epoch while a handler of the old
// one still runs. Its messages wait for that handler, and no credit is lost.
func TestRevokeTimeout(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 3, 10) // a second member gets partitions 2 and 3
	a.consume(1, ConsumerOptions{CreditCount: 20})
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	a.consume(2, ConsumerOptions{})
	w.until("revoke", func() bool { return w.sawEvent(EventRevoking) })
	w.turn(Input{Kind: InputStopConsumer, Handle: 2})
	w.until("the end of the revoke", func() bool { return a.owned[1][3] == 2 })
	w.steps(50, clock.Second)
	w.checkCredit()
	a.settle(0, SettleAck, 0)
	w.checkCredit()
	a.until("all settled", w.allSettled)
	if a.handled["3/1"] != 1 { // the first ACK came too late, and the handler was done all the same
		t.Fatalf("handled %d times", a.handled["3/1"])
	}
	w.checkCredit()
	w.checkViolations()
}

// Goal: if the broker keeps refusing the epochs that it has sent, the consumer
// leaves and joins again.
func TestEpochsRefusedForEver(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 10)
	stuck := true
	w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
		if op == wire.OpHeartbeat {
			stuck = false
		}
		if op == wire.OpPull && stuck {
			return wire.CodeNotOwner, ""
		}
		return wire.CodeOK, ""
	}
	a.consume(1, ConsumerOptions{Heartbeat: clock.Hour})
	a.until("all settled", w.allSettled)
	if n := w.broker.Requests[wire.OpPull]; n > 40 {
		t.Fatalf("%d PULLs", n)
	}
	w.checkViolations()
}

// Goal: a broker that answers every PULL at once, and with nothing, is not
// asked without a pause.
func TestEmptyPulls(t *testing.T) {
	w := newWorld(t, Options{})
	w.broker.Config.Session.PollMaxWait = -1
	w.broker.EditInfo = func(i *wire.ServerInfo) { i.PollMaxWaitMillis = 5000 } // the client expects it to wait
	a := newApplication(w, 1)
	w.feed("orders", 0, 3)
	a.consume(1, ConsumerOptions{})
	a.until("settled", w.allSettled)
	before, start := w.broker.Requests[wire.OpPull], w.now
	for w.now.Sub(start) < 10*clock.Second {
		w.steps(1, clock.Second)
	}
	if n := w.broker.Requests[wire.OpPull] - before; n > 110 {
		t.Fatalf("%d PULLs in 10 s", n)
	}
}

// Goal: a consumer ends with the code of a refusal that is final, and continues
// after any other.
func TestConsumerCodes(t *testing.T) {
	testtime.Heavy(t)
	for _, info := range wire.Codes() {
		for _, op := range []wire.Op{wire.OpSub, wire.OpPull, wire.OpAck, wire.OpCredit, wire.OpHeartbeat, wire.OpControlAck} {
			w := newWorld(t, Options{Addrs: []string{"a:1", "b:1"}})
			a := newApplication(w, 1)
			w.feed("orders", 0, 40)
			w.broker.Refuse = refuseOnce(op, info.Code)
			a.consume(1, ConsumerOptions{CreditCount: 8})
			a.until(fmt.Sprintf("%s of %v: an end", info.Name, op), func() bool {
				g := w.broker.Group("g")
				return a.ended[1].Kind == EventConsumerFailed || g != nil && g.Unsettled() == 0
			})
			dies := info.Retry == wire.RetryNever && op != wire.OpAck && op != wire.OpControlAck
			if info.Code == wire.CodeInternal && op != wire.OpSub {
				if dies = false; w.sawEvent(EventConsumerTrouble) != (op != wire.OpAck && op != wire.OpControlAck && op != wire.OpHeartbeat) {
					t.Fatalf("%v of %v: reported %v", info.Name, op, w.sawEvent(EventConsumerTrouble))
				}
			}
			if e := a.ended[1]; (e.Kind == EventConsumerFailed) != dies && !(op == wire.OpHeartbeat && e.Kind == EventInvalid) {
				t.Fatalf("%s of %v: %+v", info.Name, op, e)
			} else if dies && op != wire.OpHeartbeat && e.Err.Code != info.Code {
				t.Fatalf("%s of %v: %+v", info.Name, op, e)
			}
			w.checkCredit()
			w.checkViolations()
		}
	}
}

// Goal: a consumer whose PULLs are refused with INTERNAL stays a member and
// sends PULLs with pauses. It reports the fault once, and again after messages
// have come.
func TestGoesOnAfterInternal(t *testing.T) {
	w := newWorld(t, Options{BackoffMax: clock.Second})
	a := newApplication(w, 1)
	w.feed("orders", 0, 5)
	text := ""
	w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
		if op == wire.OpPull && text != "" {
			return wire.CodeInternal, text
		}
		return wire.CodeOK, ""
	}
	reported := func() (n int) {
		for _, e := range w.events {
			if e.Kind == EventConsumerTrouble {
				if n++; e.Handle != 1 || e.Err.Code != wire.CodeInternal || e.Err.Op != wire.OpPull || e.Err.Message == "" {
					t.Fatalf("%+v", e)
				}
			}
		}
		return n
	}
	minute := func() {
		for start := w.now; w.now.Sub(start) < clock.Minute; {
			w.steps(1, clock.Second)
		}
	}
	text = "partition 0 cannot be read from sequence 1 on"
	a.consume(1, ConsumerOptions{})
	minute()
	if n := w.broker.Requests[wire.OpPull]; reported() != 1 || n < 30 || n > 250 || len(a.running) != 1 {
		t.Fatalf("reported %d times, %d PULLs, consumers %v", reported(), n, a.running)
	}
	text = "partition 1 cannot be read from sequence 7 on"
	minute()
	text = ""
	a.until("all settled", w.allSettled)
	if reported() != 2 || len(a.handled) != 5 {
		t.Fatalf("reported %d times, %d handled", reported(), len(a.handled))
	}
	text = "partition 1 cannot be read from sequence 7 on"
	minute()
	if reported() != 3 || len(a.running) != 1 {
		t.Fatalf("reported %d times", reported())
	}
	w.checkCredit()
	w.turn(Input{Kind: InputStopConsumer, Handle: 1})
	a.until("stopped", func() bool { return a.ended[1].Kind == EventStopped })
	w.checkViolations()
}

// Goal: a paused consumer holds nothing. It releases what its PULL still
// brings, and gets it after the resume.
func TestPausedHoldsNothing(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 4)
	w.feed("orders", 0, 0)
	a.consume(1, ConsumerOptions{CreditCount: 20})
	w.until("a PULL that waits", func() bool { return w.broker.Requests[wire.OpPull] > 0 })
	w.turn(Input{Kind: InputPause, Handle: 1})
	w.feed("orders", 0, 10)
	w.steps(200, 100*clock.Millisecond)
	for i := range w.core.subscriber.consumers[0].partitions {
		if n := w.core.subscriber.consumers[0].partitions[i].queue.len(); n != 0 {
			t.Fatalf("%d messages wait in a paused consumer", n)
		}
	}
	if len(a.unsettled) != 0 {
		t.Fatalf("%d were handed out", len(a.unsettled))
	}
	w.checkCredit()
	w.turn(Input{Kind: InputResume, Handle: 1})
	a.until("the rest", w.allSettled)
	w.checkViolations()
}

// Goal: a consumer joins on another connection when its own has no ids of
// subscriptions left.
func TestSubscriptionIDsAreUsedUp(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 1)
	a.consume(1, ConsumerOptions{})
	a.until("the first has joined", func() bool { return w.core.conn.lastSubscription == 1 })
	first := w.current()
	w.core.conn.lastSubscription = wire.MaxSubscriptionID
	w.broker.Refuse = refuseOnce(wire.OpSub, wire.CodeGroupAssignmentLimit)
	a.consume(2, ConsumerOptions{})
	a.until("both have joined", func() bool { return len(a.ended) > 0 || w.core.conn.lastSubscription == 2 })
	if len(a.ended) > 0 || w.current() == first {
		t.Fatalf("ended: %+v; on the same connection: %v", a.ended, w.current() == first)
	}
}

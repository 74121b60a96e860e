package core

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a handler that still runs after its ownership was lost holds up its own
// message only.
func TestLostHandlerHoldsUpOnlyItself(t *testing.T) {
	for _, hands := range []int{2, 8} {
		t.Run(fmt.Sprint(hands), func(t *testing.T) {
			w := newWorld(t, Options{})
			l := newTimedApplication(w, hands, func(d *Delivery) clock.Duration {
				if d.Sequence == 1 {
					return clock.Hour
				}
				return clock.Millisecond
			})
			l.handOut = 64 + hands
			w.feed("orders", 0, 10)
			l.consumeWith(1, ConsumerOptions{Handlers: hands, HandOut: 64 + hands})
			l.until("all but one", clock.Minute, func() bool { g := w.broker.Group("g"); return g != nil && g.Unsettled() == 1 })
			g := w.broker.Group("g")
			w.cut(w.current(), 0)
			l.until("it has come again", clock.Minute, func() bool { return g.Delivered[0][1] > 1 })
			w.feed("orders", 0, 100)
			l.until("all but one again", 10*clock.Second, func() bool { return g.Unsettled() == 1 })
			l.until("the end", 2*clock.Hour, func() bool { return g.Unsettled() == 0 })
			if l.runs["0/1"] != 1 {
				t.Errorf("the first ran %d times", l.runs["0/1"])
			}
			w.checkCredit()
			w.checkViolations()
		})
	}
}

// Goal: a handler that runs for longer than its lease also settles the
// redelivery that has come meanwhile.
func TestRedeliveryWhileHandling(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 1)
	a.consume(1, ConsumerOptions{CreditCount: 20, NoRenew: true})
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	w.until("redelivery", func() bool { return w.broker.Group("g").Delivered[0][1] == 2 })
	w.exchange()
	a.settle(0, SettleAck, 0)
	w.until("settled", w.allSettled)
	w.steps(50, clock.Second)
	if len(a.received) != 1 {
		t.Fatalf("handled %d times", len(a.received))
	}
	w.checkCredit()
	w.checkViolations()
}

// Goal: a handler whose connection is lost holds up its partition until it
// ends. Its result is not sent. When the message comes again, it is
// acknowledged without another handler.
func TestOwnershipLost(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 3)
	a.consume(1, ConsumerOptions{CreditCount: 20})
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	w.cut(w.current(), 0)
	w.steps(100, clock.Second)
	if len(a.unsettled) != 1 || len(a.owned[1]) != 4 {
		t.Fatalf("%d out, %v", len(a.unsettled), a.owned)
	}
	w.checkCredit()
	a.settle(0, SettleAck, 0)
	if len(w.settled) != 1 || !w.settled[0].Lost {
		t.Fatalf("%+v", w.settled)
	}
	w.checkCredit()
	a.until("all settled", w.allSettled)
	if a.handled["0/1"] != 1 {
		t.Fatalf("handled %d times", a.handled["0/1"])
	}
	w.checkViolations()
}

// Goal: handled messages are remembered for ten minutes, and at most handledMax
// of them.
func TestHandledMessagesAreBounded(t *testing.T) {
	var h handledMessages
	now := clock.Instant(1)
	for i := range uint64(3 * handledMax) {
		h.add(now, handledMessage{group: string(rune('a' + i%7)), topicID: uint16(i % 3), partition: uint16(i % 5), seq: i})
		if len(h.at) > handledMax || len(h.order) > 2*handledMax+2 {
			t.Fatalf("%d messages and %d additions are remembered", len(h.at), len(h.order))
		}
	}
	last := handledMessage{group: "x", seq: 1}
	h.add(now, last)
	if !h.has(now.Add(handledFor-1), last) || h.has(now.Add(handledFor), last) {
		t.Error("it is not remembered for as long as handledFor")
	}
	h.add(now.Add(handledFor), handledMessage{seq: 2})
	if len(h.at) != 1 {
		t.Errorf("%d are remembered though all but one are too old", len(h.at))
	}
}

// Goal: a message that is added again is remembered for the full time from then
// on.
func TestHandledMessageAddedAgain(t *testing.T) {
	var h handledMessages
	m := handledMessage{group: "g", seq: 7}
	h.add(1, m)
	delete(h.at, m)
	later := clock.Instant(1).Add(handledFor / 2)
	h.add(later, m)
	h.add(clock.Instant(1).Add(handledFor), handledMessage{group: "g", seq: 8}) // the first addition's time is up
	if !h.has(later.Add(handledFor-1), m) {
		t.Error("it is forgotten with its first addition")
	}
}

// Goal: an ACK whose outcome is unknown is not reported as refused when its
// repeat is: the first one may have settled the message.
func TestRefusalAfterUnknownOutcome(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 1)
	a.consume(1, ConsumerOptions{NoRenew: true})
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	codes := []wire.Code{wire.CodeQuorumLost, wire.CodeStaleOwner}
	w.broker.Refuse = func(op wire.Op) (code wire.Code, _ string) {
		if op == wire.OpAck && len(codes) > 0 {
			code, codes = codes[0], codes[1:]
		}
		return code, ""
	}
	a.settle(0, SettleAck, 0)
	w.until("an outcome", func() bool { return len(w.settled) > 0 })
	if s := w.settled[0]; !s.Lost || s.Code != wire.CodeStaleOwner {
		t.Fatalf("%+v", s)
	}
}

// Goal: a message of a deleted topic is not taken for one of a topic that has
// got its id.
func TestHandledUnderAnotherName(t *testing.T) {
	first := func(topic string) handledMessage {
		p := consumerPartition{consumer: &consumer{group: "g", topicName: topic, topicID: 1}}
		return p.handledMessage(1, 0)
	}
	var h handledMessages
	h.add(1, first("old"))
	if !h.has(2, first("old")) || h.has(2, first("new")) {
		t.Fatal(h.at)
	}
}

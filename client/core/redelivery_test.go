package core

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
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

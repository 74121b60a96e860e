package core

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// newLongHandler returns an application with a running handler that takes an
// hour, in partition 0. The other handlers are quick.
func newLongHandler(w *world) *timedApplication {
	l := newTimedApplication(w, 1, func(d *Delivery) clock.Duration {
		if d.Partition == 0 {
			return clock.Hour
		}
		return clock.Millisecond
	})
	l.handOut = 65
	w.feed("orders", 0, 1)
	l.consumeWith(1, ConsumerOptions{Handlers: 1, HandOut: 65})
	l.until("the long handler", clock.Minute, func() bool { return len(l.unsettled) == 1 })
	return l
}

// Goal: messages that are larger than the credit limit, and those behind them,
// are handled while a handler runs that does not end.
func TestRaisedLimitWithLongHandler(t *testing.T) {
	const limit, large = 2000, 5000
	w := newWorld(t, Options{})
	w.broker.Config.Session.CreditBytes = limit
	l := newLongHandler(w)
	for range 5 {
		w.feedSizes(1, large, 1500, 1500, large+1)
		w.feedSizes(2, 1500, large-1000, 100)
	}
	s, g, most := w.core.subscriber.consumers[0], w.broker.Group("g"), int64(0)
	l.until("all others", 2*clock.Minute, func() bool {
		w.checkCredit()
		most = max(most, s.held().bytes)
		return g.Unsettled() == 1
	})
	if most > limit+large+1 {
		t.Errorf("%d bytes are here", most)
	}
	l.until("the normal limit", clock.Minute, func() bool {
		return s.credit.limit.bytes == limit && s.credit.raise.need == 0 && !s.credit.raise.requested
	})
	w.checkCredit()
	w.checkViolations()
}

// Goal: while a handler runs that does not end, a suspect waits for it for 10
// leases, and holds up the other partitions for no longer than one.
func TestSuspectWithLongHandler(t *testing.T) {
	w := newWorld(t, Options{})
	l := newLongHandler(w)
	g, lease, start := w.broker.Group("g"), w.core.subscriber.consumers[0].settings.lease, w.now
	w.feed("orders", 1, 1)
	l.until("the one before", clock.Minute, func() bool { return g.Unsettled() == 1 })
	g.FailAttempts(1, 2, 3)
	w.feed("orders", 1, 1)
	l.until("the suspect waits", clock.Minute, func() bool { return w.core.subscriber.consumers[0].partitions[1].queue.len() == 1 })
	w.feed("orders", 2, 10)
	l.until("the others", 40*clock.Second, func() bool { return len(g.Settled[2]) == 10 })
	l.until("the suspect", 11*lease, func() bool { return g.Unsettled() == 1 })
	if waited := w.now.Sub(start); waited < stuckLeases*lease {
		t.Errorf("the suspect waited for %d ms only", waited.Millis())
	}
	l.until("the end", 2*clock.Hour, func() bool { return g.Unsettled() == 0 })
	if l.runs["1/2"] != 1 || l.runs["0/1"] != 1 {
		t.Errorf("%v", l.runs)
	}
	w.checkCredit()
	w.checkViolations()
}

// Goal: a suspect whose handler does not end holds up the other partitions for
// no longer than 10 leases.
func TestSuspectThatNeverEnds(t *testing.T) {
	w := newWorld(t, Options{})
	l := newTimedApplication(w, 1, func(d *Delivery) clock.Duration {
		if d.Suspect {
			return clock.Hour
		}
		return clock.Millisecond
	})
	w.feed("orders", 0, 1)
	l.consume(1, ConsumerOptions{})
	l.until("the first", clock.Minute, w.allSettled)
	g := w.broker.Group("g")
	g.FailAttempts(0, 2, 3)
	w.feed("orders", 0, 1)
	l.until("the suspect", clock.Minute, func() bool { return len(l.unsettled) == 1 })
	w.feed("orders", 1, 10)
	l.until("the others", 11*w.core.subscriber.consumers[0].settings.lease, func() bool { return g.Unsettled() == 1 && len(g.Settled[1]) == 10 })
	l.until("the end", 2*clock.Hour, func() bool { return g.Unsettled() == 0 })
	w.checkViolations()
}

// Goal: suspects are handled although every other handler takes longer than a
// lease.
func TestSuspectsAmongSlowHandlers(t *testing.T) {
	for _, strict := range []bool{false, true} {
		w := newWorld(t, Options{})
		w.broker.Config.Session.DeliveryLease = 500 * clock.Millisecond
		l := newTimedApplication(w, 1, always(700*clock.Millisecond))
		for p := range 4 {
			w.feed("orders", p, 1)
		}
		l.consume(1, ConsumerOptions{StrictOrder: strict})
		settled := w.allSettled
		l.until("the first", clock.Minute, settled)
		for p := range 4 {
			for seq := range uint64(3) {
				w.broker.Group("g").FailAttempts(uint16(p), 2+seq, 3)
			}
			w.feed("orders", p, 20)
		}
		l.until("all", 2*clock.Minute, settled)
		w.checkCredit()
		w.checkViolations()
	}
}

// Goal: a NACK that is being repeated holds up neither a suspect nor a message
// that is larger than the credit limit.
func TestRepeatedSettlementHoldsUpOnlyItself(t *testing.T) {
	for _, what := range []string{"a large message", "a suspect"} {
		t.Run(fmt.Sprint(what), func(t *testing.T) {
			w := newWorld(t, Options{})
			w.broker.Config.Session.CreditBytes = 2000
			a := newApplication(w, 1)
			w.feed("orders", 0, 1)
			a.consume(1, ConsumerOptions{})
			w.until("a handler", func() bool { return len(a.unsettled) == 1 })
			w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
				if op == wire.OpNack {
					return wire.CodeDLQUnavailable, ""
				}
				return wire.CodeOK, ""
			}
			a.settle(0, SettleReject, 0)
			g := w.broker.Group("g")
			if what == "a suspect" {
				w.feed("orders", 1, 1)
				g.FailAttempts(1, 2, 3)
				w.feed("orders", 1, 1)
			} else {
				w.feedSizes(1, 10, 5000)
			}
			w.feed("orders", 2, 10)
			start := w.now
			a.until("all others", func() bool { return g.Unsettled() == 1 })
			if took := w.now.Sub(start); took > clock.Minute {
				t.Errorf("it took %d ms", took.Millis())
			}
			w.broker.Refuse = nil
			a.until("the end", func() bool { return g.Unsettled() == 0 })
			w.checkViolations()
		})
	}
}

// Goal: while a settlement is being repeated, the lease of its message is
// renewed. So no attempt is counted, and the message does not come again.
func TestRepeatedSettlementKeepsItsLease(t *testing.T) {
	for _, how := range []Settle{SettleReject, SettleRetry} {
		w := newWorld(t, Options{})
		w.broker.Config.Session.DeliveryLease = 3 * clock.Second
		a := newApplication(w, 1)
		w.feed("orders", 0, 1)
		a.consume(1, ConsumerOptions{NoRenew: true})
		w.until("a handler", func() bool { return len(a.unsettled) == 1 })
		g := w.broker.Group("g")
		end := w.now.Add(clock.Minute)
		w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
			if op == wire.OpNack && w.now < end {
				return wire.CodeDLQUnavailable, ""
			}
			return wire.CodeOK, ""
		}
		a.settle(0, how, 0)
		w.until("a minute", func() bool { return w.now >= end })
		if failed, dead := failures(g); failed+dead > 0 || g.Delivered[0][1] != 1 {
			t.Errorf("%v: %d failed, %d dead letters, %d deliveries", how, failed, dead, g.Delivered[0][1])
		}
		a.until("the end", func() bool { return g.Unsettled() == 0 })
		w.checkViolations()
	}
}

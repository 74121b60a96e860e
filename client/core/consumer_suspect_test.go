package core

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a handler starts on a redelivery only after its WORKING. A suspect is
// handled while no other handler runs, and the broker has answered every
// settlement before it. Nothing else starts before its own settlement is
// answered.
func TestWorkingAndSuspects(t *testing.T) {
	w := newWorld(t, Options{})
	l := newTimedApplication(w, 2, always(30*clock.Millisecond))
	for p := range 4 {
		w.feed("orders", p, 30)
	}
	suspects := 0
	var alone *Delivery
	l.onStart = func(d *Delivery) {
		g := w.broker.Group("g")
		last := g.Delivery(d.Partition, d.Sequence)
		marked, failed := last.Working, last.Failed
		if (d.Attempt > 1) != marked {
			t.Fatalf("attempt %d of %s starts, marked %v", d.Attempt, d.Value, marked)
		}
		if alone != nil {
			if _, settled := g.Settled[alone.Partition][alone.Sequence]; !settled {
				t.Fatalf("%s starts before the broker knows the end of suspect %s", d.Value, alone.Value)
			}
			alone = nil
		}
		if d.Suspect != (failed >= 2) {
			t.Fatalf("%s has failed %d times, suspect %v", d.Value, failed, d.Suspect)
		}
		if d.Suspect {
			suspects++
			c := *d
			alone = &c
			if len(l.unsettled) != 1 || g.InFlight() > 1 && w.core.subscriber.consumers[0].busyWith(d) {
				t.Fatalf("suspect %s starts with %d others", d.Value, len(l.unsettled)-1)
			}
		}
	}
	l.consume(1, ConsumerOptions{})
	w.until("a group", func() bool { return w.broker.Group("g") != nil })
	g := w.broker.Group("g")
	for seq := uint64(3); seq <= 30; seq += 5 { // as if their consumers had died of them
		for p := range uint16(4) {
			g.FailAttempts(p, seq, int(seq/5))
		}
	}
	l.until("all settled", clock.Minute, func() bool { return g.Unsettled() == 0 })
	if suspects < 8 {
		t.Fatalf("%d suspects", suspects)
	}
	w.checkCredit()
	w.checkViolations()
}

// busyWith reports whether, apart from d, the application has a delivery or a
// reply is unanswered.
func (s *consumer) busyWith(d *Delivery) bool {
	for _, p := range s.partitions {
		if p.unanswered > 0 {
			return true
		}
		for i := range p.unsettled {
			if p.unsettled[i].deliveryID != d.DeliveryID {
				return true
			}
		}
	}
	return false
}

// Goal: messages that kill their consumer become dead letters, and no others
// do, with any handler time, backoff and number of handlers, and with several
// such messages in one partition or in many.
func TestPoisonBecomesDeadLetter(t *testing.T) {
	for _, c := range []struct {
		takes, backoff, restart clock.Duration
		hands, n                int
		poisons                 []string
	}{
		{1500 * clock.Millisecond, clock.Second, 0, 1, 120, []string{"0/3", "0/9", "0/15", "0/21"}},
		{2 * clock.Millisecond, 100 * clock.Millisecond, 0, 1, 400, []string{"0/3", "0/4", "0/50", "0/51"}},
		{100 * clock.Millisecond, clock.Second, 0, 1, 200, []string{"0/3", "0/9", "1/1", "2/5"}},
		{100 * clock.Millisecond, clock.Second, 3 * clock.Second, 1, 200, []string{"0/1", "1/1", "2/1", "3/1"}},
		{20 * clock.Millisecond, 50 * clock.Millisecond, 0, 3, 200, []string{"0/2", "0/7", "3/8"}},
	} {
		t.Run(fmt.Sprintf("%dms/%dms/%d", c.takes.Millis(), c.backoff.Millis(), c.hands), func(t *testing.T) {
			w := newWorld(t, Options{})
			w.broker.SetBackoff(c.backoff)
			for p := range 4 {
				w.feed("orders", p, c.n/4)
			}
			var l *timedApplication
			deaths := 0
			l = newTimedApplication(w, c.hands, always(c.takes))
			doomed := false
			l.onStart = func(d *Delivery) { doomed = doomed || slices.Contains(c.poisons, string(d.Value)) }
			l.consume(1, ConsumerOptions{})
			l.until("all settled", 4*clock.Hour, func() bool {
				if doomed { // the process kills itself, and is restarted
					doomed = false
					deaths++
					w.restart(uint64(deaths), c.restart)
					l.application.unsettled, l.started = nil, map[uint64]clock.Instant{}
					l.owned = map[Handle]map[uint16]uint64{}
					l.running = nil
					l.consume(1, ConsumerOptions{})
				}
				g := w.broker.Group("g")
				return g != nil && g.Unsettled() == 0
			})
			g := w.broker.Group("g")
			var dead []string
			for p := range g.Settled {
				for seq, how := range g.Settled[p] {
					if how != testnode.Acked {
						dead = append(dead, fmt.Sprintf("%d/%d", p, seq))
					}
				}
			}
			slices.Sort(dead)
			if slices.Sort(c.poisons); !slices.Equal(dead, c.poisons) {
				t.Errorf("dead letters %v, want %v", dead, c.poisons)
			}
			most := 5 * len(c.poisons)
			if c.hands > 1 { // the oldest first delivery of a partition need not be the one that kills
				most += len(c.poisons)
			}
			if deaths > most {
				t.Errorf("the consumer died %d times", deaths)
			}
			w.checkViolations()
		})
	}
}

// restart kills the core's process and starts another one. The broker only sees
// the end of the connection.
func (w *world) restart(seed uint64, after clock.Duration) {
	for _, l := range w.links {
		if l.session != nil && !l.session.Closed {
			l.session.Drop()
		}
	}
	w.links = nil
	w.now = w.now.Add(after)
	w.core = New(Options{Addrs: []string{"a:1"}, Seed: seed, FirstConn: net.ConnID(seed << 32)})
	w.turn()
}

// Goal: a suspect starts, and a strict order goes on, although some renewal is
// always unanswered.
func TestRenewalsHoldUpNoHandler(t *testing.T) {
	for _, strict := range []bool{false, true} {
		w := newWorld(t, Options{})
		w.broker.Config.Session.DeliveryLease = clock.Second
		l := newTimedApplication(w, 1, always(clock.Millisecond))
		l.consume(1, ConsumerOptions{StrictOrder: strict})
		w.feed("orders", 0, 20)
		l.until("a start", clock.Minute, func() bool { return w.broker.Group("g") != nil && w.allSettled() })
		if !strict {
			w.broker.Group("g").FailAttempts(0, 22, 2)
		}
		w.feed("orders", 0, 3)

		// Requests arrive at once, and answers after most of a lease.
		link, sizes := w.current(), make([]int, 8)
		for range 200 {
			w.now = w.now.Add(100 * clock.Millisecond)
			w.turn()
			l.work()
			before := len(link.toCore)
			w.toBroker(link, 1<<30)
			sizes = append(sizes, len(link.toCore)-before)
			w.toCore(link, sizes[0])
			sizes = sizes[1:]
		}
		if n := w.broker.Group("g").Unsettled(); n > 0 {
			t.Errorf("StrictOrder %v: %d messages still wait", strict, n)
		}
	}
}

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
		most = max(most, s.buffered().bytes)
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

package core

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// checkDeliveredOnce fails if a message was delivered more than once.
func checkDeliveredOnce(t *testing.T, g *testnode.Group) {
	t.Helper()
	most, again := 0, 0
	for p := range g.Delivered {
		for _, times := range g.Delivered[p] {
			if most = max(most, times); times > 1 {
				again++
			}
		}
	}
	if again > 0 {
		t.Errorf("%d messages were delivered more than once, one of them %d times", again, most)
	}
}

// Goal: partitions whose handlers never end leave credit to the others, with
// any lease. A message of another partition is handled at once, and every
// message is delivered once.
func TestSlowPartitionLeavesCredit(t *testing.T) {
	const most = 100 * clock.Millisecond
	for _, lease := range []clock.Duration{500 * clock.Millisecond, clock.Second, 30 * clock.Second} {
		for busy := 1; busy <= 3; busy++ {
			t.Run(fmt.Sprintf("%dms/%d", lease.Millis(), busy), func(t *testing.T) {
				testtime.OneIn(t, 5)
				w := newWorld(t, Options{})
				w.broker.Config.Session.DeliveryLease = lease
				l := newTimedApplication(w, 1, func(d *Delivery) clock.Duration {
					if int(d.Partition) < busy {
						return clock.Hour
					}
					return clock.Millisecond
				})
				l.handOut = 65
				l.consumeWith(1, ConsumerOptions{Handlers: 1, HandOut: 65})
				for p := range busy { // one after the other, so that the first can take more
					w.feed("orders", p, 2000)
					l.until("a handler that never ends", clock.Minute, func() bool { return len(l.unsettled) > p })
				}
				g, n := w.broker.Group("g"), 0
				for end := w.now.Add(5 * clock.Second); w.now < end; {
					more := 1 + 49*(n%2) // a burst now and then
					w.feed("orders", 3, more)
					n += more
					fed := w.now
					l.until("the others", clock.Minute, func() bool { return len(g.Settled[3]) == n })
					if took := w.now.Sub(fed); took > most {
						t.Fatalf("%d messages took %d ms", more, took.Millis())
					}
					next := w.now.Add(100 * clock.Millisecond)
					l.until("the next ones", clock.Minute, func() bool { return w.now >= next })
				}
				checkDeliveredOnce(t, g)
				w.checkCredit()
				w.checkViolations()
			})
		}
	}
}

// Goal: slow handlers, of some partitions or of all, cause no second delivery,
// and the messages of a partition are handled in order. No partition waits for
// another.
func TestSlowHandlersDeliverOnce(t *testing.T) {
	const n = 100 // messages in each partition
	for _, lease := range []clock.Duration{500 * clock.Millisecond, clock.Second, 5 * clock.Second, 30 * clock.Second} {
		for _, millis := range [][4]clock.Duration{
			{100, 100, 100, 100}, {200, 200, 200, 200}, {1000, 1000, 1000, 1000},
			{1000, 1, 1, 1}, {1000, 1000, 1000, 1}, {1, 50, 200, 1000},
		} {
			t.Run(fmt.Sprintf("%dms/%v", lease.Millis(), millis), func(t *testing.T) {
				testtime.OneIn(t, 5)
				w := newWorld(t, Options{})
				w.broker.Config.Session.DeliveryLease = lease
				l := newTimedApplication(w, 1, func(d *Delivery) clock.Duration { return millis[d.Partition] * clock.Millisecond })
				l.handOut = 65
				last := [4]uint64{}
				l.onStart = func(d *Delivery) {
					if d.Sequence != last[d.Partition]+1 {
						t.Errorf("message %d of partition %d was handled after %d", d.Sequence, d.Partition, last[d.Partition])
					}
					last[d.Partition] = d.Sequence
				}
				for p := range 4 {
					w.feed("orders", p, n)
				}
				start := w.now
				l.consumeWith(1, ConsumerOptions{Handlers: 1, HandOut: 65})
				took := [4]clock.Duration{}
				l.until("all", 2*n*clock.Second, func() bool {
					g := w.broker.Group("g")
					for p := range took {
						if g != nil && took[p] == 0 && len(g.Settled[p]) == n {
							took[p] = w.now.Sub(start)
						}
					}
					return g != nil && g.Unsettled() == 0
				})
				for p := range took {
					if fit := n * millis[p] * clock.Millisecond; took[p] > fit+fit/10+100*clock.Millisecond {
						t.Errorf("partition %d took %d ms, its handlers alone %d ms", p, took[p].Millis(), fit.Millis())
					}
				}
				checkDeliveredOnce(t, w.broker.Group("g"))
				w.checkCredit()
				w.checkViolations()
			})
		}
	}
}

// Goal: a message that fits the credit limit is delivered, though messages of
// other partitions, whose handlers never end, leave too little credit for it.
func TestLargeMessageBesideSlowPartitions(t *testing.T) {
	w := newWorld(t, Options{})
	w.broker.Config.Session.CreditBytes = 20_000
	l := newTimedApplication(w, 1, func(d *Delivery) clock.Duration {
		if d.Partition < 3 {
			return clock.Hour
		}
		return clock.Millisecond
	})
	l.consumeWith(1, ConsumerOptions{})
	for p := range 3 {
		for range 100 {
			w.feedSizes(p, 500)
		}
		l.until("a handler that never ends", clock.Minute, func() bool { return len(l.unsettled) > p })
	}
	for range 10 {
		w.feedSizes(3, 7000, 10, 12000)
	}
	l.until("the large messages", 10*clock.Second, func() bool { return len(w.broker.Group("g").Settled[3]) == 30 })
	checkDeliveredOnce(t, w.broker.Group("g"))
	w.checkViolations()
}

// Goal: a stop or a revoke may have to wait for a long handler. Queued
// deliveries are released meanwhile, and so are those that a PULL in flight
// brings. No attempt is counted for them.
func TestQueueIsReleased(t *testing.T) {
	for _, c := range []struct {
		name         string
		lease, takes clock.Duration
		confirm      bool
	}{
		{"stop", 30 * clock.Second, 40 * clock.Second, false},
		{"stop and confirm", clock.Second, 8 * clock.Second, true},
		{"revoke", clock.Second, 8 * clock.Second, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, Options{})
			w.broker.Config.Session.DeliveryLease = c.lease
			l := newTimedApplication(w, 1, always(c.takes))
			l.handOut = 65
			w.feed("orders", 3, 100) // a second member gets partitions 2 and 3
			opt := ConsumerOptions{Handlers: 1, HandOut: 65, ConfirmRevoke: c.confirm}
			l.consumeWith(1, opt)
			waits := func() int { return w.core.subscriber.consumers[0].partitions[3].queue.len() }
			l.until("a handler and a queue", clock.Minute, func() bool { return len(l.unsettled) > 0 && waits() > 0 })
			if c.name == "revoke" {
				l.consumeWith(2, opt)
				l.until("the revoke", clock.Minute, func() bool { return waits() == 0 })
			} else {
				w.turn(Input{Kind: InputStopConsumer, Handle: 1})
			}
			w.feed("orders", 0, 20) // for the PULL that waits
			w.feed("orders", 3, 20)
			end := w.now.Add(c.takes - clock.Second)
			if c.confirm { // its handler ends, and the application takes its time to confirm
				end = end.Add(10 * c.takes)
			}
			l.until("time has passed", clock.Hour, func() bool { return w.now >= end })
			if failed, dead := failures(w.broker.Group("g")); failed+dead > 0 {
				t.Errorf("%d failed, %d dead letters", failed, dead)
			}
			l.until("the end", clock.Hour, func() bool {
				l.confirm()
				return l.ended[1].Kind == EventStopped || c.name == "revoke" && w.broker.Group("g").Unsettled() == 0
			})
			if failed, dead := failures(w.broker.Group("g")); failed+dead > 0 {
				t.Errorf("%d failed, %d dead letters in the end", failed, dead)
			}
			w.checkCredit()
			w.checkViolations()
		})
	}
}

package core

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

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

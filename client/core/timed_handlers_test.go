package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
)

// timedApplication is an application whose handlers take time. In each
// partition they work on the oldest deliveries.
type timedApplication struct {
	*application
	handlers int
	duration func(*Delivery) clock.Duration
	started  map[uint64]clock.Instant // by delivery
	runs     map[string]int           // handlers that began, by value
	onStart  func(*Delivery)          // called for each, if set
}

func newTimedApplication(w *world, hands int, takes func(*Delivery) clock.Duration) *timedApplication {
	return &timedApplication{application: newApplication(w, hands), handlers: hands, duration: takes, started: map[uint64]clock.Instant{}, runs: map[string]int{}}
}

// work starts and ends handlers. It returns when the next one ends.
func (l *timedApplication) work() clock.Instant {
	next := clock.Never
	for again := true; again; {
		again = false
		next = clock.Never
		busy := map[uint16]int{}
		for _, d := range slices.Clone(l.unsettled) {
			if busy[d.Partition]++; busy[d.Partition] > l.handlers {
				continue
			}
			if _, ok := l.started[d.DeliveryID]; !ok {
				l.started[d.DeliveryID] = l.w.now
				l.runs[string(d.Value)]++
				if l.onStart != nil {
					l.onStart(&d)
				}
			}
			at := l.started[d.DeliveryID].Add(l.duration(&d))
			if at > l.w.now {
				next = min(next, at)
				continue
			}
			i := slices.IndexFunc(l.unsettled, func(o Delivery) bool { return o.DeliveryID == d.DeliveryID })
			if i >= 0 {
				l.settle(i, SettleAck, 0)
				again = true
			}
			break
		}
	}
	return next
}

// until lets time pass until done returns true. It fails after most.
func (l *timedApplication) until(what string, most clock.Duration, done func() bool) {
	l.w.t.Helper()
	end := l.w.now.Add(most)
	for !done() {
		if l.w.now >= end {
			l.w.t.Fatalf("never came: %s; phase %d, %d in hand", what, l.w.core.conn.phase, len(l.unsettled))
		}
		next := l.work()
		l.w.steps(1, max(min(next.Sub(l.w.now), 100*clock.Millisecond), 1))
	}
}

// always returns a duration for handlers that all take the same time.
func always(d clock.Duration) func(*Delivery) clock.Duration {
	return func(*Delivery) clock.Duration { return d }
}

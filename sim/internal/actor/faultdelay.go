package actor

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// longestDelay returns the longest delay that a fault caused between two
// instants.
func longestDelay(p *plan.Plan, delayOf func(*plan.Event) clock.Duration, from, to clock.Instant) (most clock.Duration) {
	for i := range p.Events {
		e := &p.Events[i]
		if begins, delay := clock.Instant(e.At), delayOf(e); delay > 0 && begins <= to && from <= begins.Add(e.Lasts()+2*delay) {
			most = max(most, delay)
		}
	}
	return most
}

// syncDelay returns by how much a fault slows each sync down.
func syncDelay(e *plan.Event) clock.Duration {
	if e.Kind.Name == "slow_sync" {
		return e.Span("takes")
	}
	return 0
}

// commitDelay returns by how much a fault can slow a commit down.
func commitDelay(e *plan.Event) clock.Duration {
	switch {
	case e.Kind.Name == "slow_peers":
		return 2 * e.Span("delay")
	case e.Kind.Name == "narrow_peers":
		return clock.Duration(largestEntry/e.Int("rate")) * clock.Second
	case e.Kind.Name == "disk_stall" && e.Word("lane") == "journal":
		return e.Lasts()
	}
	return syncDelay(e)
}

// largestEntry is about the size of the largest entry that a plan writes.
const largestEntry = 1 << 20

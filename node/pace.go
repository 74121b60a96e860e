package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// pace limits what a busy node reads for another one that catches up
// (cluster.md, "The pace"): more than the log grows, so that the other one
// arrives, and not much more.
type pace struct {
	busy   bool  // in the last period; otherwise there is no limit
	credit int64 // bytes; a read may begin while it is not negative

	// Of the present period:
	since  clock.Instant
	commit op.Number      // when it began
	waited clock.Duration // with entries that were not done

	// At the end of the last turn:
	at      clock.Instant
	waiting bool
	written uint64
}

const (
	pacePeriod        = 250 * clock.Millisecond
	paceBytesPerMilli = 16 << 10
	paceCreditMax     = 4 << 20 // that a period leaves to the next one
)

// advance is called in each turn, with the number of bytes that the log has got
// so far.
func (p *pace) advance(now clock.Instant, commit op.Number, written uint64) {
	if p.waiting {
		p.waited += now.Sub(p.at)
	}
	if length := now.Sub(p.since); length >= pacePeriod {
		// If commit stands still, the node that lags is needed for it.
		p.busy = commit > p.commit && p.waited > length/4
		p.since, p.commit, p.waited, p.credit = now, commit, 0, min(p.credit, paceCreditMax)
	}
	p.credit += int64(written-p.written)*5/4 + int64(min(now.Sub(p.at), pacePeriod)*paceBytesPerMilli/clock.Millisecond)
	if p.at, p.written = now, written; !p.busy {
		p.credit = 0
	}
}

// spend counts bytes that were read for another node.
func (p *pace) spend(bytes int) { p.credit -= int64(bytes) }

// holds reports whether reads wait.
func (p *pace) holds() bool { return p.busy && p.credit < 0 }

// deadline returns when they may go on, or Never if they do not wait.
func (p *pace) deadline() clock.Instant {
	if !p.holds() {
		return clock.Never
	}
	return min(p.since.Add(pacePeriod), p.at.Add(clock.Duration(1-p.credit/paceBytesPerMilli)*clock.Millisecond))
}

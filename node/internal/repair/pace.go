package repair

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// pace limits how fast a busy node reads for another one that catches up
// (cluster.md, "The pace"). It allows more than the log grows, so that the
// other node does catch up, but not much more.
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
	// PacePeriod is the time over which a node counts as busy or not.
	PacePeriod        = 250 * clock.Millisecond
	paceBytesPerMilli = 16 << 10
	paceCreditMax     = 4 << 20 // that a period leaves to the next one
)

// advance is called in each turn, with the number of bytes that the log has got
// so far.
func (p *pace) advance(now clock.Instant, commit op.Number, written uint64) {
	if p.waiting {
		p.waited += now.Sub(p.at)
	}
	if length := now.Sub(p.since); length >= PacePeriod {
		// If the commit point stalls, it needs the node that lags: no limit
		// then.
		p.busy = commit > p.commit && p.waited > length/4
		p.since = now
		p.commit = commit
		p.waited = 0
		p.credit = min(p.credit, paceCreditMax)
	}

	// The credit is a quarter more than the log has grown, and a fixed rate.
	p.credit += int64(written-p.written) * 5 / 4
	p.credit += int64(min(now.Sub(p.at), PacePeriod) * paceBytesPerMilli / clock.Millisecond)
	if !p.busy {
		p.credit = 0
	}
	p.at = now
	p.written = written
}

// endTurn notes whether entries wait until the next turn.
func (p *pace) endTurn(waiting bool) { p.waiting = waiting }

// spend counts bytes that were read for another node.
func (p *pace) spend(bytes int) { p.credit -= int64(bytes) }

// throttled reports whether reads wait.
func (p *pace) throttled() bool { return p.busy && p.credit < 0 }

// deadline returns when they may go on, or Never if they do not wait.
func (p *pace) deadline() clock.Instant {
	if !p.throttled() {
		return clock.Never
	}
	return min(p.since.Add(PacePeriod), p.at.Add(clock.Duration(1-p.credit/paceBytesPerMilli)*clock.Millisecond))
}

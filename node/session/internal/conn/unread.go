package conn

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// ReportTurns is how many turns the network may take to report a Send as
// unwritten. The report waits behind up to 16 MiB of input, and a turn takes
// about 1 MiB of that.
const ReportTurns = 64

// unread bounds the answers and NOTICEs that wait for all clients together.
// Unlike messages they cannot be withheld. So when they take too much, the
// connection that has kept the most for the longest time is aborted. An ERR
// would only wait behind them.
//
// The network reports how long a queue is, not what it holds. All growth of a
// queue counts here, with two exceptions that spare consumers on slow links.
// The first ScarceOutputBytes are free. So is growth just after a message that
// fitted into Limits.OutputBytes, because that limit already counts it.
//
// Invariants:
//
//  1. bytes is the sum over the connections.
//  2. bytes is at most Limits.AnswerBytes.
type unread struct {
	bytes   int
	turn    uint64  // counts turns
	holders []*Conn // those that have such bytes
	next    int     // in holders: where the next search begins
}

// connUnread is one connection's part of unread.
type connUnread struct {
	bytes     int           // a part of connOutput.queueBytes
	since     clock.Instant // when bytes was last 0
	at        int           // in unread.holders, unless bytes is 0
	freeUntil uint64        // the turn from which on growth counts again
}

// limit is called when a connection's queueBytes has grown. before is its
// previous value.
func (u *unread) limit(c *Conn, before int) {
	p := c.pool
	grown := c.output.queueBytes - max(before, ScarceOutputBytes)
	if grown <= 0 || u.turn < c.unread.freeUntil || c.aborted() {
		return
	}

	if c.unread.bytes == 0 {
		c.unread.since = p.now
		c.unread.at = len(u.holders)
		u.holders = append(u.holders, c)
	}
	c.unread.bytes += grown
	u.bytes += grown

	for u.bytes > p.Limits.AnswerBytes {
		p.countErr(wire.CodeSlowConsumer)
		u.worstReader(p).abort()
	}
}

// drop is called when the network frees a connection's queue.
func (u *unread) drop(c *Conn) {
	if c.unread.bytes == 0 {
		return
	}

	// The last holder fills the gap.
	last := u.holders[len(u.holders)-1]
	u.holders[c.unread.at] = last
	last.unread.at = c.unread.at
	u.holders = u.holders[:len(u.holders)-1]

	u.bytes -= c.unread.bytes
	c.unread.bytes = 0
}

// readersCompared bounds the work of worstReader.
const readersCompared = 64

// worstReader returns the connection with the largest product of unread bytes
// and their age, among the next readersCompared that have any. Bytes alone
// would pick a client that reads a burst. Time without progress would miss one
// that reads a byte now and then.
func (u *unread) worstReader(p *Pool) *Conn {
	var worst *Conn
	var most int64
	for range min(len(u.holders), readersCompared) {
		p.work.Visit(1)
		u.next = (u.next + 1) % len(u.holders)
		c := u.holders[u.next]
		age := 1 + p.now.Sub(c.unread.since).Millis()
		if cost := int64(c.unread.bytes) * age; cost > most {
			worst = c
			most = cost
		}
	}
	assert(worst != nil, "unread invariant 1: bytes of no connection are counted")
	return worst
}

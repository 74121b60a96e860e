package session

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/wire"
)

// reportTurns is how many turns the network may take to report a Send as
// unwritten. The report waits behind up to 16 MiB of input, and a turn takes
// about 1 MiB of that.
const reportTurns = 64

// unread bounds the answers and NOTICEs that wait for all clients together.
// Unlike messages they cannot be withheld. So when they take too much, the
// connection that has kept the most for the longest time is aborted. An ERR
// would only wait behind them.
//
// The network reports how long a queue is, not what it holds. All growth of a
// queue counts here, with two exceptions that spare consumers on slow links.
// The first scarceOutputBytes are free. And so is growth just after a message
// that Config.OutputBytes had room for: it uses up that room.
//
// Invariants:
//
//  1. bytes is the sum over the connections.
//  2. bytes is at most Config.AnswerBytes.
type unread struct {
	bytes   int
	turn    uint64  // counts turns
	holders []*conn // those that have such bytes
	next    int     // in holders: where the next search begins
}

// connUnread is one connection's part of unread.
type connUnread struct {
	bytes     int           // a part of conn.queueBytes
	since     clock.Instant // when bytes was last 0
	at        int           // in unread.holders, unless bytes is 0
	freeUntil uint64        // the turn from which on growth counts again
}

// limitUnread is called when queueBytes has grown. before is what it was.
func (c *conn) limitUnread(before int) {
	cs, grown := c.conns, c.queueBytes-max(before, scarceOutputBytes)
	if grown <= 0 || cs.unread.turn < c.unread.freeUntil || c.aborted() {
		return
	}
	if c.unread.bytes == 0 {
		c.unread.since, c.unread.at = cs.now, len(cs.unread.holders)
		cs.unread.holders = append(cs.unread.holders, c)
	}
	c.unread.bytes += grown
	cs.unread.bytes += grown
	for cs.unread.bytes > cs.cfg.AnswerBytes && !fault.On("unread_without_bound") {
		cs.countRefusal(wire.CodeSlowConsumer)
		cs.worstReader().abort()
	}
}

// dropUnread is called when the network frees the connection's queue.
func (c *conn) dropUnread() {
	if c.unread.bytes == 0 {
		return
	}
	u := &c.conns.unread
	last := u.holders[len(u.holders)-1]
	u.holders[c.unread.at], last.unread.at = last, c.unread.at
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
func (cs *connections) worstReader() (worst *conn) {
	most, u := int64(0), &cs.unread
	for range min(len(u.holders), readersCompared) {
		cs.work.Visit(1)
		u.next = (u.next + 1) % len(u.holders)
		c := u.holders[u.next]
		if cost := int64(c.unread.bytes) * (1 + cs.now.Sub(c.unread.since).Millis()); cost > most {
			worst, most = c, cost
		}
	}
	assert(worst != nil, "unread invariant 1: bytes of no connection are counted")
	return worst
}

// checkUnread returns an error if an invariant of unread is broken.
func (cs *connections) checkUnread() error {
	sum := 0
	for i := range cs.slots.used {
		c := cs.slots.at(i)
		if c.unread.freeUntil == 0 && !c.aborted() { // all of its queue counts
			sum += max(0, c.queueBytes-scarceOutputBytes)
		} else {
			sum += min(c.unread.bytes, c.queueBytes)
		}
	}
	if sum != cs.unread.bytes || sum > cs.cfg.AnswerBytes {
		return fmt.Errorf("session: unread answers and NOTICEs take %d bytes, %d were counted, %d at most", sum, cs.unread.bytes, cs.cfg.AnswerBytes)
	}
	return nil
}

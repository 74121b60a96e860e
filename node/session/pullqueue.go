package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/wire"
)

// pull is a PULL without an answer.
type pull struct {
	n        uint64 // the request's number in the connection's ring
	subID    uint16
	maxMsgs  uint16
	maxBytes uint32
	minBytes uint32
	waitMs   uint16
	arrived  quorum.Mark

	waiting    bool          // deadline is set: it is the first of the queue
	mustAnswer bool          // it may not wait for more messages
	deadline   clock.Instant // end of the wait
	retryAt    clock.Instant // when something else may have become due
	readyBytes uint64        // bytes that may be due, counted up to minBytes
	countAt    clock.Instant // when to count again what is due
}

// pullQueue holds the PULLs of a connection. The first one waits for messages,
// the others wait for it.
type pullQueue struct {
	list [wire.MaxWaitingPulls]pull
	n    int
}

func (q *pullQueue) first() *pull { return &q.list[0] }

// removePull removes the PULL at k.
func (c *clientConn) removePull(k int) {
	q := c.pulls
	c.conns.stats.WaitingPulls--
	assert(k < q.n, "a PULL is removed that is not there")
	copy(q.list[k:], q.list[k+1:q.n])
	q.n--
}

// nextTimeout returns when the first PULL has to be served again.
func (q *pullQueue) nextTimeout() clock.Instant {
	switch p := q.first(); {
	case q.n == 0:
		return clock.Never
	case p.mustAnswer:
		return p.retryAt
	default:
		return min(p.deadline, p.retryAt)
	}
}

// hasPulls reports whether the connection has unanswered PULLs.
func (c *clientConn) hasPulls() bool { return c.pulls != nil && c.pulls.n > 0 }

// wakePull makes EndTurn serve the connection's first PULL, whatever its
// min_bytes.
func (c *clientConn) wakePull() {
	if c.hasPulls() {
		p := c.pulls.first()
		p.readyBytes = uint64(p.minBytes)
		c.pullLater()
	}
}

// pullLater makes EndTurn serve the connection's first PULL.
func (c *clientConn) pullLater() {
	if !c.inPull {
		c.inPull = true
		c.conns.toPull.Push(c)
	}
}

// endEpoch forgets the connection's subscriptions and refuses its PULLs: their
// leader epoch is over.
func (c *clientConn) endEpoch() {
	c.subs = nil
	for c.hasPulls() {
		r := request{c, c.pulls.first().n}
		c.removePull(0)
		r.refuseEpochOver()
	}
}

// refusePulls refuses the PULLs of a subscription that is no longer a member.
func (c *clientConn) refusePulls(subID uint16, code wire.Code, text string) {
	if c.pulls == nil {
		return
	}
	for k := 0; k < c.pulls.n; {
		if p := c.pulls.list[k]; p.subID == subID {
			c.removePull(k)
			request{c, p.n}.refuse(code, text)
			continue
		}
		k++
	}
	c.wakePull()
}

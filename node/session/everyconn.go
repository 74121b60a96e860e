package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/work"
)

// The end of a leader epoch, new users and the stop of the node change every
// connection. A walk over several turns does that. A connection that acts
// before the walk reaches it is updated first.

// endEpoch is called when a leader epoch is over: no connection has a
// subscription any more.
func (cs *connections) endEpoch() {
	cs.input.proposed = 0
	cs.epochs++
	cs.updateAll()
}

// updateAll begins the walk anew.
func (cs *connections) updateAll() {
	cs.updateAt, cs.updateEnd = 0, cs.slots.used
	cs.continueUpdates()
}

// updating reports whether the walk is under way.
func (cs *connections) updating() bool { return cs.updateAt < cs.updateEnd }

// continueUpdates updates as many connections as this turn may.
func (cs *connections) continueUpdates() {
	for ; cs.updating() && !cs.work.Full(work.Wakes); cs.updateAt++ {
		cs.work.Step(work.Wakes, "news for a connection")
		cs.work.Visit(1)
		if c := cs.slots.at(cs.updateAt); c.state != connFree {
			c.update()
		}
	}
}

// update applies the end of an epoch, new users and the stop, if the connection
// has missed them so far.
func (c *conn) update() {
	if c.epochs != c.conns.epochs {
		c.epochs = c.conns.epochs
		c.endEpoch()
	}
	if c.user != nil && c.user.Of != c.conns.users.current && c.state == connReady {
		c.updateUser()
	}
	if c.conns.stopping && c.hold&holdStop == 0 {
		c.drain()
	}
}

// drain is called when the node stops: nothing new is read, and the connection
// closes once it has no unanswered request.
func (c *conn) drain() {
	c.hold |= holdStop
	if c.state == connClosing {
		if c.closeAt != clock.Never {
			c.closeAt = c.closeDeadline()
			c.checkBy(c.closeAt)
		}
		return
	}
	c.dropInput()
	c.finishPulls()
	if fault.On("drain_answers_nobody") {
		c.close()
	}
	c.closeDrained()
}

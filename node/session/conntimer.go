package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// checkBy makes Tick check the connection's timeouts at an instant or before.
func (c *conn) checkBy(at clock.Instant) { c.conns.timers.lower(c.index, at) }

// nextTimeout returns when the next of the connection's timeouts may be over.
func (c *conn) nextTimeout() clock.Instant {
	at := clock.Never
	switch c.state {
	case connOpened:
		return c.openedAt.Add(authTimeout)
	case connFailing, connClosing:
		return c.closeAt
	case connReady:
		if c.hold == 0 {
			at = c.frameAt.Add(keepaliveTimeout)
			if c.reader.Partial() > 0 {
				at = min(at, c.byteAt.Add(halfFrameTimeout))
			}
		}
	case connFree, connEnding:
	}
	if c.unwritten > 0 {
		at = min(at, c.progressAt.Add(slowOutputTimeout))
	}
	if c.input.reserved > 0 {
		at = min(at, c.input.paceAt)
	}
	if c.pulls != nil {
		at = min(at, c.pulls.nextTimeout())
	}
	if c.state == connReady && len(c.ring.slots) > 0 && c.ring.len() == 0 {
		at = min(at, c.frameAt.Add(idleTrim))
	}
	return at
}

// onTimer ends the connection if a timeout is over, and does what else is due.
func (c *conn) onTimer() {
	assert(c.state != connFree, "a closed connection has a timeout")
	c.checkPace()
	now := c.conns.now
	slow := c.unwritten > 0 && now >= c.progressAt.Add(slowOutputTimeout)
	switch {
	case c.state == connClosing && now >= c.closeAt:
		c.abort()
	case c.state == connOpened && now >= c.openedAt.Add(authTimeout):
		c.fail(wire.CodeAuthTimeout, wire.OpNone, "no successful CONNECT within 10 s: send CONNECT first")
	case c.state == connFailing && now >= c.closeAt:
		request{c, c.ring.tail - 1}.refuse(wire.CodeAuthFailed, authFailedText)
	case c.state == connEnding && slow:
		c.close()
	case c.state == connReady && slow:
		c.fail(wire.CodeSlowConsumer, wire.OpNone, "the client read nothing for 30 s: read faster, then reconnect")
	case c.state == connReady && c.hold == 0 && c.isSilent():
		c.close()
	case c.state == connReady:
		c.checkPullTimer()
		if c.ring.len() == 0 && now >= c.frameAt.Add(idleTrim) {
			c.ring.trim()
			c.trimPulls()
		}
	}
	c.checkBy(c.nextTimeout())
}

// isSilent reports whether the keepalive or the half-frame timeout is over.
func (c *conn) isSilent() bool {
	now := c.conns.now
	return now >= c.frameAt.Add(keepaliveTimeout) ||
		c.reader.Partial() > 0 && now >= c.byteAt.Add(halfFrameTimeout)
}

// closeDeadline returns when a connection that is being closed is aborted.
// Until then its output may be written, as long as it moves. A node that stops
// does not wait for that, and strangers get no such time.
func (c *conn) closeDeadline() clock.Instant {
	at := c.conns.now.Add(closeTimeout)
	if c.unwritten > 0 && !c.conns.stopping && !c.stranger {
		at = max(at, c.progressAt.Add(slowOutputTimeout))
	}
	return at
}

// onProgress is called when output moved or began to wait; unwritten is how
// much waits now. An unchanged number means that the peer took some of what was
// written before (net, invariant 7).
func (c *conn) onProgress(unwritten int) {
	assert(unwritten >= 0, "less than nothing is unwritten")
	moved := unwritten <= c.unwritten || c.unwritten == 0
	c.unwritten = unwritten
	c.countStranger()
	c.countQueue()
	if moved {
		c.progressAt = c.conns.now
	}
	if moved && c.state == connClosing && c.closeAt != clock.Never && !c.stranger {
		c.closeAt = c.closeDeadline()
		c.checkBy(c.closeAt)
	}
	if unwritten > 0 {
		c.checkBy(c.progressAt.Add(slowOutputTimeout))
	}
	switch {
	case unwritten > pauseUnwrittenBytes:
		c.holdBack(holdOutput)
	case unwritten <= pauseUnwrittenBytes/2 && c.hold&holdOutput != 0:
		c.endHold(holdOutput)
		c.wakePull()
	}
}

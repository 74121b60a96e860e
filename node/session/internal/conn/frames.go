package conn

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// holdReasons are the reasons to hold back a connection's frames.
type holdReasons uint8

const (
	holdBarrier holdReasons = 1 << iota // a request before them has no outcome yet
	holdLimit                           // too many requests or bytes are unanswered
	holdOutput                          // too much output is unwritten
	holdStop                            // the node stops
	holdTurn                            // it is in Pool.toResume
	holdRoom                            // its large frame waits for room (input.go)
	holdWindow                          // it has used up its part of the window (window.go)
)

// pausePendingBytes is the pending input at which reading pauses.
const pausePendingBytes = 64 << 10

// Receive takes bytes from the network. If it returns true, the caller executes
// the frames of NextFrame and then calls EndReceive. data is borrowed until
// then.
func (c *Conn) Receive(data []byte) bool {
	if len(data) == 0 || !c.reads() || c.hold&holdStop != 0 {
		return false
	}
	p := c.pool
	c.times.byte = p.now

	// New bytes must not overtake those that wait.
	if c.hold != 0 || len(c.pendingInput) > 0 {
		c.addPending(data)
		c.trackHold()
		if len(c.pendingInput) > pausePendingBytes && !c.paused {
			c.flushLater()
		}
		p.input.limit(c)
		return false
	}

	if !c.Authenticated() && !p.admission.hasRoomFor(c, data) {
		c.Fail(wire.CodeBackpressure, wire.OpNone, textUnauthenticatedBytes)
		return false
	}
	c.reader.Feed(data)
	return true
}

// reads reports whether the connection's state lets it read frames.
func (c *Conn) reads() bool { return c.state == Ready || c.state == Opened }

// NextFrame returns the next frame to execute in a stage of the turn, borrowed
// until the next call. It returns false if there is none, or the rest has to
// wait.
func (c *Conn) NextFrame(stage work.Stage) (wire.Frame, bool) {
	if c.hold != 0 || !c.reads() {
		return wire.Frame{}, false
	}

	// Frames before CONNECT have a limit of their own, and never wait.
	p := c.pool
	counted := c.state == Ready
	if counted && p.work.Full(stage) {
		c.resumeLater()
		return wire.Frame{}, false
	}

	f, ok, err := c.reader.Next()
	if err != nil {
		c.Fail(wire.CodeOf(err), wire.OpNone, MessageOf(err))
		return wire.Frame{}, false
	}
	if !ok {
		return wire.Frame{}, false
	}

	c.times.frame = p.now
	p.input.releaseRoom(c)
	if counted {
		p.work.Step(stage, f.Op.String())
		p.work.Visit(1)
	}
	return f, true
}

// EndReceive keeps the bytes that were not executed, within the limits.
func (c *Conn) EndReceive() {
	if rest := c.reader.Unread(); len(rest) > 0 && c.state == Ready {
		c.addPending(rest)
		c.trackHold()
	}
	if !c.Authenticated() {
		c.pool.admission.limit(c)
	}
	c.pool.input.limit(c)

	// The half-frame timeout may be the next one now.
	if c.reader.Partial() > 0 {
		c.Reschedule()
	}
}

// Resume is called for a connection from Pool.NextToResume. If it returns true,
// the caller calls FeedPending and then EndResume.
func (c *Conn) Resume() bool {
	c.hold &^= holdTurn
	if c.hold != 0 || c.state != Ready {
		return false
	}

	// The client is not to blame for the time that its frames have waited.
	c.times.frame = c.pool.now
	c.times.byte = c.pool.now
	return true
}

// FeedPending hands the pending input to NextFrame, and reports whether there
// was any.
func (c *Conn) FeedPending() bool {
	pending := c.pendingInput
	c.pendingInput = nil
	if len(pending) == 0 {
		return false
	}
	c.reader.Feed(pending)
	return true
}

// EndResume keeps what is still pending.
func (c *Conn) EndResume() {
	// These bytes are the connection's own, so they need no copy.
	if rest := c.reader.Unread(); len(rest) > 0 && c.state == Ready {
		c.pendingInput = rest
	} else {
		c.endWait() // it has caught up, so a further wait is a new one
	}
	c.trackHold()
	c.pool.input.limit(c)
	c.Reschedule()
	c.flushLater()
}

// WaitsForCommit reports whether the client may have sent frames that are held
// back until an earlier request of it is committed.
func (c *Conn) WaitsForCommit() bool {
	return c.hold&holdWindow != 0 || c.hold&holdBarrier != 0 && len(c.pendingInput) > 0
}

// HeldSince returns when the longest wait of frames for a commit began, or
// clock.Never.
func (p *Pool) HeldSince() clock.Instant { return p.held.Earliest() }

// trackHold keeps Pool.held up to date. A wait lasts until the frames have had
// their turn, unless the client itself holds them up.
func (c *Conn) trackHold() {
	if c.state == Ready && c.WaitsForCommit() {
		c.pool.held.Lower(c.slot, c.pool.now)
		c.pool.previews.Lower(c.slot, c.pool.now.Add(previewPeriod))
	} else if c.hold != holdTurn {
		c.endWait()
	}
}

// endWait notes that no frames wait for a commit.
func (c *Conn) endWait() {
	c.pool.held.Remove(c.slot)
	c.pool.previews.Remove(c.slot)
}

// previewPeriod is how often frames are previewed while they wait for a commit.
// A usual commit is over long before.
const previewPeriod = 500 * clock.Millisecond

// previewFramesMax bounds the work of a preview. A client within the protocol's
// limits has no more requests unanswered.
const previewFramesMax = wire.MaxUnansweredRequests

// NextToPreview returns a connection whose Preview is due. None asks for a
// turn.
func (p *Pool) NextToPreview() (slot uint32, ok bool) {
	if slot, ok = p.previews.Due(p.now); ok {
		p.previews.Lower(slot, p.now.Add(previewPeriod))
	}
	return slot, ok
}

// Preview yields the frames that are held back, borrowed. They are still
// executed in their turn.
func (c *Conn) Preview(yield func(wire.Frame) bool) {
	if c.state != Ready || c.reader.Partial() > 0 {
		return
	}
	reader := wire.FrameReader{FromClient: true}
	reader.Feed(c.pendingInput)
	for range previewFramesMax {
		// A bad frame is refused in its turn.
		if f, ok, _ := reader.Next(); !ok || !yield(f) {
			return
		}
	}
}

// holdBack keeps the frames behind the current one for later.
func (c *Conn) holdBack(reason holdReasons) {
	c.hold |= reason
	c.trackHold()
	c.flushLater()
}

// endHold ends one reason to hold back frames.
func (c *Conn) endHold(reason holdReasons) {
	assert(c.hold&reason != 0, "frames are not held back for the reason that ends")
	c.hold &^= reason
	if c.hold == 0 && c.state == Ready {
		c.resumeLater()
	}
	c.trackHold()
}

// resumeLater schedules the pending input for the end of this turn or a later
// one.
func (c *Conn) resumeLater() {
	c.pool.toResume.Push(c)
	c.holdBack(holdTurn)
}

// shouldPause reports whether the network should stop reading.
func (c *Conn) shouldPause() bool {
	if c.state != Ready || c.hold == 0 {
		return false
	}
	if c.hold&(holdLimit|holdOutput|holdStop|holdRoom|holdWindow) != 0 {
		return true
	}
	// A barrier or a full turn is soon over, and not worth a pause by itself.
	return len(c.pendingInput) > pausePendingBytes
}

// dropInput drops what was read and not executed: nothing is read any more.
func (c *Conn) dropInput() {
	c.pendingInput = nil
	c.reader = wire.FrameReader{}
	c.endWait()
	c.pool.input.drop(c)
	c.pool.admission.count(c)
}

// MessageOf returns the text of a decoding error for the client.
func MessageOf(err error) string {
	if d, ok := err.(*wire.DecodeError); ok {
		return d.Message
	}
	return ""
}

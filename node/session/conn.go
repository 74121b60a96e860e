package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// connState is where a connection is in its life. It only moves down this list.
type connState uint8

const (
	connFree    connState = iota
	connOpened            // CONNECT has not succeeded
	connFailing           // a wrong token: AUTH_FAILED follows after its delay
	connReady
	connEnding  // nothing is read any more; an answer that closes follows
	connClosing // Close was asked for; EventClosed follows
)

// Reasons to hold back a connection's frames.
const (
	holdBarrier uint8 = 1 << iota // a request before them has no outcome yet
	holdLimit                     // too many requests or bytes are unanswered
	holdOutput                    // too much output is unwritten
	holdStop                      // the node stops
	holdTurn                      // it is in connections.toResume
	holdRoom                      // its large frame waits for room (input.go)
)

// conn is one connection. An idle one has no ring, buffer or queue.
//
// Invariants:
//
//  1. held is nil while hold is 0, except within a turn.
//  2. out is nil between turns.
//  3. subs is in rising order of subID.
//  4. unansweredBytes is the sum of the sizes in ring.
//  5. strangerBytes is what the connection adds to connections.strangerBytes;
//     it is 0 once CONNECT has succeeded.
type conn struct {
	conns *connections
	index uint32 // in connections.slots
	gen   uint32 // counts the connections that had this slot
	id    net.ConnID
	state connState
	hold  uint8  // reasons to hold back frames
	flags uint16 // client_flags of CONNECT: what the client understands

	remote string    // the client's address
	user   *connUser // nil before CONNECT, and without users

	// What EndTurn has to do for the connection, and the lists that it is in.
	inFlush   bool
	inPull    bool
	wantClose bool // behind the output
	wantAbort bool
	wantAdmit bool // CONNECT has succeeded
	paused    bool // reading is paused

	stranger      bool   // CONNECT has not succeeded (stranger.go)
	pings         uint16 // before CONNECT
	strangerBytes int
	older, newer  *conn // neighbours in places.strangers

	reader          wire.FrameReader
	held            []byte // input that waits for hold to end
	input           connInput
	ring            ring
	unansweredBytes int
	out             []byte // output of this turn
	unwritten       int    // output of earlier turns that the network has not written yet
	queueBytes      int    // the most that was unwritten since nothing was: the network keeps that memory
	noticeBytes     int    // NOTICEs sent since output began to wait
	unread          connUnread

	openedAt      clock.Instant
	frameAt       clock.Instant // last complete frame
	byteAt        clock.Instant // last byte
	progressAt    clock.Instant // output moved, or began to wait
	closeAt       clock.Instant // connFailing: AUTH_FAILED is due; connClosing: Abort is due
	publishFullAt clock.Instant // publish_rate_limit: when the bucket is full again

	epochs       uint32 // connections.epochs, unless subs and pulls are of an epoch that is over
	leaderLost   uint32 // leadership.lost when the connection was opened
	lastSubID    uint16 // subscription ids count from 1
	lastNoticeID uint64 // notice ids count from 1
	subs         []*member
	pulls        *pullQueue
}

// member returns the subscription with an id, or nil.
func (c *conn) member(subID uint16) *member {
	for _, m := range c.subs {
		if m.subID == subID && c.epochs == c.conns.epochs {
			return m
		}
	}
	return nil
}

// asksFor reports whether the client announced a flag in its CONNECT.
func (c *conn) asksFor(flag uint16) bool { return c.flags&flag != 0 }

// push gives the request of a frame a place in the ring. Reading stops where
// there are too many unanswered requests.
func (c *conn) push(f wire.Frame) request {
	n, a := c.ring.push()
	c.conns.stats.Unanswered++
	*a = answer{op: f.Op, size: uint32(f.Size())}
	c.unansweredBytes += f.Size()
	if (c.ring.len() >= wire.MaxUnansweredRequests || c.unansweredBytes >= wire.MaxUnansweredBytes) && !fault.On("unanswered_without_bound") {
		c.holdBack(holdLimit)
	}
	return request{c, n}
}

// holdBack keeps the frames behind the current one for later.
func (c *conn) holdBack(reason uint8) {
	c.hold |= reason
	c.flushLater()
}

// endHold ends one reason to hold back frames.
func (c *conn) endHold(reason uint8) {
	assert(c.hold&reason != 0, "frames are not held back for the reason that ends")
	c.hold &^= reason
	if c.hold == 0 && c.state == connReady {
		c.resumeLater()
	}
}

// resumeLater makes EndTurn of this turn or a later one execute the frames that
// wait.
func (c *conn) resumeLater() {
	c.hold |= holdTurn
	c.conns.toResume.push(c)
	c.flushLater()
}

// flushLater makes EndTurn send, close or pause what is to be sent, closed or
// paused.
func (c *conn) flushLater() {
	if !c.inFlush {
		c.inFlush = true
		c.conns.toFlush = append(c.conns.toFlush, c)
	}
}

// fail ends the connection with an ERR behind the answers that it still owes.
// The ERR names the op that it answers, or wire.OpNone.
func (c *conn) fail(code wire.Code, answers wire.Op, text string) {
	n, a := c.ring.push()
	c.conns.stats.Unanswered++
	*a = answer{op: answers, flags: flagClose}
	c.stopReading()
	a.kind, a.code, a.text = answerErr, code, text
	c.conns.countRefusal(code)
	request{c, n}.decided()
}

// stopReading drops the input and answers the waiting PULLs: an answer that
// closes the connection follows, and nothing may wait before it.
func (c *conn) stopReading() {
	if c.state < connEnding {
		c.state = connEnding
		c.dropInput()
		c.finishPulls()
	}
}

// close closes the connection behind what was sent.
func (c *conn) close() {
	if c.state == connClosing {
		return
	}
	c.state = connClosing
	c.conns.places.strangers.remove(c)
	c.wantClose = true
	c.dropInput()
	c.closeAt = c.closeDeadline()
	c.checkBy(c.closeAt)
	c.flushLater()
}

// abort ends the connection at once, and drops its unwritten output.
func (c *conn) abort() {
	c.close()
	c.wantAbort, c.closeAt = true, clock.Never
	c.dropUnread()
	c.flushLater()
}

func (c *conn) aborted() bool { return c.state == connClosing && c.closeAt == clock.Never }

// closeDrained closes the connection when the node stops and everything is
// answered.
func (c *conn) closeDrained() {
	if c.conns.stopping && c.ring.len() == 0 {
		c.close()
	}
}

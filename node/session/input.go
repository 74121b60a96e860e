package session

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A frame of more than largeFrameBytes is large. While others wait for room,
// those that have some must grow by paceBytes within each paceTimeout, each
// by an equal share: honest senders may share one link.
const (
	largeFrameBytes = 256 << 10
	paceBytes       = 256 << 10
	paceTimeout     = 2 * clock.Second
)

const (
	textFrameTooSlow = "a large frame arrived too slowly while others waited for its memory: back off and try again"
	textTooMuchInput = "the input of all connections has reached its limit of memory, and this one held the most: back off and try again"
)

// input bounds the input that all authenticated connections hold together.
//
// A large frame reserves room for its whole length, so it can always be
// finished. Without room its connection is not read, and waits for its turn. A
// large PUB counts on until it is applied, so large ones alone do not fill the
// log's queue.
//
// All other input is loose: parts of small frames, and held input. It has
// arrived already, so waiting cannot bound it. When there is too much, the
// connection that holds the most is closed.
//
// Invariants:
//
//  1. reserved and loose are the sums over the connections.
//  2. Each is at most Config.InputBytes, but one frame is always given room.
//  3. A connection is in waiting while it has holdRoom.
type input struct {
	reserved int
	frames   int // that have reserved it
	proposed int // values of large PUBs without an outcome
	loose    int
	waiting  []*conn   // oldest first
	largest  deadlines // connections with loose input, by its negative size
}

// connInput is one connection's part of input.
type connInput struct {
	reserved int
	loose    int
	heldCap  int           // the largest capacity of conn.held: its array stays whole
	paced    int           // bytes of the large frame when it last kept its pace
	paceAt   clock.Instant // when its next share of paceBytes is due
}

// limitInput is called when input has arrived or was executed.
func (c *conn) limitInput() {
	if c.state != connReady || c.input.loose == 0 && c.held == nil && c.reader.Held() == 0 {
		return
	}
	cs := c.conns
	switch {
	case c.input.reserved > 0:
		if n := c.reader.Partial() + len(c.held); n >= c.input.paced+paceBytes/cs.input.frames {
			c.input.paced, c.input.paceAt = n, cs.now.Add(paceTimeout)
		}
	case c.hold&holdRoom != 0 || c.reader.Announced() <= largeFrameBytes:
	case len(cs.input.waiting) == 0 && c.takeRoom():
	default:
		cs.input.waiting = append(cs.input.waiting, c)
		c.holdBack(holdRoom)
	}
	c.countInput()
	for cs.input.loose > cs.cfg.InputBytes {
		cs.largestInput().fail(wire.CodeBackpressure, wire.OpNone, textTooMuchInput)
	}
}

// countInput brings input.loose up to date.
func (c *conn) countInput() {
	in := &c.input
	if in.heldCap = max(in.heldCap, cap(c.held)); c.held == nil {
		in.heldCap = 0
	}
	loose := in.heldCap
	if in.reserved == 0 {
		loose += c.reader.Held()
	}
	if loose < in.loose {
		c.conns.input.largest.remove(c.index)
	}
	if loose > 0 {
		c.conns.input.largest.lower(c.index, clock.Instant(-loose))
	}
	c.conns.input.loose += loose - in.loose
	in.loose = loose
}

// largestInput returns the connection with the most loose input.
func (cs *connections) largestInput() *conn {
	most := cs.slots.at(cs.input.largest.heap[0].index)
	assert(most.state == connReady, "input invariant 1: a connection that is not read holds input")
	return most
}

// takeRoom reserves room for the connection's large frame, if there is enough.
func (c *conn) takeRoom() bool {
	cs, size := c.conns, c.reader.Announced()
	if used := cs.input.reserved + cs.input.proposed; used > 0 && used+size > cs.cfg.InputBytes && !fault.On("large_frames_without_bound") {
		return false
	}
	cs.input.reserved += size
	cs.input.frames++
	c.input.reserved, c.input.paced, c.input.paceAt = size, c.reader.Partial(), cs.now.Add(paceTimeout)
	c.checkBy(c.input.paceAt)
	return true
}

// releaseRoom is called when the large frame is complete or dropped.
func (c *conn) releaseRoom() {
	if c.input.reserved == 0 {
		return
	}
	c.conns.input.frames--
	c.conns.input.reserved -= c.input.reserved
	c.input.reserved = 0
}

// grantRoom lets waiting connections go on, in their order, while there is
// room.
func (cs *connections) grantRoom() {
	for in := &cs.input; len(in.waiting) > 0 && in.waiting[0].takeRoom(); {
		c := in.waiting[0]
		in.waiting = in.waiting[1:]
		c.countInput()
		c.endHold(holdRoom)
	}
}

// checkPace ends the connection if its large frame is late and others wait. The
// time also runs while the frame is held back: a client could otherwise keep
// its room by leaving its output unread.
func (c *conn) checkPace() {
	switch cs := c.conns; {
	case c.input.reserved == 0 || cs.now < c.input.paceAt:
	case len(cs.input.waiting) > 0:
		c.fail(wire.CodeBackpressure, wire.OpNone, textFrameTooSlow)
	default:
		c.input.paceAt = cs.now.Add(paceTimeout)
	}
}

// dropInput drops what was read and not executed: nothing is read any more.
func (c *conn) dropInput() {
	c.held = nil
	c.reader = wire.FrameReader{}
	if in := &c.conns.input; c.hold&holdRoom != 0 {
		c.hold &^= holdRoom
		k := slices.Index(in.waiting, c)
		in.waiting = slices.Delete(in.waiting, k, k+1)
	}
	c.releaseRoom()
	c.countInput()
	c.countStranger()
}

// onProposed is called when a Publish was proposed.
func (in *input) onProposed(o *op.Op) {
	if len(o.Value) > largeFrameBytes {
		in.proposed += len(o.Value)
	}
}

// onOutcome is called with the outcome of a Publish. An op whose fate is
// unknown is reported twice.
func (in *input) onOutcome(o *op.Op) {
	if len(o.Value) > largeFrameBytes {
		in.proposed = max(0, in.proposed-len(o.Value))
	}
}

// checkInput returns an error if an invariant of input is broken.
func (cs *connections) checkInput() error {
	reserved, loose, waiting := 0, 0, 0
	for i := range cs.slots.used {
		c := cs.slots.at(i)
		if n := c.reader.Held() + cap(c.held); !c.stranger && n > c.input.reserved+c.input.loose {
			return fmt.Errorf("session: connection %d holds %d bytes of input, counted as %+v", c.id, n, c.input)
		}
		reserved, loose = reserved+c.input.reserved, loose+c.input.loose
		if c.hold&holdRoom != 0 {
			waiting++
		}
	}
	if in := &cs.input; reserved != in.reserved || loose != in.loose || waiting != len(in.waiting) {
		return fmt.Errorf("session: %d bytes of input are reserved, %d are loose, %d frames wait; counted were %d, %d and %d",
			reserved, loose, waiting, in.reserved, in.loose, len(in.waiting))
	}
	if most := cs.cfg.InputBytes; reserved > most && cs.input.frames > 1 || loose > most {
		return fmt.Errorf("session: %d bytes of input are reserved and %d are loose, %d at most each", reserved, loose, most)
	}
	return nil
}

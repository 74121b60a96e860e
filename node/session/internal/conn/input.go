package conn

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wire"
)

// A frame of more than largeFrameBytes is large.
const largeFrameBytes = 256 << 10

// While other frames wait for room, the large frames that have room must
// together grow by PaceBytes per PaceTimeout. Each owes an equal share of that,
// because honest senders may share one link.
const (
	PaceBytes   = 256 << 10
	PaceTimeout = 2 * clock.Second
)

const (
	textFrameTooSlow = "a large frame arrived too slowly while others waited for its memory: back off and try again"
	textTooMuchInput = "the input of all connections has reached its limit of memory, and this one held the most: back off and try again"
)

// input bounds the input that all authenticated connections hold together.
//
// A large frame reserves room for its whole length, so it can always be
// finished. Without room its connection is not read, and waits for its turn. A
// large PUB keeps its room until it is applied, so large PUBs alone cannot fill
// the log's queue.
//
// All other input is loose: parts of small frames, and pending input. It has
// arrived already, so waiting cannot bound it. When there is too much, the
// connection that holds the most is closed.
//
// Invariants:
//
//  1. reserved and loose are the sums over the connections.
//  2. Each is at most Limits.InputBytes, but one frame is always given room.
//  3. A connection is in waiting while it has holdRoom.
type input struct {
	reserved int
	frames   int // how many frames have reserved room
	proposed int // values of large PUBs without an outcome
	loose    int
	waiting  container.List[Conn] // oldest first
	largest  container.Deadlines  // connections with loose input, by its negative size
	spare    []*pendingBlock
}

// connInput is one connection's part of input.
type connInput struct {
	reserved   int
	loose      int
	block      *pendingBlock // that holds Conn.pendingInput, or nil
	pendingCap int32         // the largest capacity of Conn.pendingInput: its array stays whole
	paced      int32         // bytes of the large frame when it last kept its pace
	paceAt     clock.Instant // when its next share of PaceBytes is due
}

// OnProposed is called when a PUB whose value has that many bytes is proposed.
func (p *Pool) OnProposed(valueBytes int) {
	p.window.used += valueBytes + requestWeight
	if valueBytes > largeFrameBytes {
		p.input.proposed += valueBytes
	}
}

// OnOutcome is called with the outcome of such a PUB.
func (p *Pool) OnOutcome(valueBytes int) {
	// After QUORUM_LOST an op is reported again.
	p.window.used = max(0, p.window.used-valueBytes-requestWeight)
	if valueBytes > largeFrameBytes {
		p.input.proposed = max(0, p.input.proposed-valueBytes)
	}
}

// ForgetProposed is called when no proposed PUB will have an outcome any more.
func (p *Pool) ForgetProposed() { p.input.proposed, p.window = 0, window{} }

// GrantRoom lets waiting connections go on, in their order, while there is
// room.
func (p *Pool) GrantRoom() {
	in := &p.input
	for c := in.waiting.Front(); c != nil && in.takeRoom(c); c = in.waiting.Front() {
		in.waiting.Remove(&c.link)
		in.count(c)
		c.endHold(holdRoom)
	}
}

// limit is called when input has arrived or was executed.
func (in *input) limit(c *Conn) {
	// Usually all input was executed.
	empty := c.input.loose == 0 && c.pendingInput == nil && c.reader.Held() == 0
	if empty || c.state != Ready {
		return
	}

	p := c.pool
	switch {
	case c.input.reserved > 0:
		arrived := c.reader.Partial() + len(c.pendingInput)
		if arrived >= int(c.input.paced)+PaceBytes/in.frames {
			c.input.paced = int32(arrived)
			c.input.paceAt = p.now.Add(PaceTimeout)
		}
	case c.hold&holdRoom == 0 && c.reader.Announced() > largeFrameBytes:
		// It must not overtake those that wait.
		if in.waiting.Len() > 0 || !in.takeRoom(c) {
			in.waiting.PushBack(&c.link, c)
			c.holdBack(holdRoom)
		}
	}

	in.count(c)
	for in.loose > p.Limits.InputBytes {
		most := p.bySlot[in.largest.First()]
		assert(most.state == Ready, "input invariant 1: a connection that is not read holds input")
		most.Fail(wire.CodeBackpressure, wire.OpNone, textTooMuchInput)
	}
}

// count brings loose up to date.
func (in *input) count(c *Conn) {
	own := &c.input
	if c.pendingInput == nil {
		own.pendingCap = 0
		in.releaseBlock(c)
	} else {
		own.pendingCap = max(own.pendingCap, int32(cap(c.pendingInput)))
	}
	loose := int(own.pendingCap)
	if own.reserved == 0 {
		loose += c.reader.Held()
	}

	// A key in largest can only be lowered, which stands for growth.
	if loose < own.loose {
		in.largest.Remove(c.slot)
	}
	if loose > 0 {
		in.largest.Lower(c.slot, clock.Instant(-loose))
	}
	in.loose += loose - own.loose
	own.loose = loose
}

// takeRoom reserves room for the connection's large frame, if there is enough.
func (in *input) takeRoom(c *Conn) bool {
	size := c.reader.Announced()
	used := in.reserved + in.proposed
	full := used > 0 && used+size > c.pool.Limits.InputBytes
	if full {
		return false
	}

	in.reserved += size
	in.frames++
	c.input.reserved = size
	c.input.paced = int32(c.reader.Partial())
	c.input.paceAt = c.pool.now.Add(PaceTimeout)
	c.CheckBy(c.input.paceAt)
	return true
}

// releaseRoom is called when a frame is complete or dropped.
func (in *input) releaseRoom(c *Conn) {
	if c.input.reserved == 0 {
		return
	}
	in.frames--
	in.reserved -= c.input.reserved
	c.input.reserved = 0
}

// checkPace ends the connection if its large frame is late and others wait. The
// time also runs while the frame is held back: a client could otherwise keep
// its room by leaving its output unread.
func (in *input) checkPace(c *Conn) {
	now := c.pool.now
	if c.input.reserved == 0 || now < c.input.paceAt {
		return
	}
	if in.waiting.Len() > 0 {
		c.Fail(wire.CodeBackpressure, wire.OpNone, textFrameTooSlow)
		return
	}
	c.input.paceAt = now.Add(PaceTimeout)
}

// drop is called when the connection has dropped its input.
func (in *input) drop(c *Conn) {
	if c.hold&holdRoom != 0 {
		c.hold &^= holdRoom
		in.waiting.Remove(&c.link)
	}
	in.releaseRoom(c)
	in.count(c)
}

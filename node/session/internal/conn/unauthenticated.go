package conn

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wire"
)

// UnauthenticatedPingsMax bounds the PINGs before CONNECT. A client that reads
// no answers could otherwise make them grow here and in the system's buffers.
// ERR and OK count as PINGs: they have no answer, but take time to read.
const UnauthenticatedPingsMax = 256

// The most memory that one connection holds before CONNECT. Its input is one
// frame. Its output is the answers to PINGs and the ERR that closes it.
const (
	unauthenticatedInputMax  = wire.MaxFrameLenBeforeConnect + 4
	UnauthenticatedOutputMax = 10*UnauthenticatedPingsMax + wire.MaxErrMessage + 10
)

// TextTooMany is the text of the BACKPRESSURE that a connection beyond the
// limit gets.
const TextTooMany = "this broker has reached its limit of connections: back off and try again"

const (
	textUnauthenticatedBytes = "connections without a successful CONNECT have reached their limit of memory: back off and try again"
	textTooManyPings         = "256 frames were read before CONNECT: send CONNECT first"
	// textAuthFailed is the same for every cause (errors.md, 0006).
	textAuthFailed = "this broker does not know the token: check the token"
)

// admission counts the connections and decides which ones may stay. No other
// part of the broker decides that: package net/tcp accepts what the process has
// descriptors for, and waits while it has none.
//
// A client that has authenticated counts against MaxConnections until its
// connection is closed; it is never closed for others.
//
// Anybody can open many unauthenticated connections. So their number is
// bounded, and so are the memory that they hold together and the answers that
// one of them gets. Each stays for AuthTimeout, and then for closeTimeout at
// most. They share what is left of MaxConnections, or UnauthenticatedMin if
// that is more. When one more comes, the one that was opened first is closed
// with BACKPRESSURE.
//
// Only the age of a connection matters, whatever its peer sends: half a
// CONNECT, PINGs or a wrong token do not prolong its stay. So a peer that keeps
// opening connections mostly closes its own. A client is closed before its
// CONNECT arrives only if the whole list is replaced meanwhile.
// UnauthenticatedMin keeps that rare when MaxConnections is nearly reached.
//
// Invariants:
//
//  1. unauthenticated has exactly those connections before CONNECT that are not
//     being closed, the oldest first, and at most unauthenticatedMax.
//  2. admitted is the number of connections whose CONNECT has succeeded, at
//     most MaxConnections.
//  3. bytes is the sum over the connections. An admitted one adds nothing.
type admission struct {
	admitted        int
	unauthenticated container.List[Conn]
	bytes           int
}

// connAdmission is one connection's part of admission.
type connAdmission struct {
	bytes    int
	pings    uint16
	admitted bool
}

// Authenticated reports whether the connection's CONNECT has succeeded.
func (c *Conn) Authenticated() bool { return c.admission.admitted }

// Admit makes a connection Ready after a valid CONNECT. It returns false if
// MaxConnections is reached.
func (c *Conn) Admit() bool {
	ad := &c.pool.admission
	if ad.admitted >= c.pool.Limits.MaxConnections {
		return false
	}
	ad.unlist(c)
	ad.admitted++
	c.admission.admitted = true
	ad.count(c)

	c.state = Ready
	c.reader.SetMaxLen(wire.MaxFrameLen)
	c.wantAdmit = true
	c.flushLater()
	return true
}

// RefuseToken answers the last request, a CONNECT, with AUTH_FAILED. It does so
// after a delay, which slows down guessing.
func (c *Conn) RefuseToken() {
	c.state = Failing
	c.dropInput()
	c.times.end = c.pool.now.Add(authFailDelay)
	c.CheckBy(c.times.end)
}

// TurnAway closes the connection with BACKPRESSURE instead of an answer to its
// last request, a CONNECT. The ERR names no request, because it is the
// connection that is refused.
func (c *Conn) TurnAway(text string) {
	c.pool.refused++
	n := c.ring.tail - 1
	c.ring.at(n).Op = wire.OpNone
	c.failRequest(n, wire.CodeBackpressure, text)
}

// MayPing counts a PING, ERR or OK. It ends a connection that sends too many
// before CONNECT, and then returns false.
func (c *Conn) MayPing(frame wire.Op) bool {
	if c.Authenticated() {
		return true
	}
	if c.admission.pings >= UnauthenticatedPingsMax {
		if frame != wire.OpPing {
			frame = wire.OpNone // ERR and OK are no requests
		}
		c.Fail(wire.CodeNotAuthenticated, frame, textTooManyPings)
		return false
	}
	c.admission.pings++
	return true
}

// unauthenticatedMax returns how many connections before CONNECT there may be.
func (ad *admission) unauthenticatedMax(limits *Limits) int {
	return max(limits.MaxConnections-ad.admitted, limits.UnauthenticatedMin)
}

// makeRoom makes room for one more connection. It returns false if clients that
// have authenticated take all of MaxConnections.
func (ad *admission) makeRoom(limits *Limits) bool {
	if ad.admitted >= limits.MaxConnections {
		return false
	}

	for ad.unauthenticated.Len() >= ad.unauthenticatedMax(limits) {
		oldest := ad.unauthenticated.Front()
		if oldest.state == Failing {
			// Its CONNECT still waits for AUTH_FAILED, and gets this instead.
			oldest.TurnAway(TextTooMany)
			continue
		}
		oldest.pool.refused++
		oldest.Fail(wire.CodeBackpressure, wire.OpNone, TextTooMany)
	}
	return true
}

// enter lists a new connection.
func (ad *admission) enter(c *Conn) { ad.unauthenticated.PushBack(&c.link, c) }

// unlist removes a connection from the unauthenticated ones, if it is there.
func (ad *admission) unlist(c *Conn) {
	if !c.Authenticated() && c.link.Linked() {
		ad.unauthenticated.Remove(&c.link)
	}
}

// leave forgets a connection that has ended.
func (ad *admission) leave(c *Conn) {
	ad.unlist(c)
	if c.Authenticated() {
		ad.admitted--
	}
	ad.bytes -= c.admission.bytes
	assert(ad.admitted >= 0 && ad.bytes >= 0, "admission invariants 2 and 3: more leaves than came")
}

// count brings bytes up to date.
func (ad *admission) count(c *Conn) {
	bytes := 0
	if !c.Authenticated() {
		bytes = c.reader.Held() + len(c.pendingInput) + c.output.unwritten
	}
	ad.bytes += bytes - c.admission.bytes
	c.admission.bytes = bytes
	assert(ad.bytes >= bytes, "admission invariant 3: all connections hold less than one of them")
}

// hasRoomFor reports whether data of an unauthenticated connection may be read.
// Without this check a part of a frame would be copied before limit ends the
// connection.
func (ad *admission) hasRoomFor(c *Conn, data []byte) bool {
	if ad.bytes+len(data) <= c.pool.Limits.UnauthenticatedBytes {
		return true
	}
	// Once the first byte of a frame is read, the frame is read to its end.
	if c.reader.Held() > 0 {
		return true
	}
	// A CONNECT that arrives in one piece holds no memory, so it is accepted
	// even while others hold all that they may.
	return len(data) >= 4 && uint64(len(data)) >= 4+uint64(binary.BigEndian.Uint32(data))
}

// limit ends an unauthenticated connection that holds memory while all of them
// hold too much.
func (ad *admission) limit(c *Conn) {
	ad.count(c)
	over := ad.bytes > c.pool.Limits.UnauthenticatedBytes
	if over && c.admission.bytes > 0 && c.state == Opened {
		c.Fail(wire.CodeBackpressure, wire.OpNone, textUnauthenticatedBytes)
	}
}

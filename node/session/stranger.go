package session

import (
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/wire"
)

// A stranger is a connection whose CONNECT has not succeeded yet. Anybody can
// open many of them. So their number is bounded (places.go), and so are the
// memory that all of them hold together and the number of answers that one of
// them gets. A stranger stays for authTimeout, and then for closeTimeout at
// most.
//
// A CONNECT that arrives in one piece holds no memory. It is accepted even
// while other strangers hold all that they may. A part of a frame that does not
// fit is refused and not left unread: once the first byte of a frame is read,
// the frame is read to its end.

// strangerPingsMax bounds the PINGs of one stranger. A client that reads no
// answers could otherwise make them grow here and in the system's buffers.
// ERR and OK count as PINGs: they have no answer, but take time to read.
const strangerPingsMax = 256

// The most that one stranger holds: of a frame, and of answers with the ERR
// that closes the connection.
const (
	strangerInputMax  = wire.MaxFrameLenBeforeConnect + 4
	strangerOutputMax = 10*strangerPingsMax + wire.MaxErrMessage + 10
)

const (
	textTooManyStrangers = "connections without a successful CONNECT have reached their limit of memory: back off and try again"
	textTooManyPings     = "256 frames were read before CONNECT: send CONNECT first"
)

// countStranger brings connections.strangerBytes up to date.
func (c *conn) countStranger() {
	bytes := 0
	if c.stranger {
		bytes = c.reader.Held() + len(c.held) + c.unwritten
	}
	c.conns.strangerBytes += bytes - c.strangerBytes
	c.strangerBytes = bytes
	assert(c.conns.strangerBytes >= bytes, "connections invariant 3: strangers hold less than one of them")
}

// hasRoomFor reports whether data of a stranger may be read. Where it does not
// fit, it may be read only if it begins with a whole frame. Without this check
// a part of a frame would be copied before limitStranger ends the connection.
func (c *conn) hasRoomFor(data []byte) bool {
	cs := c.conns
	if cs.strangerBytes+len(data) <= cs.cfg.StrangerBytes || c.reader.Held() > 0 || fault.On("strangers_without_bound") {
		return true
	}
	return len(data) >= 4 && uint64(len(data)) >= 4+uint64(binary.BigEndian.Uint32(data))
}

// limitStranger ends the connection if it is a stranger that holds memory while
// all strangers hold too much.
func (c *conn) limitStranger() {
	if !c.stranger {
		return
	}
	c.countStranger()
	over := c.conns.strangerBytes > c.conns.cfg.StrangerBytes && !fault.On("strangers_without_bound")
	if over && c.strangerBytes > 0 && c.state == connOpened {
		c.fail(wire.CodeBackpressure, wire.OpNone, textTooManyStrangers)
	}
}

// mayPing counts a PING, ERR or OK. It ends a stranger that sends too many.
func (c *conn) mayPing(frame wire.Op) bool {
	if !c.stranger {
		return true
	}
	if c.pings >= strangerPingsMax && !fault.On("pings_without_bound") {
		if frame != wire.OpPing {
			frame = wire.OpNone // ERR and OK are no requests
		}
		c.fail(wire.CodeNotAuthenticated, frame, textTooManyPings)
		return false
	}
	c.pings++
	return true
}

// checkStrangers returns an error if strangers hold more than they may.
func (cs *connections) checkStrangers() error {
	sum, inputs := 0, 0
	for i := range cs.slots.used {
		c := cs.slots.at(i)
		if c.state == connFree || !c.stranger {
			continue
		}
		input, output := c.reader.Held()+len(c.held), c.unwritten+len(c.out)
		if input > strangerInputMax || output > strangerOutputMax {
			return fmt.Errorf("session: connection %d holds %d bytes of input and %d of output before CONNECT, %d and %d at most",
				c.id, input, output, strangerInputMax, strangerOutputMax)
		}
		sum += input + c.unwritten
		inputs += input
	}
	if sum != cs.strangerBytes || inputs > cs.cfg.StrangerBytes {
		return fmt.Errorf("session: connections before CONNECT hold %d bytes, %d were counted; %d of them are input, %d at most",
			sum, cs.strangerBytes, inputs, cs.cfg.StrangerBytes)
	}
	return nil
}

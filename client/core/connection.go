package core

import (
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// phase is where a connection is in its life.
type phase uint8

const (
	phaseWaiting    phase = iota // until the next attempt is due
	phaseDialing                 // until the network has opened the connection
	phaseConnecting              // until CONNECT is answered
	phaseOpen                    // to a node that leads, as far as is known
	phaseDraining                // it is of no more use: answers are read, nothing is sent
	phaseFailed                  // the broker refuses this client for good
	phaseClosed                  // the application has closed the client
)

// connection is the one connection that a Core has at a time, or the wait for
// the next one. It finds the node that leads, writes requests and matches
// answers to them. It does not interpret frames: Core.onFrame passes them to
// the other parts.
//
// Its phases are waiting, dialing, connecting and open. Every end of a
// connection goes through lost, which returns to waiting and reports every
// unanswered request.
//
// Invariants: id is 0 exactly while there is no connection. Unanswered requests
// are in the order of their frames (C5), at most requestsMax of them (C6).
type connection struct {
	*env
	core *Core

	phase    phase
	due      clock.Instant // when the phase ends: time to dial, to abort or to hang up
	dialedAt clock.Instant
	id       net.ConnID
	nextID   net.ConnID
	reader   wire.FrameReader
	server   serverInfo // what the broker said of itself on this connection
	reason   Err        // an ERR that announces the end of the connection

	addr           string // of the broker
	leaderHint     string // the leader's address, if a broker has named it: the next to dial
	nextAddr       int    // index in Options.Addrs, used without a hint
	redirects      int    // hints followed since the last pause
	failures       int    // attempts since a request was answered
	electing       bool   // a node knew no leader since the last pause
	leaderRefusals int    // refusals in a row by a node that leads but cannot commit
	fallback       relayFallback

	buf         []byte // frames of this turn
	sent        int    // length of the part of buf that the network has
	unanswered  ring[request]
	requests    uint64 // counts those that were sent, over all connections
	lastNonPull uint64 // the last of them that was not a PULL
	lastSent    clock.Instant
	quietSince  clock.Instant // when the peer last sent or took bytes, while a request is unanswered

	lastSubscription uint16 // the id that the last SUB got
	drainReason      string
}

func (cn *connection) onNet(ev *net.Event) {
	if ev.Conn != cn.id || cn.id == 0 {
		return // an event of an earlier connection
	}
	switch ev.Kind {
	case net.EventOpened:
		if cn.phase == phaseDialing {
			cn.sendConnect()
		}
	case net.EventBytes:
		cn.onBytes(ev.Data)
	case net.EventProgress:
		// The broker cannot answer a request that is still being written, so
		// the bytes that it takes count as a sign of life.
		cn.quietSince = cn.now
	case net.EventClosed:
		cn.buf = cn.buf[:cn.sent] // else the next connection would send the rest
		cn.id = 0
		err := cn.reason
		if !err.Failed() {
			err = Err{Reason: ReasonDisconnected, Message: causeText(ev.Cause)}
			if ev.Reason != "" {
				err.Message += " (" + ev.Reason + ")"
			}
		}
		cn.lost(err)
	}
}

func causeText(c net.Cause) string {
	switch c {
	case net.CauseEOF:
		return "the broker closed the connection"
	case net.CauseReset:
		return "the connection broke"
	case net.CauseRefused:
		return "no answer"
	}
	return "the connection was closed"
}

// onBytes reads frames. Bytes that are no frame, or a frame that the protocol
// does not allow here, end the connection.
func (cn *connection) onBytes(data []byte) {
	if cn.phase != phaseConnecting && cn.phase != phaseOpen && cn.phase != phaseDraining {
		return
	}
	cn.quietSince = cn.now
	id := cn.id
	cn.reader.Feed(data)
	for cn.id == id { // a frame may end the connection
		f, ok, err := cn.reader.Next()
		if err != nil {
			if cn.phase == phaseConnecting && strings.HasPrefix(string(data), "HTTP/") {
				cn.abort("no broker's client port: an HTTP server answers there, such as a broker's admin port")
				return
			}
			cn.abort("the broker sent no frame: " + err.Error())
			return
		}
		if !ok {
			return
		}
		if err := cn.core.onFrame(f); err != nil {
			cn.abort("the broker sent a bad " + f.Op.String() + ": " + err.Error())
			return
		}
	}
}

func (cn *connection) dial() {
	hinted := cn.leaderHint != ""
	if hinted {
		cn.addr, cn.leaderHint = cn.leaderHint, ""
	} else {
		cn.addr = cn.options.Addrs[cn.nextAddr%len(cn.options.Addrs)]
		cn.nextAddr = (cn.nextAddr + 1) % len(cn.options.Addrs)
	}
	cn.id = cn.nextID
	cn.nextID++
	cn.phase, cn.dialedAt = phaseDialing, cn.now
	cn.due = cn.now.Add(cn.fallback.onDial(&cn.options, cn.addr, hinted))
	cn.reader, cn.reason, cn.leaderRefusals, cn.server = wire.FrameReader{}, Err{}, 0, serverInfo{}
	cn.out.Requests = append(cn.out.Requests, net.Request{Kind: net.RequestDial, Conn: cn.id, Addr: cn.addr})
}

func (cn *connection) sendConnect() {
	cn.phase = phaseConnecting
	m := wire.Connect{ProtocolVersion: wire.Version, ClientFlags: clientFlags, Token: cn.options.Token}
	if cn.fallback.relay {
		m.ClientFlags |= wire.FlagConnectRelay
	}
	cn.buf = m.Append(cn.buf)
	cn.request(request{op: wire.OpConnect})
}

// hangUp closes the connection after everything that was written. Its later
// events are ignored.
func (cn *connection) hangUp() {
	if cn.id != 0 {
		cn.flush()
		cn.out.Requests = append(cn.out.Requests, net.Request{Kind: net.RequestClose, Conn: cn.id})
		cn.id = 0
	}
}

// abort ends the connection at once, because it is of no more use.
func (cn *connection) abort(message string) {
	if cn.id != 0 {
		cn.buf = cn.buf[:cn.sent] // the rest would not be read
		cn.out.Requests = append(cn.out.Requests, net.Request{Kind: net.RequestAbort, Conn: cn.id})
		cn.id = 0
	}
	cn.lost(Err{Reason: ReasonDisconnected, Message: message})
}

// lost records the end of a connection, whichever side ended it, and schedules
// the next attempt: at once to an address that was not tried yet, else after a
// pause.
func (cn *connection) lost(err Err) {
	if cn.phase == phaseFailed || cn.phase == phaseClosed {
		return
	}
	cn.event(Event{Kind: EventDisconnected, Text: cn.addr, Err: err})
	cn.fallback.onFailure(cn.addr)
	if cn.fallback.avoids(cn.leaderHint) {
		cn.leaderHint = ""
	}
	cn.phase = phaseWaiting
	cn.failures++
	cn.due = cn.now
	if cn.leaderHint == "" && cn.failures%len(cn.options.Addrs) == 0 || cn.redirects > redirectsMax {
		cn.due = cn.now.Add(cn.pause(cn.failures / len(cn.options.Addrs)))
		cn.redirects = 0
	}
	cn.core.connectionLost()
}

func (cn *connection) timers() {
	switch cn.phase {
	case phaseWaiting:
		if cn.now >= cn.due {
			cn.dial()
		}
	case phaseDialing, phaseConnecting:
		if cn.now >= cn.due {
			cn.abort("no answer to CONNECT in time")
		}
	case phaseDraining:
		if cn.now >= cn.due || cn.unanswered.len() == 0 {
			cn.hangUp()
			cn.lost(Err{Reason: ReasonDisconnected, Message: cn.drainReason})
		}
	case phaseOpen:
		if cn.unanswered.len() > 0 && cn.now >= cn.silentAt() {
			cn.abort("the broker has stopped answering")
		}
	}
}

// deadline returns when timers or sendPing has something to do next.
func (cn *connection) deadline() clock.Instant {
	switch cn.phase {
	case phaseWaiting, phaseDialing, phaseConnecting, phaseDraining:
		return cn.due
	case phaseOpen:
		d := cn.lastSent.Add(cn.options.Keepalive)
		if cn.unanswered.len() > 0 {
			d = min(d, cn.silentAt())
		}
		return d
	}
	return clock.Never
}

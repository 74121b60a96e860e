package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// request is a request that waits for its answer. A field whose comment names
// an op is set for that op only.
type request struct {
	op     wire.Op
	number uint64 // counts requests over all connections
	sentAt clock.Instant

	index     int32        // PUB: the message; ACK, NACK and CONTROL_ACK: the reply
	call      *declareCall // DECLARE
	adminCall *wire.Call   // DECLARE with CALL, in place of call

	// Set for the requests of shared groups. Of a receive, generation names the
	// sending, and leave says that it is the CANCEL. A probe, and an extend
	// that is sent again, have only shared.
	shared     bool
	receive    *receive
	settlement *settlement
	poller     *worker // it polls for cancelled jobs

	// Set for the requests of consumers.
	consumer   *consumer
	generation uint32 // of the membership that it belongs to
	epochs     uint64 // consumer.epochsSeen when it was sent
	leave      bool   // HEARTBEAT: it leaves the group
	count      uint16 // PULL: how many messages it may bring; CREDIT: how many it returns
	waitMillis uint16 // PULL: how long it may wait
	bytes      uint32 // CREDIT: how many it returns; PUB: the length of its frame
	limitBytes int64  // CREDIT SET: the new limit; 0 for an ADD
}

// beginTurn empties the write buffer.
func (cn *connection) beginTurn() {
	if cap(cn.buf) > bufKeepMax && len(cn.buf) < cap(cn.buf)/4 {
		cn.buf = nil // the last turn needed much less
	}
	cn.buf, cn.sent = cn.buf[:0], 0
}

// bufKeepMax is the size in bytes from which on a write buffer is freed when it
// is mostly unused.
const bufKeepMax = 256 << 10

// hasRoom reports whether another request may be sent (C6).
func (cn *connection) hasRoom() bool { return cn.unanswered.len() < cn.options.MaxRequests }

// request records that a frame, which was just appended to buf, waits for an
// answer.
func (cn *connection) request(r request) {
	cn.requests++
	r.number, r.sentAt = cn.requests, cn.now
	if r.op != wire.OpPull {
		cn.lastNonPull = r.number
	}
	if cn.unanswered.len() == 0 {
		cn.quietSince = cn.now
	}
	cn.lastSent = cn.now
	cn.unanswered.push(r)
}

// silentAt returns when the connection is given up if no more bytes move. The
// oldest unanswered request may still be in the buffers of a local proxy or
// tunnel, which a slow link drains without any progress event. So a large
// request gets more time.
func (cn *connection) silentAt() clock.Instant {
	wait := cn.options.ResponseTimeout
	if oldest := cn.unanswered.at(0); oldest.op == wire.OpPub {
		more := clock.Duration(oldest.bytes/slowestLink) * clock.Second
		wait = max(wait, min(wait+more, largeResponseTimeout))
	}
	return cn.quietSince.Add(wait)
}

const (
	// slowestLink is the rate, in bytes a second, for which silentAt allows.
	slowestLink = 64 << 10
	// largeResponseTimeout bounds the time for a large request. After it the
	// broker closes a connection on which no whole frame has arrived.
	largeResponseTimeout = clock.Duration(wire.KeepaliveTimeoutMillis) * clock.Millisecond
)

// flush passes the unsent part of buf to the network.
func (cn *connection) flush() {
	if cn.sent < len(cn.buf) {
		data := cn.buf[cn.sent:len(cn.buf):len(cn.buf)]
		cn.out.Requests = append(cn.out.Requests, net.Request{Kind: net.RequestSend, Conn: cn.id, Data: data})
		cn.sent = len(cn.buf)
	}
}

// sendUncopied sends a value behind everything in buf without copying it.
func (cn *connection) sendUncopied(value []byte) {
	cn.flush()
	cn.out.Requests = append(cn.out.Requests, net.Request{Kind: net.RequestSend, Conn: cn.id, Data: value})
}

func (cn *connection) sendPing() {
	if cn.now >= cn.lastSent.Add(cn.options.Keepalive) && cn.hasRoom() {
		cn.buf = (&wire.Ping{}).Append(cn.buf)
		cn.request(request{op: wire.OpPing})
	}
}

type protocolError string

func (e protocolError) Error() string { return string(e) }

const (
	errOp      = protocolError("a broker does not send this op")
	errNothing = protocolError("nothing was asked")
	errMatch   = protocolError("it answers another request than the oldest unanswered one")
	errResult  = protocolError("an OK that has no result has one")
)

// answered returns the request that an answer with that request_op is for. An
// answer is always for the oldest unanswered request (C5).
func (cn *connection) answered(op wire.Op) (request, error) {
	if cn.unanswered.len() == 0 {
		return request{}, errNothing
	}
	if cn.unanswered.at(0).op != op {
		return request{}, errMatch
	}
	return cn.unanswered.pop(), nil
}

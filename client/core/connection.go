package core

import (
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/lineage"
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
// are in the order of their frames (C5), and within the protocol's limit (C6).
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

	lineages       lineage.Memory
	rejectsRetired bool // see coreInternals.RejectRetired
	verifiesIdle   bool // see coreInternals.VerifyIdle

	buf         []byte // frames of this turn
	sent        int    // length of the part of buf that the network has
	unanswered  ring[request]
	renewals    int    // how many of them are renewals
	requests    uint64 // counts those that were sent, over all connections
	lastNonPull uint64 // the last of them that was not a PULL
	verifying   uint64 // the PING of verifyIfIdle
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
		d := clock.Never
		if cn.hasRoom() {
			d = cn.lastSent.Add(cn.options.Keepalive)
		}
		if cn.unanswered.len() > 0 {
			d = min(d, cn.silentAt())
		}
		return d
	}
	return clock.Never
}

// request is a request that waits for its answer. A field whose comment names
// an op is set for that op only.
type request struct {
	op     wire.Op
	number uint64 // counts requests over all connections
	sentAt clock.Instant
	// renewal is set if it keeps a lease or a membership, or polls for cancels.
	renewal bool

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
func (cn *connection) hasRoom() bool {
	n := cn.unanswered.len()
	return n < requestsMax && n-cn.renewals < cn.options.MaxRequests
}

// hasRenewalRoom reports whether a renewal may be sent, before other requests
// and even if those have no room.
func (cn *connection) hasRenewalRoom() bool {
	return cn.renewals < renewalsMax && cn.unanswered.len() < wire.MaxUnansweredRequests-1
}

// hasAnyRoom reports whether a renewal may be sent, if need be in the place of
// another request.
func (cn *connection) hasAnyRoom() bool { return cn.hasRenewalRoom() || cn.hasRoom() }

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
	if r.renewal {
		cn.renewals++
	}
}

// popRequest removes the oldest unanswered request.
func (cn *connection) popRequest() request {
	r := cn.unanswered.pop()
	if r.renewal {
		cn.renewals--
	}
	return r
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
	} else if oldest.number == cn.verifying {
		wait = min(wait, verifyTimeout)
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
		cn.ping()
	}
}

func (cn *connection) ping() {
	cn.buf = (&wire.Ping{}).Append(cn.buf)
	cn.request(request{op: wire.OpPing})
}

// These are the times of verifyIfIdle.
const (
	verifyAfter   = 10 * clock.Second
	verifyTimeout = 2 * clock.Second
)

// verifyIfIdle precedes a publish. The network may have forgotten the
// connection of a process that was frozen, such as a serverless function. A
// PING shows that sooner than the publish, which may have to wait for a disk.
func (cn *connection) verifyIfIdle() {
	// A reconnect would cost the others more than the wait.
	onlyPublishes := len(cn.core.subscriber.consumers) == 0 && !cn.core.shared.mayHaveLeases()
	if !cn.verifiesIdle || !onlyPublishes {
		return
	}
	if cn.unanswered.len() == 0 && cn.now >= cn.lastSent.Add(verifyAfter) && cn.options.MaxRequests > 1 {
		cn.ping()
	}
	if cn.unanswered.len() == 1 && cn.unanswered.at(0).op == wire.OpPing { // perhaps an overdue keepalive
		cn.verifying = cn.requests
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
	return cn.popRequest(), nil
}

// clientFlags are what this client understands (protocol.md,
// "Connecting").
const clientFlags = wire.FlagConnectLeaderHint | wire.FlagConnectServerInfo | wire.FlagConnectMarksWork | wire.FlagConnectMsgTime | wire.FlagConnectHeaders |
	wire.FlagConnectPriority | wire.FlagConnectJobs | wire.FlagConnectOptions

// serverInfo is what the broker says about itself in CONNECT's OK. The zero
// value is for a broker that does not answer SERVER_INFO. Then the options and
// the protocol's defaults count, no topic is looked up again, and no WORKING is
// sent.
type serverInfo struct {
	known         bool // SERVER_INFO was answered
	lease         clock.Duration
	memberTimeout clock.Duration
	pullWaitMax   clock.Duration
	attemptsMax   int
	credit        amount
	features      uint32
}

func newServerInfo(info *wire.ServerInfo) serverInfo {
	return serverInfo{
		known:         true,
		lease:         clock.Duration(info.DeliveryLeaseMillis) * clock.Millisecond,
		memberTimeout: clock.Duration(info.MemberTimeoutMillis) * clock.Millisecond,
		pullWaitMax:   clock.Duration(info.PollMaxWaitMillis) * clock.Millisecond,
		attemptsMax:   int(info.DeliveryMaxAttempts),
		credit:        amount{int64(info.CreditCount), int64(info.CreditBytes)},
		features:      info.Features,
	}
}

func (s *serverInfo) hasQueues() bool { return s.features&wire.FeatureQueues != 0 }

func (s *serverInfo) hasJobs() bool { return s.features&wire.FeatureJobs != 0 }

// brokerIdentity identifies the data that this client's ids belong to.
type brokerIdentity struct {
	known   bool
	cluster [16]byte
	epoch   uint64 // the highest leader_epoch of the cluster
	changes uint32 // counts how often all ids have become invalid

	leader uint16 // of epoch
	doubt  doubtedLeader
}

// doubtedLeader is a node that says it leads a lower epoch than the highest.
// The zero value stands for none.
type doubtedLeader struct {
	node    uint16
	epoch   uint64
	heardAt clock.Instant  // when it said so last
	led     clock.Duration // for how long it is known to have run and led
}

const (
	// deposedMax is longer than any node can go on leading without a majority.
	deposedMax = 20 * clock.Second
	// deposedStepMax caps how much of the time between two answers is counted.
	// The node may have been paused meanwhile.
	deposedStepMax = deposedMax / 4
)

// deposed reports whether a node that says it leads was replaced and does not
// know it yet: another node has led a later epoch. If it keeps saying so for
// deposedMax, and no better one is found, it was restored from a backup.
func (b *brokerIdentity) deposed(now clock.Instant, res *wire.ConnectResult) bool {
	if b.known && b.cluster == res.Info.ClusterID && res.Hint.LeaderEpoch < b.epoch && res.Hint.NodeID != b.leader {
		d := &b.doubt
		if d.node != res.Hint.NodeID || d.epoch != res.Hint.LeaderEpoch {
			*d = doubtedLeader{node: res.Hint.NodeID, epoch: res.Hint.LeaderEpoch, heardAt: now}
		}
		d.led, d.heardAt = d.led+min(now.Sub(d.heardAt), deposedStepMax), now
		if d.led < deposedMax {
			return true
		}
	}
	b.leader, b.doubt = res.Hint.NodeID, doubtedLeader{}
	return false
}

// update records the identity of the broker on a new connection. It reports
// whether all ids are void, that is, no longer valid. That is so if its data
// belong to another cluster, or are an older state of the same one, because a
// backup was restored.
func (b *brokerIdentity) update(cluster [16]byte, epoch uint64) (void bool) {
	void = b.known && (b.cluster != cluster || epoch < b.epoch)
	b.known, b.cluster, b.epoch = true, cluster, epoch
	if void {
		b.changes++
	}
	return void
}

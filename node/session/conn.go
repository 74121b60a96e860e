package session

import (
	"math"
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/node/session/internal/shared"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/lineage"
	"github.com/mortarmq/mortarmq/wire/permission"
)

// clientConn is a connection and the state that its requests have built: a
// user, subscriptions and waiting PULLs. It is the conn.Owner of its Conn, and
// a shared.Client.
//
// Invariant 1: subs is in rising order of subID.
//
// The small fields are adjacent, to keep the struct within 512 bytes. Then a
// chunk of the slab fills whole pages.
type clientConn struct {
	conn.Conn
	conns *connections

	remote    string                // the client's address
	user      *connUser             // nil before CONNECT, and if the broker has no users
	publishes container.TokenBucket // enforces publish_rate_limit

	known        *knownIDs // nil until the client is told a topic id
	subs         []*member
	pulls        *pullQueue
	receiver     *shared.Receiver // nil until its first receive
	lastNoticeID uint64           // notice ids count from 1

	gen        uint32 // counts the connections that have used this slot of the table
	epochs     uint32 // the value of connections.epochs at the last Update; if it is lower, subs and pulls belong to an ended leader epoch
	leaderLost uint32 // how often this node had lost leadership (leadership.lost) when the connection was opened
	signingKey uint32 // the key that signed its stream reader token, or 0 for other tokens
	flags      uint16 // client_flags of CONNECT: what the client understands
	lastSubID  uint16 // subscription ids count from 1
	calls      uint16 // the number of its admin API calls that have no result yet
	inPull     bool   // the connection is in connections.toPull
	inRound    bool   // the connection is in pulls.unconfirmed
}

// member returns the subscription with an id, or nil.
func (c *clientConn) member(subID uint16) *member {
	for _, m := range c.subs {
		if m.subID == subID && c.epochs == c.conns.epochs {
			return m
		}
	}
	return nil
}

// consumes reports whether the connection has a subscription, or has asked for
// jobs.
func (c *clientConn) consumes() bool { return len(c.subs) > 0 || c.receiver != nil }

// asksFor reports whether the client announced a flag in its CONNECT.
func (c *clientConn) asksFor(flag uint16) bool { return c.flags&flag != 0 }

// push registers f as a request that awaits its response.
func (c *clientConn) push(f wire.Frame) request { return request{c, c.Push(f)} }

// Update applies the node-wide changes that have not reached this connection
// yet: the end of a leader epoch, a new set of users, or the node's shutdown.
func (c *clientConn) Update() {
	cs := c.conns
	if c.epochs != cs.epochs {
		c.epochs = cs.epochs
		c.endEpoch()
		c.endReceivesOfEpoch()
	}
	if c.user != nil && c.user.Of != cs.users.current && c.State() == conn.Ready {
		c.updateUser()
	}
	if cs.stopping {
		c.Drain()
	}
}

// FinishWaiting ends all waiting PULLs and receives, because the connection is
// about to close. The PULLs get an OK without messages.
func (c *clientConn) FinishWaiting() {
	if c.epochs != c.conns.epochs {
		c.endReceivesOfEpoch()
	} else if c.receiver != nil {
		c.receiver.EndAll()
	}
	for c.hasPulls() {
		r := request{c, c.pulls.first().n}
		c.removePull(0)
		r.ok()
	}
}

// Deadline returns when the first waiting PULL has to be served again, or when
// the sending of leased jobs has to be retried.
func (c *clientConn) Deadline() clock.Instant {
	at := clock.Never
	if c.receiver != nil {
		at = c.receiver.Deadline()
	}
	if c.pulls != nil {
		at = min(at, c.pulls.nextTimeout())
	}
	return at
}

// OnTimer retries the sending of leased jobs if that is due. It also wakes the
// first PULL if its wait is over or a message may have become due. If idle is
// set, it frees an empty queue of PULLs.
func (c *clientConn) OnTimer(idle bool) {
	if c.receiver != nil && c.conns.now >= c.receiver.Deadline() {
		c.receiver.Retry()
	}
	if !c.hasPulls() {
		if idle {
			c.pulls = nil
		}
		return
	}

	now := c.conns.now
	if now < c.pulls.nextTimeout() {
		return
	}
	p := c.pulls.first()
	if now >= p.deadline {
		p.mustAnswer = true
	}
	p.retryAt = clock.Never
	c.pullLater()
}

// OnOutputRoom wakes the first PULL and retries the sending of leased jobs.
// Both may have waited for room in the output buffer.
func (c *clientConn) OnOutputRoom() {
	c.wakePull()
	if c.receiver != nil {
		c.receiver.Retry()
	}
}

// Receiver returns the connection's open requests for jobs, or nil if it has
// made none in this leader epoch.
func (c *clientConn) Receiver() *shared.Receiver { return c.receiver }

// SetContent puts a record into a MSG for this client.
func (c *clientConn) SetContent(m *wire.Msg, rec *format.Record) { c.conns.setContent(m, c, rec) }

// endReceivesOfEpoch ends the connection's open requests for jobs, because
// their leader epoch is over.
func (c *clientConn) endReceivesOfEpoch() {
	if rr := c.receiver; rr != nil {
		c.receiver = nil
		rr.EndEpoch()
	}
}

// endForbiddenReceives ends the receives on topics that the user may no longer
// consume.
func (c *clientConn) endForbiddenReceives() {
	if c.receiver == nil {
		return
	}
	c.receiver.EndIf(func(topic op.TopicID) bool {
		_, exists := c.conns.view.Topic(topic)
		return exists && !c.mayByID(permission.Consume, topic)
	}, wire.CodeNotPermitted, textNoConsume)
}

// connect executes CONNECT.
func (s *Sessions) connect(c *clientConn, f wire.Frame) {
	r := c.push(f)
	if c.State() != conn.Opened {
		s.pulls.endWait(c)
		r.refuse(wire.CodeMalformedPayload, "this connection has already sent CONNECT")
		return
	}
	var m wire.Connect
	if err := m.Decode(f.Payload); err != nil {
		r.refuseMalformed(err)
		return
	}

	login, proved, ok := s.authenticate(m.Token)
	if !ok || login != nil && login.Delegated && !c.Internal {
		c.auditWrongToken()
		c.RefuseToken()
		return
	}
	// A node that has not joined a cluster yet may be waiting for an operator.
	// If clients waited here for SERVER_INFO, they would lose their leases,
	// although they could reach the leader at another of their addresses.
	if s.cfg.Joins && !s.conns.identified && m.ClientFlags&wire.FlagConnectServerInfo != 0 {
		c.TurnAway("this node has not joined a cluster yet: try another node")
		return
	}
	if s.nodeStatus.Detachment() == membership.NotMember && m.ClientFlags&wire.FlagConnectServerInfo != 0 {
		c.TurnAway(membership.NotMember.Error())
		return
	}
	if !s.conns.users.mayConnect(login) {
		c.TurnAway(textUserConnections)
		return
	}
	if !c.Admit() {
		c.TurnAway(TextTooMany)
		return
	}
	c.setUser(login)
	c.signingKey = proved.signingKey
	c.flags = m.ClientFlags

	// SERVER_INFO contains the cluster id. If the id is not known yet,
	// OnIdentity sends the response later.
	if c.asksFor(wire.FlagConnectServerInfo) && !s.conns.identified {
		c.SetBarrier(r.n)
		return
	}
	r.answer().Kind = answerConnect
	r.decided()
	c.Reschedule()
}

// OnIdentity sets the id of this node's cluster and the most recent leader
// epoch, and responds to the CONNECTs that have waited for them. The node calls
// it once per start, as soon as both are certain. A client decides from
// SERVER_INFO whether its cached ids are still valid, so a CONNECT that asks
// for SERVER_INFO waits until this call.
func (s *Sessions) OnIdentity(now clock.Reading, cluster [16]byte, epoch op.Epoch) {
	s.beginTurn(now)
	s.conns.pool.SetTime(s.now)
	s.conns.identified = true
	s.conns.cluster = cluster
	if !s.leader.leading && !s.cfg.Quorum {
		s.SetLeader(s.cfg.NodeID, epoch, s.cfg.AdvertisedAddr)
	}

	for i := range s.conns.slots.used {
		c := s.conns.slots.at(i)
		n, ok := c.Oldest()
		if !ok || !c.Authenticated() || c.State() == conn.Closing {
			continue
		}
		r := request{c, n}
		if a := r.answer(); a.Op == wire.OpConnect { // a waiting CONNECT blocks all later frames
			a.Kind = answerConnect
			r.decided()
		}
	}
}

// appendConnected appends CONNECT's OK with the fields that the client asked
// for.
func (c *clientConn) appendConnected(b []byte) []byte {
	cs := c.conns
	m := wire.ConnectResult{HasInfo: c.asksFor(wire.FlagConnectServerInfo)}
	m.HasHint = m.HasInfo || c.asksFor(wire.FlagConnectLeaderHint)
	if m.HasHint {
		m.Hint = cs.leader.hint(cs.cfg.NodeID)
	}
	if m.HasInfo {
		m.Info = wire.ServerInfo{
			ClusterID: cs.cluster, DeliveryLeaseMillis: millis(cs.cfg.DeliveryLease), MemberTimeoutMillis: millis(memberTimeout),
			PollMaxWaitMillis: millis(cs.cfg.PollMaxWait), DeliveryMaxAttempts: cs.cfg.DeliveryMaxAttempts,
			CreditCount: cs.cfg.CreditCount, CreditBytes: cs.cfg.CreditBytes, Version: []byte(cs.cfg.Version), Features: wire.BaseFeatures,
		}
		if cs.cfg.Calls {
			m.Info.Features |= wire.FeatureCalls
		}
		if own := cs.nodeStatus.Lineage(); own.ID != (lineage.ID{}) {
			m.Info.Features |= wire.FeatureLineage
			m.Info.Lineage = own.ID
			m.Info.Retired[0], m.Info.Retired[1] = own.Retired[0], own.Retired[1]
		}
	}
	return m.AppendOK(b)
}

// millis converts d to milliseconds, capped to fit a uint32 field of
// SERVER_INFO.
func millis(d clock.Duration) uint32 { return uint32(min(d.Millis(), math.MaxUint32)) }

// workerName returns the name of the worker that a receive is for, or "".
func (c *clientConn) workerName(m *wire.Receive) string {
	rr := c.receiver
	if m.Flags&wire.FlagReceiveWorker != 0 {
		// Most connections always send the same name, so caching it avoids an
		// allocation.
		if rr.LastWorker != string(m.Worker) {
			rr.LastWorker = string(m.Worker)
		}
		return rr.LastWorker
	}
	if rr.OwnWorker == "" {
		// The remote address is not unique, because all in-process pipes share
		// one. So the name includes the connection id.
		rr.OwnWorker = c.remote + "/" + strconv.FormatUint(uint64(c.ID()&^net.FirstAccepted), 10)
	}
	return rr.OwnWorker
}

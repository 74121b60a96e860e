package session

import (
	"crypto/sha256"
	"crypto/subtle"
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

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

	login, ok := s.authenticate(m.Token)
	if !ok {
		c.auditWrongToken()
		c.RefuseToken()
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
	c.flags = m.ClientFlags

	// SERVER_INFO names the cluster. If that is not known yet, OnIdentity
	// answers.
	if c.asksFor(wire.FlagConnectServerInfo) && !s.conns.identified {
		c.SetBarrier(r.n)
		return
	}
	r.answer().Kind = answerConnect
	r.decided()
	c.Reschedule()
}

// accepts reports whether a token is right. It compares the token's digest with
// every digest that is configured, in constant time.
func (s *Sessions) accepts(token []byte) bool {
	if len(s.cfg.TokenDigests) == 0 {
		return true
	}
	digest := sha256.Sum256(token)
	found := 0
	for k := range s.cfg.TokenDigests {
		found |= subtle.ConstantTimeCompare(digest[:], s.cfg.TokenDigests[k][:])
	}
	return found == 1
}

// OnIdentity gives the id of this node's cluster, and the epoch that was led
// last. The node calls it once per start, as soon as both are certain. A client
// decides from SERVER_INFO whether its ids are still valid, so a CONNECT that
// asks for it waits until then.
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
		if a := r.answer(); a.Op == wire.OpConnect { // everything else waits behind it
			a.Kind = answerConnect
			r.decided()
		}
	}
}

// features are the optional request fields that this broker understands. It may
// still refuse one while the log has an older format version.
const features = wire.FeatureHeaders | wire.FeatureDelay | wire.FeatureSettings | wire.FeatureQueues | wire.FeatureMessageID | wire.FeaturePriority |
	wire.FeatureJobs | wire.FeatureWorkerNames | wire.FeatureAt | wire.FeatureNames | wire.FeatureResults | wire.FeatureOptions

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
			CreditCount: cs.cfg.CreditCount, CreditBytes: cs.cfg.CreditBytes, Version: []byte(cs.cfg.Version), Features: features,
		}
		if cs.cfg.Calls {
			m.Info.Features |= wire.FeatureCalls
		}
	}
	return m.AppendOK(b)
}

// millis returns a duration in the unit and range of SERVER_INFO.
func millis(d clock.Duration) uint32 { return uint32(min(d.Millis(), math.MaxUint32)) }

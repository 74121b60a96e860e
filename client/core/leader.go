package core

import (
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// drainTime is how long a connection that is no longer useful stays open,
	// so that answers in flight can arrive.
	drainTime = 500 * clock.Millisecond
	// redirectsMax is how many leader hints in a row are followed without a
	// pause.
	redirectsMax = 3
	// leaderRefusalsMax is how often in a row a node that leads may refuse to
	// commit before another address is tried.
	leaderRefusalsMax = 3
	// electionPauseMax bounds the pause after a round over all addresses in
	// which a node knew no leader: there may be one at any moment. After
	// electionRounds the pauses are as long as usual.
	electionPauseMax = 500 * clock.Millisecond
	electionRounds   = 24
)

// leaderPrefix precedes the leader's address at the end of a STALE_LEADER_EPOCH
// text (protocol.md, "Which node").
const leaderPrefix = "leader="

// leaderOf returns the address at the end of a refusal's text, or "" where
// there is none.
func leaderOf(message string) string {
	i := strings.LastIndex(message, leaderPrefix)
	if i < 0 {
		return ""
	}
	addr := message[i+len(leaderPrefix):]
	if addr == "" || strings.ContainsAny(addr, " \t\r\n") || !strings.Contains(addr, ":") {
		return ""
	}
	return addr
}

// connected handles the OK of CONNECT. It reports whether this node leads. If
// not, it closes the connection, and the next one goes to the leader if that is
// known.
func (cn *connection) connected(res *wire.ConnectResult) bool {
	cn.core.discovery.onConnectAnswer(cn.dialedAt)
	if cn.fallback.misled(res.Info.ClusterID) {
		cn.abort("the broker there belongs to another cluster than the one that named it")
		return false
	}
	cn.fallback.hinted = false
	if res.HasHint && res.Hint.LeaderID != res.Hint.NodeID {
		if hint := string(res.Hint.Addr); hint != "" {
			cn.followHint(hint, res.Info.ClusterID)
			return false
		}
		cn.electing = true
		cn.hangUp()
		cn.lost(Err{Reason: ReasonDisconnected, Op: wire.OpConnect, Message: "the broker does not know who leads"})
		return false
	}
	if res.HasInfo && cn.core.directory.identity.deposed(cn.now, res) {
		cn.hangUp()
		cn.lost(Err{Reason: ReasonDisconnected, Op: wire.OpConnect, Message: "the broker leads an epoch that has ended"})
		return false
	}
	cn.phase, cn.redirects, cn.lastSubscription = phaseOpen, 0, 0
	cn.fallback = relayFallback{}
	return true
}

// followHint goes on after a follower of a cluster has named the leader.
func (cn *connection) followHint(hint string, cluster [16]byte) {
	d := &cn.fallback
	if hint == cn.addr { // all nodes may have the address of one load balancer
		d.avoid(hint)
	}
	switch {
	case !d.avoids(hint):
		d.cluster = cluster
		cn.redirect(hint)
	case !d.relay && d.attempts >= len(cn.options.Addrs):
		cn.hangUp()
		cn.lost(Err{Reason: ReasonDisconnected, Message: "the leader is at " + hint + ", which cannot be reached: asking for a relay"})
		cn.leaderHint, cn.due, d.relay = cn.addr, cn.now, true
	default:
		if d.relay {
			d.onlyRoute = hint
		}
		cn.electing = true // it may be gone, and the followers about to notice
		cn.hangUp()
		cn.lost(Err{Reason: ReasonDisconnected, Message: "the leader is at " + hint + ", which cannot be reached"})
	}
}

// pause returns the pause after a round of attempts, counted from 1.
func (cn *connection) pause(round int) clock.Duration {
	longest := cn.options.BackoffMax
	if cn.electing && round <= electionRounds {
		longest = min(longest, max(electionPauseMax, cn.options.BackoffBase))
	}
	cn.electing = false
	return cn.backoffUpTo(round, longest)
}

// redirect closes the connection and dials another address: at once, unless too
// many hints in a row were wrong.
func (cn *connection) redirect(addr string) {
	cn.leaderHint = addr
	cn.redirects++
	cn.hangUp()
	cn.lost(Err{Reason: ReasonDisconnected, Message: "the leader is at " + addr})
}

// seekLeader acts on a refusal that asks to find the leader (wire.RetryLeader).
//
// If the node does not lead any more, the client connects to the new leader. If
// it leads but cannot commit, requests are repeated after a backoff. Only if it
// keeps refusing is another address tried, because every consumer loses its
// membership with the connection.
func (cn *connection) seekLeader(m *wire.Err) {
	if cn.phase != phaseOpen {
		return
	}
	addr := leaderOf(string(m.Message))
	if m.Code == wire.CodeStaleLeaderEpoch && m.Tail != nil {
		var hint wire.LeaderHint
		if hint.Decode(m.Tail) == nil && len(hint.Addr) > 0 {
			addr = string(hint.Addr)
		}
	}
	if addr != "" && addr != cn.addr {
		cn.drain(addr, lookingForLeader)
		return
	}
	cn.leaderRefusals++
	switch m.Code {
	case wire.CodeStaleLeaderEpoch, wire.CodeProducerEpochStale:
		cn.drain("", lookingForLeader)
	default:
		if cn.leaderRefusals > leaderRefusalsMax && len(cn.options.Addrs) > 1 {
			cn.drain("", m.Code.String()+": "+string(m.Message)+"; "+lookingForLeader)
		}
	}
}

const lookingForLeader = "looking for the leader"

// drain stops sending. The connection is closed when every request is answered,
// or after drainTime. The next one goes to leaderHint, if there is one.
func (cn *connection) drain(leaderHint, reason string) {
	cn.leaderHint, cn.drainReason = leaderHint, reason
	cn.phase, cn.due = phaseDraining, cn.now.Add(drainTime)
}

package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// LookoutConn is set in the ConnID of the connections for leader discovery,
// which Options.LookoutAfter turns on. They carry one CONNECT and its answer.
const LookoutConn net.ConnID = 1 << 62

// UsualLookoutAfter is the Options.LookoutAfter of the library: the delay of
// leader discovery. It is below an election timeout, so that a client moves as
// soon as there is a new leader.
const UsualLookoutAfter = 250 * clock.Millisecond

// discoveryPauseMax is the longest pause between two queries.
const discoveryPauseMax = 500 * clock.Millisecond

// leaderDiscovery asks the other nodes who leads, while the connected node is
// silent or has no majority. A leader that hangs or is cut off cannot say that
// it was replaced. But a slow leader looks the same, and disconnecting from it
// would end every membership. So the connection stays until another node names
// a new leader.
type leaderDiscovery struct {
	*env
	conn *connection

	id       net.ConnID // of the query; 0 between two queries
	asked    net.ConnID // counts the queries
	reader   wire.FrameReader
	nextAddr int
	due      clock.Instant // when the query times out, or the pause after it ends
	// Until refusedUntil, a refusal for lack of a majority is a reason to ask.
	// By then the refused request has been repeated.
	refusedUntil clock.Instant
	restUntil    clock.Instant // see onConnectAnswer
}

// restFactor is the length of a rest, as a multiple of the time that the last
// CONNECT took.
const restFactor = 8

// onConnectAnswer is called when a node answers the CONNECT of a dial. If that
// took long, the nodes are likely busy with many clients. Queries from all of
// them would add to the load, so discovery rests for a while.
func (l *leaderDiscovery) onConnectAnswer(dialedAt clock.Instant) {
	l.restUntil = l.now.Add(min(restFactor*l.now.Sub(dialedAt), l.options.ConnectTimeout))
}

// onRefusal is called with the code of each ERR of the connection.
func (l *leaderDiscovery) onRefusal(code wire.Code) {
	switch code {
	case wire.CodeQuorumLost, wire.CodeReadOnlyDegraded, wire.CodeInSyncReplicasNotEnough, wire.CodeLeaseExpired:
		l.refusedUntil = l.now.Add(l.options.BackoffMax)
	}
}

// deadline returns when timers has something to do.
func (l *leaderDiscovery) deadline() clock.Instant {
	cn, after := l.conn, l.options.LookoutAfter
	switch {
	case l.id != 0:
		return l.due
	case after == 0 || !slices.ContainsFunc(l.options.Addrs, func(a string) bool { return a != cn.addr }):
		// Discovery is off, or there is no other node to ask.
	case cn.phase == phaseDialing || cn.phase == phaseConnecting:
		return max(l.due, l.restUntil, cn.dialedAt.Add(after))
	case cn.phase != phaseOpen:
	case l.now < l.refusedUntil:
		return l.due
	case cn.unanswered.len() > 0:
		if oldest := cn.unanswered.at(0); oldest.number > cn.lastNonPull {
			// Only PULLs are unanswered, and the broker may hold those.
			after += clock.Duration(oldest.waitMillis) * clock.Millisecond
		}
		return max(l.due, l.restUntil, cn.quietSince.Add(after))
	}
	return clock.Never
}

// timers starts a query, or ends one that has timed out.
func (l *leaderDiscovery) timers() {
	if l.now < l.deadline() {
		return
	}
	if l.id != 0 {
		l.end()
		return
	}
	addr := l.conn.addr
	for addr == l.conn.addr {
		l.nextAddr = (l.nextAddr + 1) % len(l.options.Addrs)
		addr = l.options.Addrs[l.nextAddr]
	}
	l.id, l.due = LookoutConn|(l.options.FirstConn+l.asked), l.now.Add(l.options.ConnectTimeout)
	l.asked++
	l.out.Requests = append(l.out.Requests, net.Request{Kind: net.RequestDial, Conn: l.id, Addr: addr})
}

// end ends the query, if there is one.
func (l *leaderDiscovery) end() {
	if l.id != 0 {
		l.out.Requests = append(l.out.Requests, net.Request{Kind: net.RequestAbort, Conn: l.id})
	}
	// A leader that is silent for long and not replaced is only slow. Its
	// clients must not keep the other nodes busy.
	pause := max(l.options.LookoutAfter/2, min(l.now.Sub(l.conn.quietSince)/8, discoveryPauseMax))
	l.id, l.due, l.reader = 0, l.now.Add(pause), wire.FrameReader{}
}

func (l *leaderDiscovery) onNet(ev *net.Event) {
	if ev.Conn != l.id || l.id == 0 {
		return
	}
	switch ev.Kind {
	case net.EventOpened:
		m := wire.Connect{ProtocolVersion: wire.Version, ClientFlags: clientFlags, Token: l.options.Token}
		l.out.Requests = append(l.out.Requests, net.Request{Kind: net.RequestSend, Conn: l.id, Data: m.Append(nil)})
	case net.EventBytes:
		l.reader.Feed(ev.Data)
		f, whole, err := l.reader.Next()
		var ok wire.OK
		var res wire.ConnectResult
		if whole && f.Op == wire.OpOK && ok.Decode(f.Payload) == nil && res.Decode(ok.Result, clientFlags) == nil {
			l.onConnectAnswer(l.due.Add(-l.options.ConnectTimeout))
			l.onAnswer(&res)
		}
		if whole || err != nil {
			l.end()
		}
	case net.EventClosed:
		l.id = 0
		l.end()
	}
}

// onAnswer moves the connection if res names a new leader.
func (l *leaderDiscovery) onAnswer(res *wire.ConnectResult) {
	cn, addr := l.conn, string(res.Hint.Addr)
	last := &cn.core.directory.identity
	switch {
	case !res.HasInfo || addr == "" || addr == cn.addr || cn.id == 0:
		// It names no other leader, or there is no connection to move.
	case last.known && (last.cluster != res.Info.ClusterID || res.Hint.LeaderEpoch < last.epoch):
		// The node is of another cluster, or out of date.
	case cn.fallback.avoids(addr) && !slices.Contains(l.options.Addrs, addr):
		// That address has just failed.
	case cn.phase == phaseOpen && res.Hint.LeaderEpoch == last.epoch:
		// It is the same leader under another address.
	default:
		cn.abort("the leader is at " + addr)
		l.refusedUntil, cn.leaderHint, cn.due = 0, addr, l.now
		cn.fallback.cluster = res.Info.ClusterID
	}
}

package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// LookoutConn is set in the ConnID of the connections that Options.LookoutAfter
// causes. They carry one CONNECT and its answer.
const LookoutConn net.ConnID = 1 << 62

// UsualLookoutAfter is the Options.LookoutAfter of the library. It is below an
// election timeout, so that a client moves as soon as there is a new leader.
const UsualLookoutAfter = 250 * clock.Millisecond

// lookoutPauseMax is the longest pause between two questions.
const lookoutPauseMax = 500 * clock.Millisecond

// lookout asks the other nodes who leads, while the one of the connection is
// silent or has no majority. A leader that stands still or is cut off cannot
// say that it was replaced. A slow one looks the same, and to hang up on it
// would end every membership. So the connection stays until another node names
// a new leader.
type lookout struct {
	*env
	conn *connection

	id       net.ConnID // 0 between two questions
	asked    net.ConnID // counts them
	reader   wire.FrameReader
	nextAddr int
	due      clock.Instant // the end of a question, or of the pause after it
	// refusedUntil is how long a refusal for lack of a majority is a reason to
	// ask: until the request is repeated.
	refusedUntil clock.Instant
	restUntil    clock.Instant // see onConnectAnswer
}

// restFactor is how much longer a rest lasts than the CONNECT before it took.
const restFactor = 8

// onConnectAnswer is called when a node answers the CONNECT of a dial. If that
// took long, the nodes are likely busy with many clients. Their questions would
// make it worse, so there is a rest.
func (l *lookout) onConnectAnswer(dialedAt clock.Instant) {
	l.restUntil = l.now.Add(min(restFactor*l.now.Sub(dialedAt), l.options.ConnectTimeout))
}

// onRefusal is called with the code of each ERR of the connection.
func (l *lookout) onRefusal(code wire.Code) {
	switch code {
	case wire.CodeQuorumLost, wire.CodeReadOnlyDegraded, wire.CodeInSyncReplicasNotEnough, wire.CodeLeaseExpired:
		l.refusedUntil = l.now.Add(l.options.BackoffMax)
	}
}

// deadline returns when timers has something to do.
func (l *lookout) deadline() clock.Instant {
	cn, after := l.conn, l.options.LookoutAfter
	switch {
	case l.id != 0:
		return l.due
	case after == 0 || !slices.ContainsFunc(l.options.Addrs, func(a string) bool { return a != cn.addr }):
	case cn.phase == phaseDialing || cn.phase == phaseConnecting:
		return max(l.due, l.restUntil, cn.dialedAt.Add(after))
	case cn.phase != phaseOpen:
	case l.now < l.refusedUntil:
		return l.due
	case cn.unanswered.len() > 0:
		if oldest := cn.unanswered.at(0); oldest.number > cn.lastNonPull {
			after += clock.Duration(oldest.waitMillis) * clock.Millisecond
		}
		return max(l.due, l.restUntil, cn.quietSince.Add(after))
	}
	return clock.Never
}

// timers begins a question, or gives one up.
func (l *lookout) timers() {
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

// end ends the question, if there is one.
func (l *lookout) end() {
	if l.id != 0 {
		l.out.Requests = append(l.out.Requests, net.Request{Kind: net.RequestAbort, Conn: l.id})
	}
	// A leader that is silent for long and not replaced is only slow. Its
	// clients must not keep the other nodes busy.
	pause := max(l.options.LookoutAfter/2, min(l.now.Sub(l.conn.quietSince)/8, lookoutPauseMax))
	l.id, l.due, l.reader = 0, l.now.Add(pause), wire.FrameReader{}
}

func (l *lookout) onNet(ev *net.Event) {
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
func (l *lookout) onAnswer(res *wire.ConnectResult) {
	cn, addr := l.conn, string(res.Hint.Addr)
	last := &cn.core.directory.identity
	switch {
	case !res.HasInfo || addr == "" || addr == cn.addr || cn.id == 0:
	case last.known && (last.cluster != res.Info.ClusterID || res.Hint.LeaderEpoch < last.epoch):
	case cn.detour.avoids(addr) && !slices.Contains(l.options.Addrs, addr):
	case cn.phase == phaseOpen && res.Hint.LeaderEpoch == last.epoch:
	default:
		cn.abort("the leader is at " + addr)
		l.refusedUntil, cn.leaderHint, cn.due = 0, addr, l.now
		cn.detour.cluster = res.Info.ClusterID
	}
}

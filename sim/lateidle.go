package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// Time limits for a node's background work.
const (
	idleWriteMax = clock.Second // until the journal records what is durable; its default is 50 ms
	tickMax      = clock.Second // between two entries while a message is not due (broker.md)
	redialMax    = clock.Second // between two dials of a peer (cluster.md)
)

// checkIdle checks that an idle node does its background work. Otherwise the
// harm shows only later: rot in the last write looks like a torn end, a publish
// is refused, a checkpoint never ends, or a restart makes delayed messages
// late.
func (l *lateWatch) checkIdle() {
	n := l.node
	if !l.idle || l.unfinished || l.stop.begun || n.process.Pending() > 0 {
		return
	}
	if l.w.Waived(PropertyIdle, "an idle node does what it owes", l.ifScarce(), l.w.model.ifBeyond()) {
		return
	}
	idle := l.mono.Sub(l.appliedAt)
	if idle > idleWriteMax+lateMax && n.journal.vouched() < n.process.Applied() {
		l.w.Note(PropertyIdle, "the node is idle for %d ms, and no durable write says that op %d is durable", idle.Millis(), n.process.Applied())
	}
	if idle > lateMax && n.process.JournalFull() { // it would refuse a publish
		l.w.Note(PropertyIdle, "the journal is full, and the node is idle for %d ms: it makes no checkpoint", idle.Millis())
	}
	if _, checkpoint := n.process.Storing(); checkpoint && idle > lateMax && !l.w.Waived(PropertyIdle, "a checkpoint goes on", l.w.model.IfDamage()) {
		l.w.Note(PropertyIdle, "a checkpoint is under way, and node and disk have nothing to do, %d ms after the last op", idle.Millis())
	}
	delayed := l.w.delays.notDueBefore > l.delayTime(n.process.Machine().View())
	if !delayed || l.w.Waived(PropertyIdle, "log time goes on for a delayed message",
		l.w.retained.ifRuns(), // it may remove the message
		waiver.When(l.w.knobs.journalCapBytes <= 1<<20, "the journal may be full"),
		waiver.When(l.patient.Sub(l.refusedAt) <= tickMax+lateMax, "the node refused changes"),
		waiver.When(slices.ContainsFunc(l.w.nodes, mayLackSpace), "a node may lack space"),
	) {
		return
	}
	if idle > tickMax+lateMax {
		l.w.Note(PropertyIdle, "a message is not due, and the log has had no entry for %d ms", idle.Millis())
	}
}

// mayLackSpace reports whether the leader may be refusing publishes and TICKs
// because this node's disk is nearly full.
func mayLackSpace(n *simNode) bool {
	return n.late.lacksResources() || n.disk.Free() < enoughSpace || n.w.Now.Sub(n.troubledUntil) < troubleEchoes
}

// lastDial is the newest connection that a node has dialed to a peer.
type lastDial struct {
	conn     net.ConnID
	closed   bool
	closedAt clock.Instant // by the node's clock
}

// onDial checks the pause before a dial that opens a link.
func (l *lateWatch) onDial(r *net.Request) {
	if slices.ContainsFunc(l.w.nodes, func(n *simNode) bool { return n.id < l.node.id && n.peerAddr() == r.Addr }) {
		return // this node only announces its address
	}
	if d := l.dials[r.Addr]; d.closed && l.mono.Sub(max(d.closedAt, l.resumedAt)) > redialMax+lateMax {
		l.w.Note(PropertyIdle, "%s has waited %d ms before it dials %s again", l.node.net.Name(), l.mono.Sub(d.closedAt).Millis(), r.Addr)
	}
	l.dials[r.Addr] = lastDial{conn: r.Conn}
}

// onPeerClosed starts the pause that onDial checks.
func (l *lateWatch) onPeerClosed(conn net.ConnID) {
	for addr, d := range l.dials { // order-free: one of them at most
		if d.conn == conn {
			l.dials[addr] = lastDial{conn, true, l.mono}
		}
	}
}

package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/queue"
)

// lateWatch checks that the node does nothing too late. It reads what the
// connections bring to the node and what the node sends, and compares that with
// the applied state at the end of every turn:
//
//   - A request whose op is applied has its answer (check_late_conn.go).
//   - No PULL waits while there is a message for it (check_late_pull.go).
//   - Every deadline takes effect at most lateMax late (check_late_end.go).
//   - An idle node does its background work.
//   - A start waits for the disk, and for nobody else.
//   - A stop answers what it accepted, and counts no failed attempt
//     (check_late_stop.go).
//
// Since it knows the requests, it also checks that a PULL's limits are kept,
// that no live member is removed (check_late_end.go), and that no existing
// topic is denied (check_late_conn.go).
//
// Time limits that involve a client use the clock Health.Served. The troubles
// that may waive them are noted here, as they are observed. Leases, revokes
// and the silence of members run on the lease clock, which also pauses once ops
// have waited for stallFrom.
//
// In a cluster both clocks also pause while the leader refuses changes. There
// the disk does not tell when an op is applied, so the node is asked whether
// any is pending. replicaWatch checks how long it takes until a node serves.
type lateWatch struct {
	blindCheck
	w       *world
	node    *simNode
	health  *stage.Health // of the node
	conns   []*lateConn   // in the order in which they were opened
	applied appliedTurns

	turn   int           // counts the turns of the incarnation
	mono   clock.Instant // of the node, in this turn
	served bool          // at the end of the last turn
	paused bool          // the process got no processor time since then

	leaseNow  clock.Instant // the lease clock
	pending   bool          // ops waited for their outcome at the end of the last turn
	pendingAt clock.Instant // when they began to, by mono

	applying  bool // the last turn may have left ops to apply
	applyTurn int  // in which that began, or this one

	reads        int            // requests of the node that read a file
	refusedAt    clock.Instant  // by Served: when the node last served and refused changes
	waited       clock.Duration // time in which the start has waited while the disk was idle
	full         bool           // it had more frames to execute than a turn may
	unfinished   bool           // the node asks for another turn at once: it has not done all that is due
	idle         bool           // the disk had nothing to do at the end of the last turn
	resumedAt    clock.Instant  // when the last pause ended, by mono
	blamesFrom   clock.Instant  // just after the last long pause, by mono
	joinedSince  []op.MemberID  // that pause, until blamesFrom
	proposedAt   clock.Instant  // when the last op was proposed, by mono
	proposedTime op.LogMillis   // the log time then
	appliedAt    clock.Instant  // when the last op was applied, by mono

	refusals                        uint64 // of ops for lack of room, by any node
	commitWait, readWait, roundWait wait
	awaitedRound                    uint64 // the one that roundWait times

	dials   map[string]lastDial      // by address
	renewed map[uint64]clock.Instant // by delivery: when a client last asked for that, on the lease clock
	queued  map[net.ConnID]int       // the peak of each client's unwritten output, until it is all written
	leases  queue.Timed[ending]
	revokes queue.Timed[ending]
	held    []heldGroup
	grace   graceEnd
	limited []limitedPub
	stop    stopWatch
}

// lateMax is how long after its deadline something may end.
const lateMax = clock.Second

// stallFrom is how long ops may wait without an outcome before leases pause.
const stallFrom = clock.Second

// started prepares for a new incarnation of the node.
func (l *lateWatch) started(n *simNode) {
	n.health.Restart()
	*l = lateWatch{
		w: l.w, node: n, health: n.health, stop: stopWatch{uptime: l.stop.uptime, out: l.stop.out},
		dials: map[string]lastDial{}, renewed: map[uint64]clock.Instant{}, queued: map[net.ConnID]int{},
		refusals: l.refusals,
	}
}

func (l *lateWatch) fail(format string, args ...any) {
	l.w.Fail(PropertyLate, format, args...)
}

func (l *lateWatch) opProposed(_ *simNode, o *op.Op, now op.LogMillis) {
	l.proposedAt, l.proposedTime = l.mono, now
	l.checkBlame(o)
	l.noteBudgets()
	if o.Kind == op.KindDeal {
		l.noteDefers(o)
	}
}

// noteDefers notes a batch that uses up the due times by itself. The node
// counts its steps only after it has proposed them.
func (l *lateWatch) noteDefers(deal *op.Op) {
	var defers int64
	for k := range deal.Steps() {
		if deal.Step(k).Action == op.ActionDefer {
			defers++
		}
	}
	l.note(stage.LowDueTimes, defers > 0 && defers+int64(l.node.process.Sessions().Stats().DueTimes) >= 2*l.w.delays.maxDelayed)
}

func (l *lateWatch) opApplied(*simNode, *op.Header, *op.Op, *machine.Result) { l.noteBudgets() }

// note notes a trouble if the node has it now.
func (l *lateWatch) note(t stage.Trouble, has bool) {
	if has {
		l.health.Note(t, l.w.Now, l.w.Now.Add(stage.Resume))
	}
}

// noteBudgets notes the budgets that are used up. Any op may change that.
func (l *lateWatch) noteBudgets() {
	if l.node.serving() {
		used := l.node.process.Sessions().Stats()
		l.note(stage.LowMemory, int64(used.GroupBytes) >= l.w.knobs.groupsBytes)
		l.note(stage.LowDueTimes, int64(used.DueTimes) >= 2*l.w.delays.maxDelayed)
	}
}

// beforeTurn reads what a turn is given.
func (l *lateWatch) beforeTurn(n *simNode, now clock.Reading) {
	in := n.inputs
	gap := now.Mono.Sub(l.mono)
	switch {
	case l.turn == 0 || l.paused:
	case l.served && l.stop.begun: // it reads nothing that a client says
	case l.served:
		l.health.Served = l.health.Served.Add(gap)
		l.leaseNow = l.leaseNow.Add(l.beforeStall(gap))
	case l.idle && !l.w.clustered() && !l.w.Waived(PropertyLate, "a start waits for the disk alone", l.health.If(stage.Scarce)):
		if l.waited += gap; l.waited > lateMax {
			l.fail("the node does not serve, and waited %d ms for nothing that its disk does", l.waited.Millis())
		}
	}
	if l.paused && now.Mono.Sub(l.mono) > 2*stallFrom {
		l.blamesFrom, l.joinedSince = now.Mono.Add(stallFrom/2), nil
	}
	if l.paused {
		l.resumedAt = now.Mono
	}
	if l.turn++; !l.applying {
		l.applyTurn = l.turn
	}
	l.mono, l.paused = now.Mono, false
	l.note(stage.LowSpace, n.disk.Free() < enoughSpace)
	l.noteBudgets()
	l.noteWaits(l.health, l.w.Now)
	for i := range in {
		switch x := &in[i]; x.Kind {
		case node.InputNet:
			l.observeEvent(&x.Net)
		case node.InputDisk:
			if readWaitsFor(x.Disk.Lane, x.Disk.Kind) {
				l.reads--
			}
			l.note(stage.DiskError, l.holdsUp(x.Disk.Err))
		case node.InputStop:
			l.beginStop()
		default:
		}
	}
}

// beforeStall returns how much of the gap since the last turn passed before ops
// stalled.
func (l *lateWatch) beforeStall(gap clock.Duration) clock.Duration {
	if !l.pending {
		return gap
	}
	return min(gap, max(0, stallFrom-l.mono.Sub(max(l.pendingAt, l.appliedAt))))
}

// readWaitsFor reports whether the read of a record may wait for a request. A
// reader shares the file that a writer is opening, and waits for a segment that
// is being replaced.
func readWaitsFor(lane disk.Lane, kind disk.Kind) bool {
	changesName := kind == disk.KindRename || kind == disk.KindSyncDir
	return lane == disk.LaneRead || lane == disk.LaneBackground && (kind == disk.KindOpen || changesName)
}

// holdsUp reports whether the node may have to wait after an error of its disk.
// Every start probes for files that may or may not exist, and those errors
// cause no wait.
func (l *lateWatch) holdsUp(err disk.Errno) bool {
	switch err {
	case disk.OK:
		return false
	case disk.ErrExist, disk.ErrNotExist:
		return l.w.model.spoiled(l.node)
	default:
		return true
	}
}

// enoughSpace is more than the node keeps free for checkpoints and its journal.
// With less it may wait although no request has failed.
const enoughSpace = 32 << 20

// afterTurn looks for what is late.
func (l *lateWatch) afterTurn(n *simNode) {
	l.idle = n.disk.Idle() && len(n.completions) == 0
	// Ops that wait are answered when a refusal begins, and go on waiting.
	if !l.pending || l.served && !n.process.Accepts() {
		l.pendingAt = l.mono
	}
	l.served, l.unfinished = n.process.Accepts(), n.out.Deadline <= l.mono
	l.pending = n.serving() && n.process.Pending() > 0
	if !l.w.clustered() {
		l.applied.endTurn(l.turn, l.idle && !l.w.Waived(PropertyLate, "no op waits for an idle disk", l.health.If(stage.Scarce)))
	} else if l.served && !l.pending {
		l.applied.turn = l.turn
	}
	l.noteBudgets()
	needed, confirmed := n.process.Rounds()
	// Rounds overlap, so answers to earlier ones are no progress.
	if confirmed >= l.awaitedRound || needed < l.awaitedRound {
		l.awaitedRound = needed
	}
	l.roundWait.update(l.w.Now, needed > confirmed, l.awaitedRound)
	l.commitWait.update(l.w.Now, l.pending, uint64(l.applied.number))
	l.readWait.update(l.w.Now, l.reads > 0, 0)
	if !l.served {
		if n.serving() {
			l.refusedAt = l.health.Served
			l.note(stage.Refusing, true)
		}
		return
	}
	l.waited = 0
	m, before := n.process.Work(), l.full
	l.full = m.Full(work.Frames) || m.Full(work.Held)
	for _, c := range l.conns {
		if before || l.full {
			c.beginLater(l.turn + 1)
		}
		l.checkConn(c)
	}
	l.checkEndings()
	l.noteAllOut()
}

// sample makes the checks that are too slow for every turn.
func (l *lateWatch) sample() {
	if !l.served {
		return
	}
	v := l.node.process.Machine().View()
	l.checkRetries(v)
	l.checkHeld(v)
	l.checkGrace(v)
	refusals := l.w.Coverage.Count("node.no_room") + l.w.Coverage.Count("node.journal_full")
	l.note(stage.NoRoom, refusals > l.refusals)
	l.refusals = refusals
	l.checkIdle(v)
}

// wait is something that a node waits for: its disk, or its followers.
type wait struct {
	since    clock.Instant // of the world: it has waited without progress since; 0 if it does not wait
	progress uint64
}

func (x *wait) update(now clock.Instant, waits bool, progress uint64) {
	if !waits {
		x.since = 0
	} else if x.since == 0 || progress != x.progress {
		*x = wait{now, progress}
	}
}

// noteWaits notes the waits that are long by an instant. Short ones are no
// trouble: the scrubber, for one, reads a little all the time.
func (l *lateWatch) noteWaits(h *stage.Health, now clock.Instant) {
	note := func(x wait, t stage.Trouble, long clock.Duration) {
		if x.since != 0 && now.Sub(x.since) > long {
			h.Note(t, x.since, now)
		}
	}
	note(l.commitWait, stage.SlowCommit, lateMax/10)
	note(l.readWait, stage.SlowRead, lateMax/10)
	note(l.roundWait, stage.SlowRound, lateMax/4)
}

// noteService notes how the leader serves from now until the world's next step.
func (l *lateWatch) noteService(until clock.Instant) {
	if l.node.process == nil || !l.served || l.paused || l.stop.begun {
		l.w.Service.Note(stage.Down, l.w.Now, until)
	} else {
		l.noteWaits(&l.w.Service, until)
	}
}

// appliedTurns tracks the last turn whose proposed ops are all applied. It
// infers that from the node's writes: a batch holds every op proposed before it
// was closed, and the next batch is closed no sooner than this one is applied.
type appliedTurns struct {
	turn   int       // every op that was proposed up to this turn is applied
	number op.Number // the last op that was applied
	next   int       // the next batch holds all ops that were proposed up to this turn
	writes []batchWrite
}

// batchWrite is a batch that is being written.
type batchWrite struct {
	last op.Number
	turn int // it holds all ops that were proposed up to this turn
}

// batchSplitBytes is the size at which a node may begin another batch before
// this one is written.
const batchSplitBytes = 2 << 20

// onApplied is called with the last op that is applied, before the writes of
// the turn are.
func (a *appliedTurns) onApplied(turn int, number op.Number) {
	if number != a.number {
		a.number, a.next = number, turn
	}
	done := 0
	for ; done < len(a.writes) && a.writes[done].last <= number; done++ {
		a.turn = max(a.turn, a.writes[done].turn)
	}
	a.writes = slices.Delete(a.writes, 0, done)
}

// onWrite is called when a batch is given to the disk, perhaps again.
func (a *appliedTurns) onWrite(turn int, last op.Number, bytes int64) {
	if n := len(a.writes); n > 0 && a.writes[n-1].last >= last {
		return
	}
	w := batchWrite{last: last, turn: min(a.next, turn)}
	if bytes >= batchSplitBytes {
		w.turn = 0
	}
	a.writes = append(a.writes, w)
}

// endTurn ends a turn. If idle is set, the disk has nothing to do, so no op
// waits for it.
func (a *appliedTurns) endTurn(turn int, idle bool) {
	if idle && len(a.writes) == 0 {
		a.turn, a.next = turn, turn+1
	}
}

// beforeEffects notes what the turn has applied, and what it writes.
func (l *lateWatch) beforeEffects(n *simNode, reqs []net.Request, _ []disk.Request) {
	// The answers of this turn may already lack a damaged record.
	l.note(stage.Damaged, l.w.model.damageNamed && len(n.process.Damages()) > 0)
	l.noteOutput(reqs)
	l.w.delays.onTurn(l.node.process.Machine().View())
	number := l.node.process.Applied()
	if number != l.applied.number {
		l.appliedAt = l.mono
	}
	// The next batch may be closed as soon as this one begins to be applied.
	l.applied.onApplied(l.applyTurn, number)
	l.applying = l.node.process.Work().Full(work.Apply)
	if !l.w.clustered() {
		for _, w := range n.journal.submitted {
			l.applied.onWrite(l.turn, w.last, w.bytes)
		}
	}
}

// afterEffects reads what a turn asks of the disk and of the network. A close
// is processed only here, after the answers of the same turn.
func (l *lateWatch) afterEffects(_ *simNode, reqs []net.Request, disks []disk.Request) {
	for i := range disks {
		if readWaitsFor(disks[i].Lane, disks[i].Kind) {
			l.reads++
		}
	}
	for i := range reqs {
		if c := l.conn(reqs[i].Conn); c != nil {
			l.observeRequest(c, &reqs[i])
		} else if reqs[i].Kind == net.RequestDial {
			l.onDial(&reqs[i])
		}
	}
}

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
func (l *lateWatch) checkIdle(v machine.View) {
	n := l.node
	if !l.idle || l.unfinished || l.stop.begun || n.process.Pending() > 0 {
		return
	}
	if l.w.Waived(PropertyIdle, "an idle node does what it owes", l.health.If(stage.Scarce|stage.Damaged), l.w.model.ifLiesTo(n)) {
		return
	}
	idle := l.mono.Sub(l.appliedAt)
	if idle > idleWriteMax+lateMax && n.journal.vouched() < n.process.Applied() {
		l.w.Note(PropertyIdle, "the node is idle for %d ms, and no durable write says that op %d is durable", idle.Millis(), n.process.Applied())
	}
	if idle > lateMax && n.process.JournalFull() { // it would refuse a publish
		l.w.Note(PropertyIdle, "the journal is full, and the node is idle for %d ms: it makes no checkpoint", idle.Millis())
	}
	if _, checkpoint := n.process.Storing(); checkpoint && idle > lateMax {
		l.w.Note(PropertyIdle, "a checkpoint is under way, and node and disk have nothing to do, %d ms after the last op", idle.Millis())
	}
	if !l.w.delays.waitsAt(l.w, v, l.delayTime(v)) ||
		l.w.Waived(PropertyIdle, "log time goes on for a delayed message", l.health.If(stage.NoRoom), l.w.model.ifRolledBack()) {
		return
	}
	if min(idle, l.health.Served.Sub(l.refusedAt)) > tickMax+lateMax {
		l.w.Note(PropertyIdle, "a message is not due, and the log has had no entry for %d ms", idle.Millis())
	}
}

// lastDial is the newest connection that a node has dialed to a peer.
type lastDial struct {
	conn     net.ConnID
	closed   bool
	closedAt clock.Instant // by the node's clock
}

// onDial checks the pause before a dial that opens a link.
func (l *lateWatch) onDial(r *net.Request) {
	if l.w.changesVoters() || !slices.ContainsFunc(l.w.founders, func(n *simNode) bool { return n.id > l.node.id && n.peerAddr() == r.Addr }) {
		return // this node only announces its address, or the other may be no member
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

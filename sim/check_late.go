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

// lateWatch checks that the node does nothing too late. It reads the frames
// that the node receives and sends, and compares them with the applied state at
// the end of every turn:
//
//   - A request whose op is applied has been answered (check_late_conn.go).
//   - No PULL waits while there is a message for it (check_late_pull.go).
//   - Every deadline takes effect at most lateMax late (check_late_end.go).
//   - An idle node does its background work.
//   - A starting node waits only for its disk.
//   - A stopping node answers the requests that it has accepted, and counts no
//     failed attempt (check_late_stop.go).
//
// Since it knows the requests, it also checks that a PULL's limits are
// respected, that no live member is removed (check_late_end.go), and that no
// existing topic is reported as unknown (check_late_conn.go).
//
// Time limits that involve a client use the clock Health.Served. lateWatch also
// records the troubles that may waive those limits, as it observes them.
// Leases, revokes and the silence of members are timed by the lease clock,
// which also pauses once ops have waited for stallFrom.
//
// In a cluster both clocks also pause while the leader rejects changes. There
// the disk does not show when an op is applied, so lateWatch asks the node
// whether any op is pending. replicaWatch checks how long it takes until a node
// serves.
type lateWatch struct {
	blindCheck
	w       *world
	node    *simNode
	health  *stage.Health // of the node
	conns   []*lateConn   // in the order in which they were opened
	applied appliedTurns

	turn   int           // counts the turns of the current process
	mono   clock.Instant // the node's monotonic clock in this turn
	served bool          // the node accepted changes at the end of the last turn
	paused bool          // the process has been paused since the last turn

	// leaseNow is the current reading of the lease clock. Like Health.Served,
	// it advances only while the node serves clients, but it also pauses while
	// commits stall.
	leaseNow  clock.Instant
	pending   bool          // ops were waiting for their outcome at the end of the last turn
	pendingAt clock.Instant // when ops began to wait, by the node's clock

	applying  bool // the last turn may have left committed ops unapplied
	applyTurn int  // the turn since which committed ops have waited to be applied, or else the current turn

	reads      int            // disk requests in flight that the read of a record may wait for
	refusedAt  clock.Instant  // when the node last rejected changes while leading, by Health.Served
	waited     clock.Duration // how long the starting node has waited while its disk was idle
	full       bool           // the last turn reached its limit on executed frames
	unfinished bool           // the node has work left, and asks for another turn immediately
	idle       bool           // the disk had nothing to do at the end of the last turn
	resumedAt  clock.Instant  // when the last pause of the process ended, by the node's clock
	// blamesFrom is an instant shortly after the last long pause of the
	// process. Until then, the loss of a member must not count as a failed
	// attempt of its messages.
	blamesFrom   clock.Instant
	joinedSince  []op.MemberID // members that joined between the last long pause and blamesFrom
	proposedAt   clock.Instant // when the last op was proposed, by the node's clock
	proposedTime op.LogMillis  // the log time of the last proposed op
	appliedAt    clock.Instant // when the last op was applied, by the node's clock

	refusals                        uint64 // how many ops any node has rejected for lack of room
	commitWait, readWait, roundWait wait
	awaitedRound                    uint64 // the round of the read index that roundWait measures

	dials   map[string]lastDial      // by address
	renewed map[uint64]clock.Instant // by delivery: when a client last asked for a renewal, on the lease clock
	queued  map[net.ConnID]int       // the peak of each client's unwritten output, until it is all written
	leases  queue.Timed[ending]
	revokes queue.Timed[ending]
	held    []heldGroup
	grace   graceEnd
	limited []limitedPub
	stop    stopWatch
}

// lateMax is how late the node may act on a deadline.
const lateMax = clock.Second

// stallFrom is how long ops may wait without an outcome before leases pause.
const stallFrom = clock.Second

// started resets the watch for a new process of the node.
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

// noteDefers records the trouble LowDueTimes if the Defer steps of a dispatch
// batch exhaust the node's budget for delayed messages. The node counts those
// steps only after it has proposed them.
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

// note records in the node's health that the condition t, which may delay the
// node, applies at this instant. It does nothing unless has is true.
func (l *lateWatch) note(t stage.Trouble, has bool) {
	if has {
		l.health.Note(t, l.w.Now, l.w.Now.Add(stage.Resume))
	}
}

// noteBudgets records in the node's health whether the node has exhausted its
// memory for groups or its budget for delayed messages. Any op may change the
// usage of either.
func (l *lateWatch) noteBudgets() {
	if l.node.serving() {
		used := l.node.process.Sessions().Stats()
		l.note(stage.LowMemory, int64(used.GroupBytes) >= l.w.knobs.groupsBytes)
		l.note(stage.LowDueTimes, int64(used.DueTimes) >= 2*l.w.delays.maxDelayed)
	}
}

// beforeTurn advances the watch's clocks, and observes the inputs of the turn.
func (l *lateWatch) beforeTurn(n *simNode, now clock.Reading) {
	in := n.inputs
	gap := now.Mono.Sub(l.mono)
	switch {
	case l.turn == 0 || l.paused:
	case l.served && l.stop.begun: // a stopping node reads nothing from clients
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

// beforeStall returns how much of gap, the time since the last turn, advances
// the lease clock. That clock stops once pending ops have made no progress for
// stallFrom.
func (l *lateWatch) beforeStall(gap clock.Duration) clock.Duration {
	if !l.pending {
		return gap
	}
	return min(gap, max(0, stallFrom-l.mono.Sub(max(l.pendingAt, l.appliedAt))))
}

// readWaitsFor reports whether the read of a record may have to wait for a disk
// request of the given lane and kind. A reader shares the file that a writer is
// opening, and waits for a segment that is being replaced.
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

// afterTurn updates the watch's view of the node, and checks for overdue
// responses and deadlines.
func (l *lateWatch) afterTurn(n *simNode) {
	if n.process.Stopping() {
		l.beginStop() // a node can win an election, and begin to serve, after it was asked to stop
	}
	l.idle = n.disk.Idle() && len(n.completions) == 0
	// When the leader starts to reject changes, it answers the requests of
	// pending ops, but the ops stay pending.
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
	// Rounds of the read index overlap, so the confirmation of an earlier round
	// is not progress.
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

// sample runs the checks that are too slow to run in every turn.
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

// wait tracks for how long a node has been waiting for its disk or its
// followers.
type wait struct {
	since    clock.Instant // world time since which the node has waited without progress, or 0
	progress uint64
}

func (x *wait) update(now clock.Instant, waits bool, progress uint64) {
	if !waits {
		x.since = 0
	} else if x.since == 0 || progress != x.progress {
		*x = wait{now, progress}
	}
}

// noteWaits records in the health record h each wait of the node, for its disk
// or its followers, that has lasted long by the instant now. Short waits are
// normal. The scrubber, for example, reads a little all the time.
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

// noteService records in world.Service whether the leader is down or slow, from
// now until the given instant, which is the world's next step.
func (l *lateWatch) noteService(until clock.Instant) {
	if l.node.process == nil || !l.served || l.paused || l.stop.begun {
		l.w.Service.Note(stage.Down, l.w.Now, until)
	} else {
		l.noteWaits(&l.w.Service, until)
	}
}

// appliedTurns tracks the last turn whose proposed ops are all applied. It
// infers this from the node's journal writes. A batch contains every op that
// was proposed before the batch was closed, and the next batch is not closed
// until the current one is applied.
type appliedTurns struct {
	turn   int       // every op that was proposed up to this turn is applied
	number op.Number // the last op that was applied
	next   int       // the next batch contains all ops that were proposed up to this turn
	writes []batchWrite
}

// batchWrite is a batch of ops that is being written to the journal.
type batchWrite struct {
	last op.Number
	turn int // the batch contains all ops that were proposed up to this turn
}

// batchSplitBytes is the batch size at which a node may begin the next batch
// before the current one is written.
const batchSplitBytes = 2 << 20

// onApplied records that the node has applied all ops up to number. In each
// turn it must be called before onWrite.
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

// onWrite records that the batch that ends with the op last was submitted to
// the disk. It ignores a repeated write of the same batch.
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

// endTurn is called at the end of each turn. If the disk is idle and no batch
// is being written, all ops that were proposed so far must be applied.
func (a *appliedTurns) endTurn(turn int, idle bool) {
	if idle && len(a.writes) == 0 {
		a.turn, a.next = turn, turn+1
	}
}

// beforeEffects records which ops the turn has applied, and which journal
// batches it writes.
func (l *lateWatch) beforeEffects(n *simNode, reqs []net.Request, _ []disk.Request) {
	// The responses of this turn may already omit a damaged record.
	l.note(stage.Damaged, l.w.model.damageNamed && len(n.process.Damages()) > 0)
	l.noteOutput(reqs)
	l.w.delays.onTurn(l.node.process.Machine().View())
	number := l.node.process.Applied()
	if number != l.applied.number {
		l.appliedAt = l.mono
	}
	if !n.serving() {
		l.proposedTime = 0 // log time may stand still before the node leads again
	}
	// The node may close the next batch as soon as it begins to apply the
	// current one.
	l.applied.onApplied(l.applyTurn, number)
	l.applying = l.node.process.Work().Full(work.Apply)
	if !l.w.clustered() {
		for _, w := range n.journal.submitted {
			l.applied.onWrite(l.turn, w.last, w.bytes)
		}
	}
}

// afterEffects observes the turn's disk and network requests. The close of a
// connection is processed only here, so that the responses of the same turn are
// seen first.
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
	tickMax      = clock.Second // between two log entries while a delayed message waits (broker.md)
	redialMax    = clock.Second // between two dials of a peer (cluster.md)
)

// checkIdle checks that an idle node does its background work. Missing work
// would do visible harm only later: corruption of the last write would look
// like a torn tail, a publish would be rejected, a checkpoint would never end,
// or a restart would make delayed messages late.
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
	if idle > lateMax && n.process.JournalFull() { // the node would reject a publish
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

// onDial checks that the node did not wait too long to redial a peer after
// their connection closed.
func (l *lateWatch) onDial(r *net.Request) {
	if l.w.changesVoters() || !slices.ContainsFunc(l.w.founders, func(n *simNode) bool { return n.id > l.node.id && n.peerAddr() == r.Addr }) {
		return // the dial only announces this node's address, or the peer may not be a member
	}
	if d := l.dials[r.Addr]; d.closed && l.mono.Sub(max(d.closedAt, l.resumedAt)) > redialMax+lateMax {
		l.w.Note(PropertyIdle, "%s has waited %d ms before it dials %s again", l.node.net.Name(), l.mono.Sub(d.closedAt).Millis(), r.Addr)
	}
	l.dials[r.Addr] = lastDial{conn: r.Conn}
}

// onPeerClosed records when a dialed connection to a peer has closed, so that
// onDial can check the time until the redial.
func (l *lateWatch) onPeerClosed(conn net.ConnID) {
	for addr, d := range l.dials { // order-free: at most one entry matches
		if d.conn == conn {
			l.dials[addr] = lastDial{conn, true, l.mono}
		}
	}
}

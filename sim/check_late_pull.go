package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// lateSub is a subscription, with the partitions that its member was told it
// owns.
type lateSub struct {
	id      uint16
	member  uint64
	epoch   op.Epoch // of the leader that answered its SUB
	shares  bool     // SHARE_CREDIT: a partition with unacked messages may have to leave credit to others
	ordered bool     // ORDERED: a new message may have to wait for one that was delivered before
	owned   []latePartition
	told    wire.SubResult
	finish  *finishWatch // nil without FINISH

	aliveAt       clock.Instant  // when the node read its SUB or last successful HEARTBEAT, by the node's clock
	mayBeSilent   bool           // its heartbeats were once so far apart that the node may remove the member
	passedAt      clock.Instant  // when passedOver was last updated
	lastPartition op.PartitionID // of the last MSG
	passedOver    int            // PULLs in a row that brought only this partition, while another one waited
}

type latePartition struct {
	group     op.GroupID
	partition op.PartitionID
	epoch     op.OwnershipEpoch
	sent      op.Sequence   // the highest sequence that was sent
	unsettled []op.Sequence // sent while max_unsettled was set; some may have been settled since
}

// pullLimits holds a PULL's limits on waiting and on size.
type pullLimits struct {
	sub             uint16
	wait            clock.Duration
	minBytes        uint32
	messages, bytes int64 // how much the node may still send for this PULL
	gotMessage      bool
}

func (p *pullLimits) decode(payload []byte) {
	var m wire.Pull
	if m.Decode(payload) == nil {
		*p = pullLimits{sub: m.SubscriptionID, wait: clock.Duration(m.WaitMs) * clock.Millisecond,
			minBytes: m.MinBytes, messages: int64(m.MaxMsgs), bytes: int64(m.MaxBytes)}
	}
}

// countMsg counts m against the oldest pending PULL that has room for it. ok
// reports whether there is such a PULL, and first whether m is its first
// message, to which max_bytes does not apply. The protocol does not say which
// PULL a MSG answers, so an excess is detected only when all pending PULLs are
// full.
func (c *lateConn) countMsg(m *wire.Msg) (ok, first bool) {
	requests := c.requests.All()
	for i := range requests {
		p := &requests[i].pull
		if requests[i].op != wire.OpPull || p.sub != m.SubscriptionID {
			continue
		}
		first = !p.gotMessage
		p.messages, p.bytes, p.gotMessage = p.messages-1, p.bytes-int64(len(m.Key)+m.CreditSize()), true
		if p.messages >= 0 && (p.bytes >= 0 || first) {
			return true, first
		}
	}
	return false, false
}

func (c *lateConn) sub(id uint16) *lateSub {
	for _, s := range c.subs {
		if s.id == id {
			return s
		}
	}
	return nil
}

func (s *lateSub) find(p op.PartitionID) *latePartition {
	for i := range s.owned {
		if s.owned[i].partition == p {
			return &s.owned[i]
		}
	}
	return nil
}

func (l *lateWatch) onMsg(c *lateConn, m *wire.Msg) {
	s := c.sub(m.SubscriptionID)
	if s == nil {
		return
	}
	if ok, first := c.countMsg(m); ok {
		l.checkRoundRobin(s, op.PartitionID(m.Partition), first)
	} else if !l.w.Waived(PropertyPullLimits, "no MSG is beyond its PULL", c.ifIgnored()) {
		l.w.Note(PropertyPullLimits, "delivery %x is within max_msgs and max_bytes of no PULL that waits for its answer", m.DeliveryID)
	}
	if p := s.find(op.PartitionID(m.Partition)); p != nil {
		p.sent = max(p.sent, op.Sequence(m.Sequence))
		lease := l.checkSettings(s, p, m)
		l.addLease(p, m, lease)
		l.onFinishMsg(s.finish, m, lease)
	}
}

func (l *lateWatch) onNotice(c *lateConn, m *wire.Notice) {
	for _, s := range c.subs {
		if s.member != m.MemberID {
			continue
		}
		p := s.find(op.PartitionID(m.Partition))
		if p == nil {
			s.owned = append(s.owned, latePartition{})
			p = &s.owned[len(s.owned)-1]
		}
		*p = latePartition{group: op.GroupID(m.GroupID), partition: op.PartitionID(m.Partition), epoch: op.OwnershipEpoch(m.OwnershipEpoch)}
		if m.Kind == wire.NoticeRevoke {
			l.addRevoke(p)
			p.epoch = 0
		}
	}
}

// checkPull checks a waiting PULL that is the oldest request of its connection.
// It can ignore credit, because a PULL that finds no credit does not wait.
func (l *lateWatch) checkPull(c *lateConn, q *lateRequest) {
	l.checkPullServed(c, q)
	l.checkPullEnds(c, q)
}

// checkPullServed checks that a PULL does not wait while a message is available
// for its first delivery. If the node may be preparing that delivery, it is
// allowed lateMax of healthy time.
func (l *lateWatch) checkPullServed(c *lateConn, q *lateRequest) {
	s, owed := c.sub(q.pull.sub), q.owed
	q.owed = recordPlace{}
	if s == nil || l.waivesPull("no PULL waits beside a message", c, q, 0) {
		return
	}
	p, next := l.waitingPartition(s, nil)
	if p == nil {
		return
	}
	q.owed = next
	if next != owed {
		q.owedAt = l.health.Served
	}
	atWork := l.reads > 0 || l.roundWait.since != 0 || l.unfinished
	if waited := l.health.Served.Sub(q.owedAt); !atWork || waited > lateMax {
		l.fail("a PULL of member %x waits for %d ms, and partition %d has sequence %d for it: %+v",
			s.member, waited.Millis(), p.partition, next.sequence, l.node.process.Sessions().Explain(p.group, p.partition))
	}
}

// waivesPull reports whether a PULL may wait although a message is due.
func (l *lateWatch) waivesPull(check string, c *lateConn, q *lateRequest, troubles stage.Trouble) bool {
	if l.reads > 0 {
		troubles |= stage.SlowRead
	}
	if l.roundWait.since != 0 {
		troubles |= stage.SlowRound
	}
	return l.w.Waived(PropertyLate, check, l.health.If(troubles|stage.Unreadable|stage.LowOutput|stage.Refusing),
		waiver.When(q.pull.minBytes > 1, "min_bytes is above 1"), l.ifUnread(c, stage.Resume))
}

// ifUnread waives a check for span after the client last had a backlog of
// output to read.
func (l *lateWatch) ifUnread(c *lateConn, span clock.Duration) waiver.Reason {
	return waiver.When(c == nil || l.health.Served.Sub(c.fullAt) <= span, "the client had much to read")
}

// checkPullEnds checks that a PULL is answered when its wait is over.
func (l *lateWatch) checkPullEnds(c *lateConn, q *lateRequest) {
	if l.w.Waived(PropertyLate, "a PULL ends with its wait", l.health.If(stage.Unreadable|stage.SlowRead|stage.SlowRound), l.ifUnread(c, lateMax)) {
		return
	}
	wait := min(q.pull.wait, l.w.knobs.pollWaitMax)
	if i := slices.IndexFunc(c.requests.All(), func(o lateRequest) bool { return o.op != wire.OpPull }); i >= 0 && !c.paused {
		wait = min(wait, max(0, c.requests.All()[i].oldestAt.Sub(q.oldestAt))) // any other kind of request ends the wait
	}
	if late := l.health.Served.Sub(q.oldestAt) - wait; late > lateMax {
		l.fail("a PULL that may wait %d ms has no answer %d ms later", wait.Millis(), late.Millis())
	}
}

// ifReading waives a check while a message may be on its way from the disk.
func (l *lateWatch) ifReading() waiver.Reason { return waiver.When(l.reads > 0, "a read is under way") }

// waitingPartition returns one of the member's partitions in which a
// never-delivered message could be sent now, and the position of that message.
// It returns nil if there is none. It skips the partition except, which may be
// nil.
func (l *lateWatch) waitingPartition(s *lateSub, except *latePartition) (*latePartition, recordPlace) {
	v := l.node.process.Machine().View()
	for i := range s.owned {
		p := &s.owned[i]
		c, ok := l.cursor(v, p)
		next := max(c.NextFirst, p.sent+1)
		if !ok || p == except || next > c.LastSeq || !l.owns(v, s, p) {
			continue
		}
		unacked := uint64(c.Handed) + uint64(next-c.NextFirst)
		x := l.node.process.Sessions().Explain(p.group, p.partition)
		if c.Deferred > 0 { // a delayed message may have been sent, with its Deliver op not applied yet
			unacked = max(unacked, uint64(x.Out)+uint64(x.Waiting))
		}
		if unacked >= l.maxUnsettled(v, p.group) {
			continue
		}
		g, _ := v.Group(p.group)
		place := recordPlace{g.Topic, p.partition, next}
		size := l.w.log.sizes[place]
		if x.Waiting > 0 || c.Deferred > 0 { // a retry or a delayed message may be sent first
			size = l.w.log.largest
		}

		// A pending Defer or Skip op may move the cursor past the message. With
		// ORDERED, the message also waits for all earlier ones that are neither
		// in flight nor settled.
		pending := l.node.process.Pending() > 0
		delayed := l.w.delays.lastDelayed[stage.Partition(uint16(g.Topic), uint16(p.partition))] >= c.NextFirst
		switch {
		case size > x.WindowBytes, pending && (delayed || x.NextFirst > next):
		case delayed && l.w.Waived(PropertyLate, "a delayed message holds no other back", l.health.If(stage.LowDueTimes)):
		case unacked == 0:
			return p, place
		case l.waivesUnsettled(), s.ordered && (x.Waiting > 0 || pending || l.reads > 0), s.mayHaveShare(&x, size, l.w.log.largest):
		default:
			return p, place
		}
	}
	return nil, recordPlace{}
}

// waivesUnsettled reports whether the node is so short of memory that it may
// delay the first delivery of a message until earlier messages are settled.
func (l *lateWatch) waivesUnsettled() bool {
	return l.w.Waived(PropertyLate, "a message does not wait for unsettled ones", l.health.If(stage.LowMemory))
}

// mayHaveShare reports whether a partition may have used its share of the
// credit under SHARE_CREDIT, so that a message of the given size has to wait. A
// partition uses no more credit than remains free, minus a reserve for the
// other partitions. The reserve is up to a quarter of the message count, and
// the bytes of one message.
func (s *lateSub) mayHaveShare(x *session.Explain, size, largest uint64) bool {
	if !s.shares || len(s.owned) == 1 {
		return false
	}
	held := min(uint64(x.Out)*largest, x.WindowBytes)
	return x.Out+1+min(uint32(len(s.owned)), x.WindowCount/4) >= x.LeftCount || held+2*size+largest > x.LeftBytes
}

// maxUnsettled returns the lowest value of max_unsettled that the node may
// currently be applying to the group.
func (l *lateWatch) maxUnsettled(v machine.View, id op.GroupID) uint64 {
	g, _ := v.Group(id)
	return uint64(l.w.settings.since(scope{g.Topic, id}, op.SettingMaxUnsettled, l.knowsAt()).low)
}

// mayHoldExpired returns an upper bound on the expired messages that are still
// leased to the partition's owner. They count against the owner's limits until
// their deliveries end (broker.md, "Retention").
func (l *lateWatch) mayHoldExpired(v machine.View, p *latePartition) uint32 {
	c, _ := v.Cursor(p.group, p.partition)
	return uint32(min(c.Expired(), uint64(l.node.process.Sessions().Explain(p.group, p.partition).Out)))
}

// cursor returns the cursor of a partition, with the result of mayHoldExpired
// added to its unacked messages (Handed).
func (l *lateWatch) cursor(v machine.View, p *latePartition) (machine.CursorView, bool) {
	c, ok := v.Cursor(p.group, p.partition)
	if c.Expired() > 0 {
		c.Handed += l.mayHoldExpired(v, p)
	}
	return c, ok
}

// noteQueue tracks the peak of unwritten output of each client connection.
func (l *lateWatch) noteQueue(e *net.Event) {
	switch {
	case e.Kind == net.EventProgress && e.Queued > 0 && l.node.clients[e.Conn] != nil:
		l.queued[e.Conn] = max(l.queued[e.Conn], e.Queued)
	case e.Kind == net.EventProgress, e.Kind == net.EventClosed:
		delete(l.queued, e.Conn)
	}
}

// noteOutput records the trouble LowOutput if the node's memory for output may
// have run out in this turn. Only unwritten output and the turn's own sends use
// that memory.
func (l *lateWatch) noteOutput(reqs []net.Request) {
	sent := int64(0)
	for _, peak := range l.queued { // order-free: a sum
		sent += int64(peak)
	}
	for i := range reqs {
		if l.node.clients[reqs[i].Conn] != nil {
			sent += int64(len(reqs[i].Data))
		}
	}
	const alwaysSent = 64 << 10 // bytes that each connection may be sent regardless of the limit
	l.note(stage.LowOutput, sent >= l.w.knobs.outputBytes && uint64(sent)+l.w.log.largest > alwaysSent)
}

// owns reports whether the member of s still owns p, under the ownership epoch
// that it was told, and p is not being revoked.
func (l *lateWatch) owns(v machine.View, s *lateSub, p *latePartition) bool {
	o, ok := v.Owner(p.group, p.partition)
	return ok && o.Epoch == p.epoch && uint64(o.Member) == s.member && !o.Revoking
}

// checkRetries looks for PULLs that still wait long after a message's backoff
// or delay has ended. The end of a delay may need a commit.
func (l *lateWatch) checkRetries(v machine.View) {
	for _, c := range l.conns {
		if c.ignored || c.requests.Len() == 0 || c.requests.First().op != wire.OpPull {
			continue
		}
		q := c.requests.First()
		s := c.sub(q.pull.sub)
		var troubles stage.Trouble
		if l.applied.turn < q.turn { // the previous PULL may have received the message
			troubles = stage.SlowCommit
		}
		if s == nil || l.waivesPull("no PULL misses a retry or a delayed message", c, q, troubles) || !l.missesRetry(v, s) {
			q.overdueAt, q.overdueTurn = 0, 0
			continue
		}
		if q.overdueAt == 0 {
			q.overdueAt = l.health.Served
		}
		if late := l.health.Served.Sub(q.overdueAt); l.isOver(late, &q.overdueTurn) {
			l.fail("a PULL of member %x waits, though the backoff or delay of a message is over since %d ms", s.member, late.Millis())
		}
	}
}

// missesRetry reports whether one of the member's partitions has a message that
// is due for redelivery. In a plan with delays it also looks for a delayed
// message that is due for its first delivery.
func (l *lateWatch) missesRetry(v machine.View, s *lateSub) bool {
	now := l.logTime(v)
	for i := range s.owned {
		p := &s.owned[i]
		if !l.owns(v, s, p) {
			continue
		}
		c, _ := v.Cursor(p.group, p.partition)
		due, holds := l.w.delays.used && l.missesFirst(v, p, now) && !(s.ordered && c.Handed > 0), l.mayHoldExpired(v, p) > 0
		for d, ok := v.NextDelivery(p.group, p.partition, 0); ok; d, ok = v.NextDelivery(p.group, p.partition, d.Sequence) {
			due = due || d.State == machine.DeliveryWaiting && d.Due <= now
			holds = holds || d.State == machine.DeliveryOut
		}
		x, largest := l.node.process.Sessions().Explain(p.group, p.partition), l.w.log.largest
		if due && !(holds && s.mayHaveShare(&x, largest, largest)) {
			return true
		}
	}
	return false
}

// logTime returns a close lower bound on log time.
func (l *lateWatch) logTime(v machine.View) op.LogMillis {
	_, _, at := v.Applied()
	return at + op.LogMillis(l.mono.Sub(l.appliedAt).Millis())
}

// leaderTime returns the log time that a leader would give to an op now. That
// is ahead of logTime by as long as a commit takes.
func (l *lateWatch) leaderTime(v machine.View) op.LogMillis {
	if l.proposedTime == 0 {
		return l.logTime(v)
	}
	return max(l.logTime(v), l.proposedTime+op.LogMillis(l.mono.Sub(l.proposedAt).Millis())+1)
}

// passedOverMax is the number of consecutive PULLs that may skip a partition
// that has a message.
const passedOverMax = 2

// checkRoundRobin checks that a member's partitions are served round-robin. It
// is called for each MSG, with its partition p and whether it is the first MSG
// of its PULL. A partition must not wait while PULL after PULL returns only
// another partition. Exceptions are a partition whose next record exceeds its
// credit or is not in memory, and one that has just changed its owner.
func (l *lateWatch) checkRoundRobin(s *lateSub, p op.PartitionID, first bool) {
	if p != s.lastPartition {
		s.lastPartition, s.passedOver = p, 0
		return
	}
	if !first || s.passedAt == l.health.Served { // count once per turn: a disk read starts only when the turn ends
		return
	}
	s.passedAt = l.health.Served
	var troubled, reading waiver.Reason
	waiting, _ := l.waitingPartition(s, s.find(p))
	if waiting != nil {
		troubled = l.health.If(stage.Unreadable | stage.LowOutput)
		reading = waiver.When(l.node.process.Sessions().Explain(waiting.group, waiting.partition).Reading || l.mayBeLoading(waiting), "a read is under way")
	}
	if l.w.Waived(PropertyRoundRobin, "no partition is passed over", troubled, reading) || waiting == nil {
		s.passedOver = 0
	} else if s.passedOver++; s.passedOver > passedOverMax {
		l.w.Note(PropertyRoundRobin, "%d PULLs of member %x brought only partition %d, while another one had a message for it", s.passedOver, s.member, p)
	}
}

// mayBeLoading reports whether a partition may still be loading the unacked
// messages of its earlier owners. That can take several turns.
func (l *lateWatch) mayBeLoading(p *latePartition) bool {
	c, _ := l.node.process.Machine().View().Cursor(p.group, p.partition)
	return c.Handed > 0 && p.sent+1 < c.NextFirst
}

// delayTime returns a close lower bound on the clock that delays use: log time
// plus downtime.
func (l *lateWatch) delayTime(v machine.View) op.LogMillis {
	return l.logTime(v) + v.Delays().Downtime()
}

// missesFirst reports whether a partition has a message that is due and was
// never delivered.
func (l *lateWatch) missesFirst(v machine.View, p *latePartition, now op.LogMillis) bool {
	g, _ := v.Group(p.group)
	c, _ := l.cursor(v, p)
	if c.Deferred > 0 {
		l.w.Coverage.Reach("sim.deferred")
	}
	if c.Handed > 0 && l.waivesUnsettled() ||
		l.w.Waived(PropertyLate, "a delayed message is not missed", l.w.model.ifRolledBack()) {
		return false
	}
	if uint64(c.Handed) >= v.GroupSetting(p.group, op.SettingMaxUnsettled, wire.MaxUnsettled) {
		return false
	}
	for _, m := range l.w.delays.dueBy[stage.Partition(uint16(g.Topic), uint16(p.partition))] {
		if m.Sequence <= c.Floor || m.Sequence > c.LastSeq || m.Due >= now+v.Delays().Downtime() || m.Sequence > c.NextFirst && l.health.If(stage.LowDueTimes) != "" {
			continue
		}
		if _, unacked := v.Delivery(p.group, p.partition, m.Sequence); !unacked && !v.Settled(p.group, p.partition, m.Sequence) {
			return true
		}
	}
	return false
}

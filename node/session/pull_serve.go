package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// serving is one PULL that is being served, and its result.
type serving struct {
	m    *member
	pull *pull

	code      wire.Code // the code of the response
	text      string    // the error message of the response
	sent      sentSoFar
	short     bool      // the next message fits the window but not the balance
	next      uint64    // if short is set, the size of the message that did not fit
	oversized uint64    // size of the first message that is larger than the window, 0: none
	reading   bool      // a record is being read
	refused   wire.Code // why the node refused an op of this PULL, or CodeOK
	deferring int       // how much of the turn's work budget for reassignment this PULL has spent on Defer and Skip ops

	unconfirmed bool // the first message waits for a majority to confirm this leader

	logNow  op.LogMillis
	retryAt clock.Instant // when to serve the PULL again, because a message may have become due

	run   deliveryRun
	taken []takenMessage // the state of each message before it joined the current deliveryRun, for a rollback
}

// sentSoFar counts the messages and bytes that have been sent for one PULL.
type sentSoFar struct {
	messages int
	bytes    int // keys, values and headers
	frames   int // bytes of MSG frames
}

// verdict says how a PULL continues after it has examined a message or a
// partition.
type verdict uint8

const (
	proceed       verdict = iota
	skipPartition         // continue with the member's next partition
	endPull
)

// serve sends the due messages for the PULL p. It reports whether the PULL has
// to keep waiting. If not, ps.serving has the response.
func (ps *pulls) serve(m *member, p *pull) (waits bool) {
	v := &ps.serving
	*v = serving{m: m, pull: p, logNow: ps.broker.LogTime(), retryAt: clock.Never, taken: v.taken[:0]}
	if b := m.balance(); b.count == 0 || b.bytes == 0 && !m.sharesCredit {
		v.code = wire.CodeNoCredit
		return false
	}
	v.oversized = ps.oversizedSince(m, oversizedDelay)
	if v.oversized > 0 {
		v.code = wire.CodeMessageExceedsCredit
		return false
	}
	mustAnswer := p.mustAnswer || ps.now >= p.deadline
	if p.minBytes > 1 && !mustAnswer && !ps.enoughIsDue(m, p) {
		p.retryAt = v.retryAt
		return true
	}
	first := m.nextPartition()
	next := proceed
	for k := 0; k < len(m.partitions) && next != endPull; k++ {
		ps.work.Visit(1)
		next = ps.servePartition(m.partitions[(first+k)%len(m.partitions)])
	}
	if m.sharesCredit && (v.short || next != endPull) {
		if m.reserved > v.next { // less credit is reserved now, so other partitions may continue
			v.retryAt = ps.now
		}
		m.reserved = v.next
	}
	p.retryAt = v.retryAt
	return ps.conclude(mustAnswer)
}

// conclude chooses the PULL's response after all due messages have been sent,
// and stores it in ps.serving. It reports whether the PULL has to keep waiting
// instead.
func (ps *pulls) conclude(mustAnswer bool) (waits bool) {
	v := &ps.serving
	switch {
	case v.sent.messages > 0:
		v.m.shortSince = 0
	case v.unconfirmed:
		return true
	case v.short:
		v.code = wire.CodeNoCredit
		if v.m.isShortFor(shortDelay) {
			v.code = wire.CodeMessageExceedsCredit
			v.oversized = v.next
		}
	case v.reading && v.refused == wire.CodeOK:
		return true
	case v.oversized > 0:
		v.code = wire.CodeMessageExceedsCredit
	case v.refused == wire.CodeBackpressure:
		v.code = v.refused
	case v.refused != wire.CodeOK && !mustAnswer:
		v.pull.retryAt = min(v.pull.retryAt, ps.now.Add(retryPause))
		return true
	case v.pull.maxMsgs == 0:
	case !mustAnswer:
		return true
	default:
		if gp := v.m.unreadablePartition(); gp != nil && ps.staysUnreadable(gp) {
			v.code, v.text = wire.CodeInternal, ps.broker.Unreadable(gp.group.topic, gp.part, gp.unreadable)
		}
	}
	return false
}

// staysUnreadable looks up the record gp.unreadable again, and reports whether
// it still cannot be read. It may have been repaired since the last try.
func (ps *pulls) staysUnreadable(gp *groupPartition) bool {
	_, found := ps.broker.Record(gp.group.topic, gp.part, gp.unreadable)
	if found == LookupHit {
		gp.unreadable = 0
	}
	return found != LookupHit && found != LookupPending
}

// nextPartition returns where a PULL begins in m.partitions: after the
// partition that was served last.
func (m *member) nextPartition() int {
	first := 0
	for first < len(m.partitions) && int(m.partitions[first].part) <= m.lastServed {
		first++
	}
	return first
}

// servePartition sends the due messages of one partition: redeliveries, then
// first deliveries.
func (ps *pulls) servePartition(gp *groupPartition) verdict {
	if !gp.delivering() {
		return proceed
	}
	v := &ps.serving
	before := v.sent.messages
	v.run = deliveryRun{}
	next := ps.redeliver(gp)
	for next == proceed && gp.loading && ps.deliveries.load(gp) {
		next = ps.redeliver(gp)
	}
	if next == proceed && !gp.loading {
		next = ps.deliverFirst(gp)
	}
	if !ps.endRun(gp) {
		next = endPull
	}
	if v.sent.messages > before {
		v.m.lastServed = int(gp.part)
	}
	return next
}

// How long a redelivery is postponed, in milliseconds of log time: while its
// ACK or NACK is not applied yet, and while its record cannot be read.
const (
	settlingPause   = 100
	unreadablePause = 1000
)

// redeliver sends the messages of gp whose redelivery is due.
func (ps *pulls) redeliver(gp *groupPartition) verdict {
	ds, v := ps.deliveries, &ps.serving
	for len(gp.due) > 0 {
		i := gp.due[0]
		msg := ds.messages.at(i)
		if msg.at > int64(v.logNow) {
			if msg.at != never {
				v.retryAt = min(v.retryAt, ps.instantOf(op.LogMillis(msg.at)))
			}
			return proceed
		}
		if msg.flags&msgSettling != 0 {
			// An ACK or NACK arrived after the lease had ended. Its op precedes
			// any new Deliver in the log, so a MSG now could be for a settled
			// message.
			ds.postpone(i, v.logNow+settlingPause)
			continue
		}
		if msg.seq == gp.passedOver && ps.passesAgain(gp) {
			return skipPartition
		}
		rec, found := ps.broker.Record(gp.group.topic, gp.part, msg.seq)
		switch found {
		case LookupHit:
			if gp.unreadable == msg.seq {
				gp.unreadable = 0
			}
			if ps.isDoomed(gp, &rec) {
				ds.postpone(i, v.logNow+unreadablePause)
				continue
			}
		case LookupPending:
			gp.reading = true
			v.reading = true
			// New messages must not overtake this redelivery. If the partition
			// has moved, its previous owner may never have started on the
			// message.
			return skipPartition
		default: // the record is unreadable, but a repair may restore it
			ds.postpone(i, v.logNow+unreadablePause)
			gp.unreadable = msg.seq
			ps.stats.Unreadable++
			continue
		}
		if next := ps.fits(gp, &rec); next != proceed {
			return next
		}
		if !ps.joinRun(gp, msg.seq) {
			return endPull
		}
		v.taken = append(v.taken, takenMessage{index: i, delivery: msg.delivery, at: msg.at, flags: msg.flags, size: msg.size})
		gp.due.remove(i, &ds.messages)
		ps.send(gp, i, &rec)
	}
	return proceed
}

// deliverFirst sends first deliveries: deferred messages that are due, then
// the others in log order.
func (ps *pulls) deliverFirst(gp *groupPartition) verdict {
	v, topic := &ps.serving, gp.group.topic
	last := ps.view.LastSeq(topic, gp.part)
	for delays := ps.dueTimes() > 0; delays || gp.nextFirst <= last; {
		d := machine.Delayed{Sequence: gp.nextFirst}
		if delays {
			var next verdict
			if d, next = ps.findFirst(gp, last); next != proceed {
				return next
			}
		}
		waits := ps.firstWaits(gp)
		gp.lacksMemory = waits && !gp.blockedByUnsettled()
		if gp.lacksMemory {
			v.retryAt = min(v.retryAt, ps.now.Add(groupsPause))
		}
		if waits {
			return proceed
		}
		if d.Sequence == gp.passedOver && ps.passesAgain(gp) {
			return skipPartition
		}
		rec, found := ps.broker.Record(topic, gp.part, d.Sequence)
		switch found {
		case LookupHit:
		case LookupPending:
			gp.reading = true
			v.reading = true
			return skipPartition
		default:
			if gp.unreadable != d.Sequence {
				gp.unreadable = d.Sequence
				ps.stats.Unreadable++
			}
			v.retryAt = min(v.retryAt, ps.now.Add(unreadablePause*clock.Millisecond))
			return skipPartition
		}
		gp.unreadable = 0
		isDoomed := ps.isDoomed(gp, &rec)
		if isDoomed && d.Due != 0 { // a deferred message cannot be skipped, so wait until it is removed
			return skipPartition
		}
		if d.Due == 0 && (isDoomed || ps.skipsCopy(gp, &rec)) {
			if next := ps.skipFirst(gp); next != proceed {
				return next
			}
			continue
		}
		if next := ps.fits(gp, &rec); next != proceed {
			return next
		}
		if !ps.joinRun(gp, d.Sequence) {
			return endPull
		}
		i, _ := ps.deliveries.add(gp, d.Sequence)
		v.taken = append(v.taken, takenMessage{index: i, first: true, at: int64(d.Due)})
		if d.Due != 0 {
			gp.ensureDeferrals().sent = d
		} else {
			ps.advanceFirst(gp, 1)
		}
		ps.send(gp, i, &rec)
	}
	return proceed
}

// passesOver reports whether the PULL must skip gp because its next message, of
// value bytes, exceeds the partition's share of the credit or the whole credit
// window. Other partitions are still served.
func (ps *pulls) passesOver(gp *groupPartition, value uint64) bool {
	v := &ps.serving
	if !gp.withinShare(value) {
		return true
	}
	if value <= v.m.creditWindow.bytes {
		return false
	}
	if v.oversized == 0 {
		v.oversized = value
	}
	if gp.oversizedSince == 0 {
		gp.oversizedSince = ps.now
	}
	return true
}

// passesAgain reports whether the message gp.passedOver, which a PULL has
// skipped for its size, must be skipped again. It uses the remembered size
// instead of looking up the record. Otherwise the records of many partitions
// would evict each other from the cache, and the PULL would wait for reads
// forever.
func (ps *pulls) passesAgain(gp *groupPartition) bool {
	return !ps.serving.hasAll() && ps.passesOver(gp, uint64(gp.passedBytes))
}

// hasAll reports whether the PULL was sent as many messages as it may get.
func (v *serving) hasAll() bool { return v.sent.messages >= min(int(v.pull.maxMsgs), pullMessagesMax) }

// hasRoomFor reports whether the PULL's limits in bytes allow one more message.
func (v *serving) hasRoomFor(size int) bool {
	// The first message is always sent. Otherwise a large one would block its
	// partition forever.
	if v.sent.messages == 0 {
		return true
	}
	if uint64(v.sent.bytes+size) > uint64(v.pull.maxBytes) {
		return false
	}
	return v.sent.frames+size+wire.MaxMsgOverhead <= conn.PullBytesMax
}

// fits returns proceed if rec may be sent now, within the limits of the PULL
// and of the member's credit. Otherwise it says whether to skip the partition
// or to end the PULL.
func (ps *pulls) fits(gp *groupPartition, rec *format.Record) verdict {
	v := &ps.serving
	m := v.m
	value := uint64(ps.creditSize(m.conn, rec))
	size := len(rec.Key) + int(value)
	b := m.balance()
	switch {
	case v.hasAll():
		return endPull
	case ps.passesOver(gp, value):
		gp.passedOver = rec.Sequence
		gp.passedBytes = uint32(value)
		return skipPartition
	case b.count == 0 || value > b.bytes:
		v.short = true
		v.next = value
		return endPull
	case !v.hasRoomFor(size):
		return endPull
	case !m.conn.MaySend(size):
		v.retryAt = min(v.retryAt, ps.now.Add(retryPause))
		return skipPartition
	case ps.awaitsRound():
		return endPull
	}
	gp.oversizedSince = 0
	return proceed
}

// skipsCopy reports whether a record was redriven for a group other than the
// partition's, or a replay has superseded it (broker.md, "Dead letters").
func (e *env) skipsCopy(gp *groupPartition, rec *format.Record) bool {
	only := rec.OnlyGroup()
	if only == nil {
		return false
	}
	g, _ := e.view.Group(gp.group.id)
	return g.Name != string(only) || e.view.IsSuperseded(g.ID, gp.part, rec.Sequence, rec.Original())
}

// advanceFirst raises gp.nextFirst by n messages, and then past any records
// that retention has removed. Apply moves the group's cursor in the same way.
func (e *env) advanceFirst(gp *groupPartition, n int) {
	gp.nextFirst = e.view.Retention().GapSet(gp.group.topic, gp.part).Skip(gp.nextFirst + op.Sequence(n))
}

// skipFirst proposes a Skip op that moves the group past the message at
// nextFirst without delivering it. Skipping takes no credit, so credit cannot
// limit it. Like a Defer, it counts against the turn's work budget for
// reassignment instead.
func (ps *pulls) skipFirst(gp *groupPartition) verdict {
	v, budget := &ps.serving, &ps.deliveries.reassignment
	if budget.left <= v.deferring {
		budget.waiting = append(budget.waiting, gp.index)
		return skipPartition
	}
	// The Deliver of the earlier messages must precede the Skip in the log.
	if !ps.endRun(gp) {
		return endPull
	}
	ps.proposal = op.Op{Kind: op.KindSkip, Group: gp.group.id, Partition: gp.part, Sequence: gp.nextFirst, Last: gp.nextFirst, Ownership: gp.epoch}
	v.refused = ps.propose(Ref{})
	if v.refused != wire.CodeOK {
		return endPull
	}
	ps.work.Visit(1)
	budget.left--
	v.deferring++
	ps.advanceFirst(gp, 1)
	return proceed
}

// deliveryRun is a run of contiguous sequences of one partition that are sent
// together. One Deliver op records it, in the turn in which it is sent. If that
// op is refused, the run is rolled back and its MSG frames never leave.
//
// Invariant 1: the deliveries of a run have contiguous ids, like their
// sequences.
type deliveryRun struct {
	first    op.Sequence
	delivery op.DeliveryID // the delivery id of the first message
	count    uint32

	// The state before the run, which a rollback restores.
	output     int // length of the connection's output
	sentSoFar  sentSoFar
	taken      credit // member.taken
	sent       credit // member.sent
	deliveries uint64 // idCounter.deliveries
}

// takenMessage is the state of an unsettled message before it was added to a
// deliveryRun. A rollback restores it if the run's Deliver op is refused.
type takenMessage struct {
	index    uint32
	first    bool // this is a first delivery, so a rollback removes the message's entry
	delivery op.DeliveryID
	at       int64 // unsettled.at; for a first delivery, the due time if it was deferred, else 0
	flags    uint8
	size     uint32
}

// joinRun prepares to send seq. If seq does not directly follow the current run
// of deliveries, joinRun proposes that run's Deliver and starts a new run. It
// returns false if the PULL has to end.
func (ps *pulls) joinRun(gp *groupPartition, seq op.Sequence) bool {
	v := &ps.serving
	hasID := ps.ids.deliveries < idsMax
	if v.run.count > 0 && seq == v.run.first+op.Sequence(v.run.count) && hasID {
		return true
	}
	if !ps.endRun(gp) {
		return false
	}
	if !hasID {
		v.refused = wire.CodeBackpressure // delivery ids have run out, so the node will start a new leader epoch
		return false
	}
	v.taken = v.taken[:0]
	v.run = deliveryRun{
		first: seq, delivery: op.DeliveryID(op.MakeID(ps.ids.epoch, ps.ids.deliveries+1)),
		output: len(v.m.conn.Output()), sentSoFar: v.sent, taken: v.m.taken, sent: v.m.sent, deliveries: ps.ids.deliveries,
	}
	return true
}

// send appends the MSG for message i, which joinRun has added to the current
// deliveryRun, and begins its lease.
func (ps *pulls) send(gp *groupPartition, i uint32, rec *format.Record) {
	v := &ps.serving
	m, c := v.m, v.m.conn
	msg := ps.deliveries.messages.at(i)
	ps.ids.deliveries++
	msg.delivery = v.run.delivery + op.DeliveryID(v.run.count)
	v.run.count++
	msg.flags = 0
	msg.size = uint32(ps.creditSize(c, rec))
	size := len(rec.Key) + int(msg.size)
	if msg.attempts < 1<<16-1 {
		msg.attempts++
	}
	out := c.Reserve(wire.MaxMsgOverhead + size)
	v.sent.frames += c.SendMessage(ps.appendMsg(out, gp, msg, rec))
	v.sent.messages++
	v.sent.bytes += size
	m.sent.add(msg.size)
	m.taken.add(msg.size)
	ps.deliveries.lease(i)
	ps.work.Visit(1)
	ps.work.Copy(size)
}

// appendMsg appends the MSG of one delivery.
func (ps *pulls) appendMsg(b []byte, gp *groupPartition, msg *unsettled, rec *format.Record) []byte {
	m := wire.Msg{
		SubscriptionID: gp.owner.subID, TopicID: uint16(gp.group.topic), Partition: uint16(gp.part), Sequence: uint64(msg.seq),
		DeliveryID: uint64(msg.delivery), Attempt: msg.attempts, OwnershipEpoch: uint64(gp.epoch),
	}
	ps.setContent(&m, gp.owner.conn, rec)
	gp.owner.tellSettings(&m)
	if msg.attempts > 1 {
		m.Flags |= wire.FlagMsgRedelivered
		if ps.isSuspect(gp, msg.seq) {
			m.Flags |= wire.FlagMsgSuspect
		}
	}
	return m.Append(b)
}

// endRun proposes one Deliver op for the current run of consecutive messages.
// If the op is refused, endRun takes their MSGs back and returns false.
func (ps *pulls) endRun(gp *groupPartition) bool {
	v := &ps.serving
	if v.run.count == 0 {
		return true
	}
	assert(int(v.run.count) == len(v.taken), "delivery run invariant 1: a message is counted that was not taken")
	ps.proposal = op.Op{
		Kind: op.KindDeliver, Group: gp.group.id, Partition: gp.part, Count: v.run.count,
		Sequence: v.run.first, Delivery: v.run.delivery, Ownership: gp.epoch,
	}
	code := ps.propose(Ref{})
	if code != wire.CodeOK {
		v.refused = code
		ps.rollBack(gp)
		return false
	}
	ps.stats.Messages += uint64(v.run.count)
	v.run = deliveryRun{}
	return true
}

// rollBack undoes a run whose Deliver was refused.
func (ps *pulls) rollBack(gp *groupPartition) {
	ds, v := ps.deliveries, &ps.serving
	for k := len(v.taken) - 1; k >= 0; k-- {
		t := v.taken[k]
		msg := ds.messages.at(t.index)
		if t.first {
			gp.undoFirst(msg.seq, op.LogMillis(t.at))
			ds.remove(t.index)
			continue
		}
		ds.endLease(t.index)
		msg.state = msgWaiting
		msg.delivery = t.delivery
		msg.at = t.at
		msg.flags = t.flags
		msg.size = t.size
		msg.attempts--
		gp.due.push(t.index, &ds.messages)
	}
	m, b := v.m, &v.run
	v.sent = b.sentSoFar
	m.taken = b.taken
	m.sent = b.sent
	ps.ids.deliveries = b.deliveries
	m.conn.Unsend(b.output)
	v.taken = v.taken[:0]
	v.run = deliveryRun{}
}

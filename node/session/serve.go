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

	code      wire.Code // of the answer
	text      string    // of the answer
	sent      sentSoFar
	short     bool      // the next message fits the window but not the balance
	next      uint64    // size of that message
	oversized uint64    // size of the first message that is larger than the window, 0: none
	reading   bool      // a record is being read
	refused   wire.Code // of a Deliver
	deferring int       // units of the reassignment budget that it has used for Defers

	unconfirmed bool // a message waits for a round

	logNow  op.LogMillis
	retryAt clock.Instant // when something else may become due

	run   deliveryRun
	taken []takenMessage // by the run
}

// sentSoFar counts what a PULL was sent.
type sentSoFar struct {
	messages int
	bytes    int // keys, values and headers
	frames   int // bytes of MSG frames
}

// verdict is what a PULL does after a message or a partition was looked at.
type verdict uint8

const (
	proceed       verdict = iota
	skipPartition         // others may have something
	endPull
)

// serve sends a PULL what is due. It reports whether the PULL has to wait;
// otherwise ps.serving has the answer.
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
		if m.reserved > v.next { // others were held back for a message that is gone
			v.retryAt = ps.now
		}
		m.reserved = v.next
	}
	p.retryAt = v.retryAt
	return ps.conclude(mustAnswer)
}

// conclude decides on the answer once everything that is due was sent. It
// reports whether the PULL has to wait.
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

// staysUnreadable reports whether the unreadable record is still unreadable. It
// may have been repaired while its message waits for another try.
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

// servePartition sends what is due of one partition: redeliveries, then first
// deliveries.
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
// ACK or NACK is in the log's queue, and while its record cannot be read.
const (
	settlingPause   = 100
	unreadablePause = 1000
)

// redeliver sends what is due again.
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
			// The ACK came after the lease ended. It precedes every Deliver in
			// the log, so a MSG now would be for a message that is settled.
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
		case LookupPending:
			gp.reading = true
			v.reading = true
			// If the partition has moved, its last owner may not have started
			// what is due again. New messages must not overtake that.
			return skipPartition
		default: // it may be repaired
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
		if d.Due == 0 && ps.isForOtherGroup(gp, &rec) {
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

// passesOver reports whether the next message of a partition has to wait
// because of the size of its value, while other partitions go on.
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

// passesAgain reports whether fits would pass over gp.passedOver once more. It
// does not look up the record. The records of many partitions would evict each
// other from the cache, and the PULL would wait for reads for ever.
func (ps *pulls) passesAgain(gp *groupPartition) bool {
	return !ps.serving.hasAll() && ps.passesOver(gp, uint64(gp.passedBytes))
}

// hasAll reports whether the PULL was sent as many messages as it may get.
func (v *serving) hasAll() bool { return v.sent.messages >= min(int(v.pull.maxMsgs), pullMessagesMax) }

// hasRoomFor reports whether the PULL's limits in bytes allow one more message.
func (v *serving) hasRoomFor(size int) bool {
	// The first message always goes. Otherwise a large one would block its
	// partition for ever.
	if v.sent.messages == 0 {
		return true
	}
	if uint64(v.sent.bytes+size) > uint64(v.pull.maxBytes) {
		return false
	}
	return v.sent.frames+size+wire.MaxMsgOverhead <= conn.PullBytesMax
}

// fits returns proceed if a message may be sent now, within the limits of the
// PULL and of the member's credit; otherwise what the PULL does instead.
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

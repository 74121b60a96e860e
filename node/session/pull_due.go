package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// dueCounter counts the messages that a PULL could be sent now. It stops once
// they reach the PULL's min_bytes, or a limit that would end the PULL earlier.
type dueCounter struct {
	ps       *pulls
	messages uint64 // found so far
	bytes    uint64 // the total size of the messages found
	seen     int    // the messages examined, including those that did not count
	pending  bool   // the record of the last examined message is still being read

	messagesEnough uint64
	bytesEnough    uint64
}

// Limits of counting. A PULL that finds countMax messages has enough, whatever
// its min_bytes. Messages may become due one by one, so a PULL pauses between
// counts. The pause grows with the number of messages counted.
const (
	countMax   = 4096
	countPause = 2 * clock.Microsecond // the pause per counted message
)

// enoughIsDue reports whether the due messages reach the PULL's min_bytes, or a
// limit that would end the PULL earlier.
func (ps *pulls) enoughIsDue(m *member, p *pull) bool {
	v := &ps.serving
	if ps.now < p.countAt && p.readyBytes < uint64(p.minBytes) {
		v.retryAt = min(v.retryAt, p.countAt)
		return false
	}
	b := m.balance()
	c := dueCounter{
		ps: ps, messagesEnough: min(uint64(p.maxMsgs), b.count),
		bytesEnough: min(uint64(p.minBytes), uint64(p.maxBytes), b.bytes),
	}
	ps.work.Visit(len(m.partitions))
	for _, gp := range m.partitions {
		if !gp.delivering() || !gp.withinShare(0) {
			continue
		}
		for gp.loading && ps.deliveries.load(gp) {
		}
		if c.countDue(gp, 0) || !gp.loading && c.countNew(gp) {
			return true
		}
	}
	p.readyBytes = c.bytes
	p.countAt = ps.now.Add(clock.Duration(c.seen) * countPause)
	return false
}

// add counts the message seq of gp, and reports whether the PULL now has enough
// messages to stop waiting.
func (c *dueCounter) add(gp *groupPartition, seq op.Sequence) bool {
	c.seen++
	c.ps.work.Visit(1)
	rec, found := c.ps.broker.Record(gp.group.topic, gp.part, seq)
	if found == LookupHit {
		c.messages++
		c.bytes += uint64(rec.ContentSize())
	}
	c.pending = found == LookupPending
	if c.pending {
		c.ps.serving.reading = true
	}
	return c.messages >= c.messagesEnough || c.bytes >= c.bytesEnough || c.seen >= countMax
}

// countDue counts the due redeliveries in the subtree of gp.due at heapIndex,
// and reports whether the PULL has enough messages. If a message is not due,
// neither are its children in the heap.
func (c *dueCounter) countDue(gp *groupPartition, heapIndex int) bool {
	if heapIndex >= len(gp.due) {
		return false
	}
	v, msg := &c.ps.serving, c.ps.deliveries.messages.at(gp.due[heapIndex])
	if msg.at > int64(v.logNow) {
		if msg.at != never {
			v.retryAt = min(v.retryAt, c.ps.instantOf(op.LogMillis(msg.at)))
		}
		return false
	}
	return c.add(gp, msg.seq) || c.countDue(gp, 2*heapIndex+1) || c.countDue(gp, 2*heapIndex+2)
}

// countNew counts the messages of gp that were never delivered, and stops at
// the first whose record is still being read. It reports whether the PULL has
// enough messages.
func (c *dueCounter) countNew(gp *groupPartition) bool {
	c.pending = false
	last, delays := c.ps.view.LastSeq(gp.group.topic, gp.part), c.ps.dueTimes() > 0
	if delays {
		if d, _ := c.ps.findFirst(gp, last); d.Sequence == 0 {
			return false
		}
		if c.countDeferred(gp) {
			return true
		}
	}
	gaps := c.ps.view.Retention().GapSet(gp.group.topic, gp.part)
	for seq := gp.nextFirst; seq <= last && !c.pending; seq = gaps.Skip(seq + 1) {
		due := !delays || !c.skips(gp, seq)
		enough := due && c.add(gp, seq)
		if enough || c.seen >= countMax {
			return true
		}
	}
	return false
}

// nextDue returns the bytes of credit that the next message of gp needs. due
// says whether there is a message to deliver. known says whether size is valid,
// which it is not if the record has yet to be read, for example.
func (ps *pulls) nextDue(gp *groupPartition) (size uint64, due, known bool) {
	if !gp.delivering() {
		return 0, false, false
	}
	topic := gp.group.topic
	first := ps.peekFirst(gp, ps.view.LastSeq(topic, gp.part), ps.broker.LogTime()).Sequence
	seq := first
	if gp.loading && len(gp.due) == 0 {
		return 0, true, false
	}
	if len(gp.due) > 0 {
		msg := ps.deliveries.messages.at(gp.due[0])
		if msg.at <= int64(ps.broker.LogTime()) && msg.flags&msgSettling == 0 {
			seq = msg.seq
		}
	}
	if seq == 0 || seq == first && ps.firstWaits(gp) {
		return 0, false, false
	}
	if seq == gp.passedOver {
		return uint64(gp.passedBytes), true, true
	}
	rec, found := ps.broker.Record(topic, gp.part, seq)
	if ps.skipsCopy(gp, &rec) {
		return 0, true, false // this record will be skipped, and the size of the next is unknown
	}
	return uint64(ps.creditSize(gp.owner.conn, &rec)), found == LookupHit || found == LookupPending, found == LookupHit
}

// oversizedNext returns the size of the member's next message if that exceeds
// window, and otherwise 0. A PULL skips a partition whose next message is too
// large, so such a message counts as the next one only if no other partition
// may have a message that fits.
func (ps *pulls) oversizedNext(m *member, window credit) uint64 {
	need := uint64(0)
	ps.work.Visit(len(m.partitions))
	first := m.nextPartition()
	for k := range m.partitions {
		gp := m.partitions[(first+k)%len(m.partitions)]
		switch size, due, known := ps.nextDue(gp); {
		case !due:
		case !known || size <= window.bytes:
			return 0
		case need == 0:
			need = size
		}
	}
	return need
}

// oversizedSince returns the size of a message that exceeds the credit window
// and has blocked its partition for at least d, or 0 if there is none. Other
// partitions may have been served in that time. It reports the same message
// again only after another d.
func (ps *pulls) oversizedSince(m *member, d clock.Duration) uint64 {
	ps.work.Visit(len(m.partitions))
	for _, gp := range m.partitions {
		if gp.oversizedSince == 0 || ps.now.Sub(gp.oversizedSince) < d {
			continue
		}
		switch size, due, known := ps.nextDue(gp); {
		case !due || known && size <= m.creditWindow.bytes: // the oversized message was settled meanwhile
			gp.oversizedSince = 0
		case known:
			gp.oversizedSince = ps.now
			return size
		}
	}
	return 0
}

// unreadablePartition returns the member's first partition if all its
// partitions are blocked by unreadable records, and otherwise nil. The PULL
// then gets an error, because it would otherwise stay empty forever. As long as
// one partition can deliver, damage in another does not stop the member.
func (m *member) unreadablePartition() (first *groupPartition) {
	for _, gp := range m.partitions {
		if !gp.delivering() {
			continue
		}
		if gp.loading || gp.unreadable == 0 || !gp.leased.empty() {
			return nil
		}
		if first == nil {
			first = gp
		}
	}
	return first
}

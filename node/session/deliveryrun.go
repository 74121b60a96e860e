package session

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// deliveryRun is a run of contiguous sequences of one partition that are sent
// together. One Deliver op records it, in the turn in which it is sent. If that
// op is refused, the run is rolled back and its MSG frames never leave.
//
// Invariant 1: the deliveries of a run have contiguous ids, like their
// sequences.
type deliveryRun struct {
	first    op.Sequence
	delivery op.DeliveryID // of the first
	count    uint32

	// What the run is rolled back to.
	output     int // length of the connection's output
	sentSoFar  sentSoFar
	taken      credit // of the member
	sent       credit // of the member
	deliveries uint64 // of idCounter
}

// takenMessage is the state of an unsettled message before it joined a run, for
// a rollback.
type takenMessage struct {
	index    uint32
	first    bool // it is a first delivery: there was nothing before
	delivery op.DeliveryID
	at       int64 // of a first delivery: when it was due if it was deferred, else 0
	flags    uint8
	size     uint32
}

// joinRun makes seq the next sequence of the run, or begins another run with
// it. It returns false if the PULL has to end.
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
		v.refused = wire.CodeBackpressure // the node begins a new leader epoch
		return false
	}
	v.taken = v.taken[:0]
	v.run = deliveryRun{
		first: seq, delivery: op.DeliveryID(op.MakeID(ps.ids.epoch, ps.ids.deliveries+1)),
		output: len(v.m.conn.Output()), sentSoFar: v.sent, taken: v.m.taken, sent: v.m.sent, deliveries: ps.ids.deliveries,
	}
	return true
}

// send appends the MSG of a message that joined the run, and begins its lease.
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

// endRun proposes the Deliver of the run. If it is refused, endRun rolls the
// run back and returns false.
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

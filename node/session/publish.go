package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// publish executes PUB. What the applied state decides for good is answered at
// once; everything else becomes an op.
func (ts *topics) publish(r request, payload []byte) {
	var m wire.Pub
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if code := m.CheckProducer(); code != wire.CodeOK {
		r.refuse(code, "producer_id, producer_seq, partition and key contradict each other: fix the client")
		return
	}
	id := op.TopicID(m.TopicID)
	t, ok := ts.view.Topic(id)
	if !ok {
		ts.refuseUnknownID(r, id)
		return
	}
	if r.c.user != nil && !r.permitPublish(id) {
		return
	}
	if t.IsTwin {
		r.refuse(wire.CodeInvalidTopic, "a dead-letter topic accepts no PUB: publish to its source topic")
		return
	}
	part := m.Partition
	if part == wire.PartitionAny {
		part = ts.choosePartition(&m, t.Partitions)
	}
	if part >= t.Partitions {
		r.refuse(wire.CodeUnknownPartition, "partition must be below the topic's partition_count: fix the client")
		return
	}
	a := r.answer()
	a.id = part
	if m.Flags&wire.FlagPubWantPartition != 0 {
		a.flags |= flagWantPartition
	}
	if fault.On("repeat_must_fit") && !admitsSize(r, &m, ts.view.TopicOverrides(id)) {
		return
	}
	if m.ProducerID != 0 && ts.answerRepeat(r, &m, op.PartitionID(part)) {
		return
	}
	if u := r.c.user; u != nil && !u.account.hasRoom(ts.now) {
		r.refuse(wire.CodeRateLimited, textUserRate)
		return
	}
	if !ts.admitsProducer(r, &m) {
		return
	}
	if m.DelayMillis > 0 && !ts.admitsDelay(r) || !ts.admit(r, &m) {
		return
	}
	ts.proposePublish(r, &m, op.PartitionID(part))
}

// proposePublish proposes the op of a PUB.
func (ts *topics) proposePublish(r request, m *wire.Pub, part op.PartitionID) {
	if len(m.Headers) > 0 && !ts.takesHeaders() {
		r.refuse(wire.CodeMetadataReadOnly, textHeadersTooNew)
		return
	}
	o := &ts.proposal
	*o = op.Op{
		Kind: op.KindPublish, Topic: op.TopicID(m.TopicID), Partition: part,
		ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq, Timestamp: uint64(ts.wall), Key: m.Key, Value: m.Value, Headers: m.Headers,
	}
	if len(m.Key) > 0 {
		o.Flags |= op.FlagKey
	}
	if m.DelayMillis > 0 {
		o.Flags, o.DelayMillis = o.Flags|op.FlagDelay, m.DelayMillis
	}
	if ts.cfg.Quorum {
		o.Flags |= op.FlagQuorum
	}
	if id := ts.shareOf(r, m); id != 0 && m.ProducerSeq == 1 { // it makes a window
		o.Flags |= op.FlagUser
		o.User = id
	}
	switch code := ts.propose(r.ref()); code {
	case wire.CodeOK:
		r.c.conns.input.onProposed(o)
		if u := r.c.user; u != nil {
			u.account.charge(ts.now, r.answer().size)
		}
		if m.DelayMillis > 0 {
			ts.delays.proposed++
		}
		if o.User != 0 {
			ts.shares.proposed++
		}
	case wire.CodeInternal:
		r.refuse(code, ts.broker.Unreadable(o.Topic, part, 0))
	default:
		r.refuse(code, "")
	}
}

// choosePartition chooses the partition of a PUB that leaves the choice to the
// broker: by its key, or else the next partition that is not damaged.
func (ts *topics) choosePartition(m *wire.Pub, partitions uint16) uint16 {
	if fault.On("broker_hashes_key_prefix") && len(m.Key) > 0 {
		return wire.Partition(m.Key[:1], partitions)
	}
	if len(m.Key) > 0 {
		return wire.Partition(m.Key, partitions)
	}
	id := op.TopicID(m.TopicID)
	t := ts.at(id)
	part := t.nextPartition % partitions
	for k := uint16(1); k < partitions && ts.broker.Damaged(id, op.PartitionID(part)); k++ {
		part = (part + 1) % partitions
	}
	t.nextPartition = part + 1
	return part
}

// answerRepeat answers a PUB whose outcome the producer's dedup window knows
// for good. It reports whether it did.
func (ts *topics) answerRepeat(r request, m *wire.Pub, part op.PartitionID) bool {
	id := op.TopicID(m.TopicID)
	d := ts.view.Dedup(id, part, m.ProducerID, m.ProducerSeq)
	switch d.Verdict {
	case machine.VerdictDuplicate:
		if fault.On("duplicate_has_new_epoch") {
			_, d.Epoch, _ = ts.view.Applied()
		}
		r.answer().setPublished(d.Sequence, d.Epoch, ts.view.LastSeq(id, part), true)
		r.decided()
		return true
	case machine.VerdictExpired:
		r.refuse(wire.CodeSeqExpired, "")
		return true
	default:
		return false
	}
}

// takePublishToken takes one PUB out of the connection's token bucket, which
// holds the PUBs of publishBurst and fills by publish_rate_limit a second. It
// reports whether the PUB is within the limit.
func (c *conn) takePublishToken() bool {
	limit := c.conns.cfg.PublishRateLimit
	if limit == 0 {
		return true
	}
	now := c.conns.now
	full := max(c.publishFullAt, now).Add(clock.Second / clock.Duration(limit))
	if full.Sub(now) > publishBurst {
		return false
	}
	c.publishFullAt = full
	return true
}

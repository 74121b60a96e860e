package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// TextNoDeadLetterTopic is the text of a DLQ_UNAVAILABLE whose cause is a
// missing topic.
const TextNoDeadLetterTopic = "the topic's dead-letter topic does not exist: create it, or name another; the message stays where it is"

// deadLetter settles a message as dropped and, unless it is a dead letter
// already, appends it to the built-in dead-letter topic or to the one that its
// topic names. It is one op, so that both happen or neither does (M10).
func (m *Machine) deadLetter(o *op.Op, res *Result) {
	t, dlq := m.topics.find(o.Topic)
	g := m.groups.find(o.Group)
	switch {
	case t == nil, g == nil, g.topic != o.Topic:
		res.refuse(wire.CodeUnknownTopic, "the topic was deleted")
		return
	case uint16(o.Partition) >= t.partitionCount:
		res.refuse(wire.CodeUnknownPartition, "the topic has fewer partitions")
		return
	}
	n := m.findDead(g.cursors.Find(o.Partition), o, res)
	if n == 0 {
		return
	}
	if m.ledger.At(n).marks&markCancelled != 0 { // its worker rejects it
		m.settleCancelled(g, o.Partition, o.Sequence, causeOf(wire.JobReasonCancelled))
		res.Cancelled = true
		return
	}
	to, target := partitionKey{o.Topic.Twin(), o.Partition}, t
	if o.Flags&op.FlagTarget != 0 {
		to = partitionKey{o.Target, o.TargetPartition}
		if target = m.topics.findDestination(to, res); target == nil || target.name != t.deadLetterTopic {
			res.refuse(wire.CodeDLQUnavailable, TextNoDeadLetterTopic)
			return
		}
	}
	c := m.changeCursor(g, o.Partition)
	var name nameBuffer
	died := m.deathOf(g, m.ledger.At(n), &name)
	if dlq != 0 {
		c.dropped++
		c.quarantined++
		m.removeEntry(g, c, n)
		m.endDeadJob(g, o, &res.Append, died)
		res.Code, res.Message = wire.CodeDLQPathOverflow, "a dead letter failed again: it is settled, and stays in the dead-letter topic"
		return
	}
	m.appendRecord(m.partitionForAppend(target, int(1-to.topic%2), to), o, to, res)
	res.LeaderEpoch = m.epoch
	c.dropped++
	c.dlq++
	m.removeEntry(g, c, n)
	m.endDeadJob(g, o, &res.Append, died)
}

// findDead returns the number of the entry that a DeadLetter is about, 0 if it
// refuses. Either the owner rejects the message, or its attempts are used up;
// then it does not matter who owns the partition now.
func (m *Machine) findDead(c *cursor, o *op.Op, res *Result) uint32 {
	if o.Cause == op.CauseReject {
		_, n := m.findInFlight(o, res)
		return n
	}
	n := m.ledger.find(c, o.Sequence)
	if n == 0 || m.ledger.At(n).state != DeliveryDead || m.ledger.At(n).delivery != o.Delivery {
		res.refuse(wire.CodeUnknownDelivery, "the message is settled, or has not used up its attempts")
		return 0
	}
	return n
}

// redrive appends a dead letter to its source or to another topic, once.
func (m *Machine) redrive(o *op.Op, res *Result) {
	if m.topics.findDLQ(o, res) == nil {
		return
	}
	key := partitionKey{o.Topic, o.Partition}
	if o.Sequence > 0 && m.View().NextKept(o.Topic, o.Partition, o.Sequence) != o.Sequence {
		res.Deduplicated = true // a Trim came first: the redrive goes on without it
		return
	}
	switch m.topics.deadLetterState(key, o.Sequence) {
	case DeadLetterNone:
		res.refuse(wire.CodeUnknownDelivery, "no such dead letter")
		return
	case DeadLetterPurged:
		res.refuse(wire.CodeUnknownDelivery, "the dead letter was purged")
		return
	case DeadLetterRedriven:
		res.Deduplicated = true
		return
	}
	var to partitionKey
	to.topic, to.partition = o.Destination()
	t := m.topics.findDestination(to, res)
	if t == nil || !m.admitsRetried(o, to.topic, res) || !m.mark(m.topics.redriven, o, res) {
		return
	}
	m.appendRecord(m.partitionForAppend(t, 0, to), o, to, res)
	res.LeaderEpoch, res.CommitSeq = m.epoch, res.Sequence
	m.recordRedriven(o, res)
}

// purge records the live dead letters up to a sequence as purged.
func (m *Machine) purge(o *op.Op, res *Result) {
	if m.topics.findDLQ(o, res) == nil {
		return
	}
	key := partitionKey{o.Topic, o.Partition}
	p := m.topics.partition(key)
	if p == nil {
		return
	}
	if o.Cause == op.CauseSelected {
		m.purgeSelected(o, res)
		return
	}
	to := min(o.Sequence, p.last)
	if to <= p.purged {
		return
	}
	m.checkpoint.savePartition(&m.topics, key, p)
	res.Count = m.raisePurged(key, p, to)
}

// findDLQ returns the topic pair that an op about dead letters names. It
// refuses unless the op names a partition of a built-in dead-letter topic.
func (t *topicTable) findDLQ(o *op.Op, res *Result) *topic {
	pair, dlq := t.find(o.Topic)
	switch {
	case pair == nil:
		res.refuse(wire.CodeUnknownTopic, "no such topic")
		return nil
	case dlq == 0:
		res.refuse(wire.CodeInvalidTopic, "only a dead-letter topic has dead letters")
		return nil
	case uint16(o.Partition) >= pair.partitionCount:
		res.refuse(wire.CodeUnknownPartition, "the topic has fewer partitions")
		return nil
	}
	return pair
}

// deadLetterState returns the state of record s in a dead-letter partition.
func (t *topicTable) deadLetterState(key partitionKey, s op.Sequence) DeadLetterState {
	p := t.partition(key)
	switch {
	case p == nil || s <= t.front(key).trimmed || s > p.last || t.gapsOf(key).Has(s):
		return DeadLetterNone
	case t.redriven[key].has(s):
		return DeadLetterRedriven
	case s <= p.purged, t.purgedAhead[key].has(s):
		return DeadLetterPurged
	}
	return DeadLetterLive
}

package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// partition is the part of a partition's log that is replicated state. It holds
// no pointers.
type partition struct {
	last        op.Sequence
	timestamp   uint64 // Unix ms of the last record
	bytes       uint64 // total size of the keys and values of all records ever appended
	plain       uint64 // number of publishes without a producer id
	purged      op.Sequence
	prioritized op.Sequence // the last record whose priority is not the normal one
	firstDedup  uint32      // head of the list of the partition's dedup windows
	windows     uint32      // number of the partition's dedup windows
	runs        uint32      // number of runs in the chunks of the partition's dedup windows
	saved       uint32      // equals checkpoint.generation if the current checkpoint need not encode this partition (checkpoint, invariant 1)
}

// publish applies a Publish op. It appends a record, or responds with an
// earlier record if the publish is a duplicate, or rejects the op in res.
func (m *Machine) publish(o *op.Op, res *Result) {
	t, dlq := m.topics.find(o.Topic)
	switch {
	case t == nil:
		res.refuse(wire.CodeUnknownTopic, "no such topic: declare it first")
		return
	case dlq != 0:
		res.refuse(wire.CodeInvalidTopic, "a dead-letter topic accepts no publishes")
		return
	case uint16(o.Partition) >= t.partitionCount:
		res.refuse(wire.CodeUnknownPartition, "the topic has fewer partitions")
		return
	case (o.ProducerID == 0) != (o.ProducerSeq == 0):
		res.refuse(wire.CodeProducerSeqInvalid, "producer_id and producer_seq must both be 0, or neither")
		return
	}
	w, isNew := uint32(0), true
	if o.ProducerID != 0 {
		if w, isNew = m.checkProducerSeq(o, res); res.Code != wire.CodeOK {
			return
		}
	}
	if o.Flags&op.FlagID != 0 && m.repeatsID(t, o, w, isNew, res) {
		return
	}
	if !isNew {
		m.answerRepeat(t, o, res)
		return
	}
	if o.IsDropped {
		m.answerWith(t, o, w, true, StoredView{Partition: o.Partition, Epoch: m.epoch}, res)
		return
	}
	// claimName may cancel or replace other jobs, so it runs only once the
	// publish is known not to be a duplicate.
	if len(o.Name) > 0 && !m.claimName(t, o, w, res) {
		return
	}
	p := m.partitionForAppend(t, 0, partitionKey{o.Topic, o.Partition})
	m.appendRecord(p, o, partitionKey{o.Topic, o.Partition}, res)
	if o.Flags&op.FlagID != 0 {
		m.rememberID(o, &res.Append)
	}
	if o.Delay() > 0 {
		m.delay(o, res)
	}
	if o.ProducerID == 0 {
		p.plain++
	} else {
		m.dedup.accept(p, w, o, run{res.Sequence, m.epoch, 1}, m.logTime)
	}
	res.Partition = o.Partition
	res.LeaderEpoch, res.CommitSeq = m.epoch, res.Sequence
	if len(o.Name) > 0 && len(o.Workflow) > 0 {
		// The record is already appended, so the signal must not fail (M1).
		// admitsSuccessor has checked that there is room for it.
		assert(m.signalPublished(o, op.Origin{Group: m.defaultGroup(t).id, Partition: o.Partition, Sequence: res.Sequence}, res), 1)
	}
}

// answerRepeat completes res for the Publish o, which the producer's dedup
// window has recognized as a repeat. If the first publish was answered with an
// existing job in another partition, it looks that job up.
func (m *Machine) answerRepeat(t *topic, o *op.Op, res *Result) {
	first := StoredView{o.Partition, res.Sequence, res.LeaderEpoch}
	if first.Sequence == 0 && len(o.Name) > 0 {
		if kept, ok := m.View().Duplicates().KeptJob(o, m.logTime); ok {
			first = kept
		}
	}
	m.answerWith(t, o, 0, false, first, res)
}

// repeatsID reports whether the Publish o is a duplicate by its message id. If
// so, res gets the response to the first publish with that id. If the producer
// sequence is new (isNew), it is still recorded in the dedup window w.
func (m *Machine) repeatsID(t *topic, o *op.Op, w uint32, isNew bool, res *Result) bool {
	window := StoredView{o.Partition, res.Sequence, res.LeaderEpoch} // Sequence is 0 if isNew
	first, byID := m.View().Duplicates().FirstPublish(window, o.ID, o.Headers, m.logTime)
	if byID {
		m.answerWith(t, o, w, isNew, first, res)
	}
	return byID
}

// answerWith fills in res for the Publish o with first, an earlier record, and
// marks it as deduplicated. If the producer sequence is new (isNew), it is
// recorded in the dedup window w.
func (m *Machine) answerWith(t *topic, o *op.Op, w uint32, isNew bool, first StoredView, res *Result) {
	if isNew && o.ProducerID != 0 {
		// No record is appended, but the producer has used up this sequence.
		// Unless the window records it, the next publish would look like a gap.
		r := run{first.Sequence, first.Epoch, 1}
		if first.Partition != o.Partition { // a window can only name records of its own partition
			r.first = 0
		}
		m.dedup.accept(m.partitionForAppend(t, 0, partitionKey{o.Topic, o.Partition}), w, o, r, m.logTime)
	}
	res.Partition, res.Sequence, res.LeaderEpoch = first.Partition, first.Sequence, first.Epoch
	res.CommitSeq = m.topics.lastSeq(o.Topic, first.Partition)
	res.Deduplicated = true
}

const textProducersMax = "too many producers are active: the memory for their deduplication windows is used up"

// checkProducerSeq checks the producer sequence of o against its dedup window.
// isNew means that the record must be appended, and remembered in the window w,
// or in a new window if w is 0. Otherwise res has the duplicate's record or an
// error.
func (m *Machine) checkProducerSeq(o *op.Op, res *Result) (w uint32, isNew bool) {
	w, d := m.dedup.lookup(m.topics.producerKey(o.ProducerID, o.Topic, o.Partition), o.ProducerSeq)
	switch d.Verdict {
	case VerdictNew:
		next := run{m.topics.lastSeq(o.Topic, o.Partition) + 1, m.epoch, 1}
		if !m.dedup.fits(w, next, &m.settings) {
			res.refuse(wire.CodeQuotaExceeded, textProducersMax)
			res.LacksWindow = true
			return 0, false
		}
		return w, true
	case VerdictDuplicate:
		res.Sequence, res.LeaderEpoch, res.Deduplicated = d.Sequence, d.Epoch, true
	case VerdictGap:
		res.refuse(wire.CodeSeqGap, "producer_seq skips ahead: publish the missing messages first, or use a new producer_id")
	case VerdictExpired:
		res.refuse(wire.CodeSeqExpired, "producer_seq is older than the deduplication window: use a new producer_id")
	case VerdictUnknown:
		res.refuse(wire.CodeSeqExpired, "the broker does not know this producer: use a new producer_id and start at 1")
	}
	return 0, false
}

// partitionForAppend returns the partition key of topic t for the caller to
// append to. It allocates the partition if necessary, and lets a checkpoint in
// progress save the old value first.
func (m *Machine) partitionForAppend(t *topic, dlq int, key partitionKey) *partition {
	if p := t.partitions[dlq].Find(key.partition); p != nil {
		m.checkpoint.savePartition(&m.topics, key, p)
		return p
	}
	page, _ := t.partitions[dlq].Add(key.partition, t.partitionCount)
	for i := range page {
		page[i].saved = m.checkpoint.generation // empty at BeginCheckpoint, so the checkpoint need not encode it
	}
	return &page[key.partition%container.PageSize]
}

// appendRecord gives the op's record the next sequence of p, the partition that
// key names. res.Append tells the node to store it.
func (m *Machine) appendRecord(p *partition, o *op.Op, key partitionKey, res *Result) {
	if len(m.erasures.removing) > 0 {
		m.noteBounds(key, p.last)
	}
	p.last++
	assert(p.last != 0, 3)
	// The leader's wall clock may step back, but a partition's timestamps never
	// fall (M3).
	p.timestamp = max(p.timestamp, o.Timestamp)
	p.bytes += uint64(o.ContentSize())
	kind := RecordLocal
	switch {
	case key.topic.IsTwin():
		kind = RecordDeadLetter
	case o.Flags&op.FlagQuorum != 0:
		kind = RecordQuorum
	}
	res.Sequence = p.last
	res.Append = Append{
		Present: true, Kind: kind, Topic: key.topic, Partition: key.partition,
		Sequence: p.last, Timestamp: p.timestamp, LeaderEpoch: m.epoch,
		ProducerID: o.ProducerID, ProducerSeq: o.ProducerSeq,
	}
	if p.last == 1 {
		res.Append.Generation = m.topics.generationOf(key.topic)
	}
	if f := m.topics.front(key); f.sealed {
		// The flag is stored in the record, so that every node begins the new
		// segment at the same sequence.
		res.Append.First = true
		m.topics.setFront(key, front{trimmed: f.trimmed})
	}
}

// removePartition removes a partition of a deleted topic. Its dedup windows are
// freed later.
func (m *Machine) removePartition(key partitionKey, p *partition) {
	m.checkpoint.savePartition(&m.topics, key, p)
	m.dedup.removeAll(p)
	m.delays.removeAll(key)
	delete(m.topics.gaps, key)
	delete(m.topics.redriven, key)
	delete(m.topics.purgedAhead, key)
	m.workflows.ForgetOnCancel(key.topic, key.partition)
}

package machine

import (
	"iter"

	"github.com/mortarmq/mortarmq/node/access/signing"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// View gives read-only access to the applied state. It is a small value, and
// cheap to copy. Some results of its methods are borrowed, which means that
// they are valid only until the next Apply. The comment of the method or of the
// result's type says so.
type View struct{ m *Machine }

// View returns a View of m.
func (m *Machine) View() View { return View{m} }

// Applied returns number, epoch and log time of the entry that was applied
// last.
func (v View) Applied() (op.Number, op.Epoch, op.LogMillis) {
	return v.m.number, v.m.epoch, v.m.logTime
}

// Work returns the meter that limits the work in each turn of the node's event
// loop. Code that iterates over the state must count its work there.
func (v View) Work() *work.Meter { return &v.m.work }

// Settings returns the cluster-wide settings that the last EpochStart op has
// installed, including the format version.
func (v View) Settings() op.Settings { return v.m.settings }

// Membership returns the cluster's encoded membership from the last
// op.KindMembership. It is empty if there was no such op.
func (v View) Membership() []byte { return []byte(v.m.membership) }

// SigningKey returns the key with which signed URLs are signed, or the zero
// value if the log has none.
func (v View) SigningKey() signing.Key { return v.m.signingKey }

// TopicByName returns a topic, or a dead-letter topic by its ".dlq" name.
func (v View) TopicByName(name []byte) (TopicView, bool) {
	dlq := op.TopicID(0)
	if source, ok := wire.DLQSource(name); ok {
		name, dlq = source, 1
	}
	pair, ok := v.m.topics.byName[string(name)]
	if !ok {
		return TopicView{}, false
	}
	return v.Topic(sourceID(int(pair)) + dlq)
}

// Topic returns a source or dead-letter topic by its id.
func (v View) Topic(id op.TopicID) (TopicView, bool) {
	t, dlq := v.m.topics.find(id)
	if t == nil {
		return TopicView{}, false
	}
	tv := TopicView{ID: id, Name: t.name, Partitions: t.partitionCount, CreatedEpoch: t.createdEpoch, IsTwin: dlq != 0, Serial: t.serial}
	tv.Generation = t.generation
	if tv.IsTwin {
		tv.Name = t.dlqName
	} else {
		tv.DeadLetterTopic = t.deadLetterTopic
		tv.Attributes = t.attributes
	}
	return tv, true
}

// ReadsAnother returns the error message for a client that uses an existing
// group with the wrong topic. id is the topic that the group really reads.
func (v View) ReadsAnother(id op.TopicID) string {
	t, _ := v.Topic(id) // the topic exists, because deleting it would have deleted the group
	return "the group reads topic " + t.Name + ": use another group name, or delete the group first (mortarmq groups delete)"
}

// NextTopic returns the source or dead-letter topic with the lowest id above
// after.
func (v View) NextTopic(after op.TopicID) (TopicView, bool) {
	for id := int(after) + 1; id <= 2*len(v.m.topics.pairs); id++ {
		if v.m.topics.pairs[(id-1)/2] != nil {
			v.m.work.Visit(1 + (id-int(after))/64) // skipping the id of a deleted topic is very cheap
			return v.Topic(op.TopicID(id))
		}
	}
	return TopicView{}, false
}

// Deleted reports whether source was the id of a topic that has been deleted,
// and has not been reused since.
func (v View) Deleted(source op.TopicID) bool {
	pairs := v.m.topics.pairs
	return int(source/2) < len(pairs) && pairs[source/2] == nil
}

// Topics returns the number of topics, not counting built-in dead-letter
// topics.
func (v View) Topics() int { return v.m.topics.live }

// Partitions returns the total number of partitions of all topics, not counting
// built-in dead-letter topics.
func (v View) Partitions() int { return v.m.topics.partitions }

// LastSeq returns the last committed sequence of a partition, 0 for none.
func (v View) LastSeq(t op.TopicID, p op.PartitionID) op.Sequence { return v.m.topics.lastSeq(t, p) }

// Partition returns a partition's log position and counters.
func (v View) Partition(t op.TopicID, p op.PartitionID) (PartitionView, bool) {
	tp, _ := v.m.topics.find(t)
	if tp == nil || !tp.stores(p) {
		return PartitionView{}, false
	}
	part := v.m.topics.partition(partitionKey{t, p})
	if part == nil {
		return PartitionView{}, true
	}
	pv := PartitionView{LastSeq: part.last, LastTimestamp: part.timestamp, Bytes: part.bytes,
		Plain: part.plain, PurgedTo: part.purged, Purged: uint64(part.purged)}
	if t.IsTwin() {
		redriven := v.m.topics.redriven[partitionKey{t, p}]
		pv.Redriven = redriven.count
		pv.Purged = pv.Purged - redriven.passed + v.m.topics.purgedAhead[partitionKey{t, p}].count
	}
	return pv, true
}

// Dedup checks the producer sequence seq, which must not be 0, against the
// dedup window of producer in partition p of topic t.
func (v DuplicateView) Dedup(t op.TopicID, p op.PartitionID, producer, seq uint64) DedupView {
	_, d := v.m.dedup.lookup(v.m.topics.producerKey(producer, t, p), seq)
	return d
}

// Producers returns the number of dedup windows.
func (v DuplicateView) Producers() int { return v.m.dedup.count }

// WindowBytes returns how much all dedup windows use of ProducerWindowBytes.
func (v DuplicateView) WindowBytes() uint64 { return v.m.dedup.cost() }

// ForgetCandidates returns the producers for which the leader should propose a
// ForgetProducer op, the longest idle first. It yields producers only while the
// memory for dedup windows is nearly used up, and only those that have been
// idle for ForgetIdleMillis at now.
func (v DuplicateView) ForgetCandidates(now op.LogMillis) iter.Seq[ProducerView] {
	return func(yield func(ProducerView) bool) { v.m.forgetCandidates(now, yield) }
}

// DeadLetter returns whether record s of the built-in dead-letter topic t is
// live, redriven, purged or missing.
func (v View) DeadLetter(t op.TopicID, p op.PartitionID, s op.Sequence) DeadLetterState {
	if _, dlq := v.m.topics.find(t); dlq == 0 {
		return DeadLetterNone
	}
	return v.m.topics.deadLetterState(partitionKey{t, p}, s)
}

// TopicView is a source topic or its built-in dead-letter topic (IsTwin).
type TopicView struct {
	ID           op.TopicID
	Name         string // for a dead-letter topic, its source's plus ".dlq"
	Partitions   uint16
	CreatedEpoch op.Epoch
	IsTwin       bool

	Serial     uint64 // together with ID, distinguishes the topic from all earlier topics
	Generation op.Generation
	// The remaining fields are set only for a source topic.
	DeadLetterTopic string // the topic that gets its dead letters; "" for the built-in one
	Attributes      op.Attributes
}

// Verdict is the result of checking a producer sequence against the producer's
// dedup window.
type Verdict uint8

// The verdicts on a producer sequence. Only VerdictDuplicate and VerdictExpired
// are final. Ops that are proposed but not applied yet may change the others.
const (
	VerdictNew       Verdict = iota // the next expected sequence, so it would be accepted
	VerdictDuplicate                // already accepted, and still in the dedup window
	VerdictGap                      // skips at least one sequence: SEQ_GAP
	VerdictExpired                  // older than the dedup window: SEQ_EXPIRED
	VerdictUnknown                  // the producer is unknown and does not start at 1: SEQ_EXPIRED
)

// DedupView is the result of Dedup. Sequence and Epoch are those of the record
// that a duplicate repeats.
type DedupView struct {
	Verdict  Verdict
	Sequence op.Sequence
	Epoch    op.Epoch
}

// DeadLetterState says whether a record of a built-in dead-letter topic can
// still be redriven, and if not, why.
type DeadLetterState uint8

// The states of a dead letter.
const (
	DeadLetterNone     DeadLetterState = iota // no such record
	DeadLetterLive                            // may be redriven or purged
	DeadLetterRedriven                        // was republished by a redrive
	DeadLetterPurged                          // was discarded without a redrive
)

// PartitionView is the position and the counters of a partition, as of the last
// applied op.
type PartitionView struct {
	LastSeq       op.Sequence
	LastTimestamp uint64
	Bytes         uint64      // total size of the keys and values of all records ever appended
	Plain         uint64      // number of publishes without a producer id
	PurgedTo      op.Sequence // no dead letter up to this sequence can be redriven any more
	Purged        uint64      // number of dead letters that were purged without a redrive
	Redriven      uint64      // number of dead letters that were redriven
}

// ProducerView names a producer in a partition.
type ProducerView struct {
	Topic     op.TopicID
	Partition op.PartitionID
	ID        uint64
}

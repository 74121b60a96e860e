package machine

import (
	"iter"

	"github.com/mortarmq/mortarmq/internal/signing"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// View reads the applied state and changes nothing. It is a small value. Some
// of what its methods return is borrowed until the next Apply: the types say
// so.
type View struct{ m *Machine }

// View returns a View of m.
func (m *Machine) View() View { return View{m} }

// Applied returns number, epoch and log time of the entry that was applied
// last.
func (v View) Applied() (op.Number, op.Epoch, op.LogMillis) {
	return v.m.number, v.m.epoch, v.m.logTime
}

// Work returns the meter of the node's turns, for those who walk over the
// state.
func (v View) Work() *work.Meter { return &v.m.work }

// Settings returns those of the last EpochStart.
func (v View) Settings() op.Settings { return v.m.settings }

// Membership returns the content of the last op.KindMembership, which is empty
// if there was none.
func (v View) Membership() []byte { return []byte(v.m.membership) }

// SigningKey returns the key of signed addresses, or the zero value.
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

// ReadsAnother returns the refusal for a member that wants to join a group on
// another topic than id, the one that the group reads.
func (v View) ReadsAnother(id op.TopicID) string {
	t, _ := v.Topic(id) // a group goes with its topic
	return "the group reads topic " + t.Name + ": use another group name, or delete the group first (mortarmq groups delete)"
}

// NextTopic returns the source or dead-letter topic with the lowest id above
// after.
func (v View) NextTopic(after op.TopicID) (TopicView, bool) {
	for id := int(after) + 1; id <= 2*len(v.m.topics.pairs); id++ {
		if v.m.topics.pairs[(id-1)/2] != nil {
			v.m.work.Visit(1 + (id-int(after))/64) // the id of a deleted one costs next to nothing
			return v.Topic(op.TopicID(id))
		}
	}
	return TopicView{}, false
}

// Deleted reports whether there was a source topic with an id, and is none now.
func (v View) Deleted(source op.TopicID) bool {
	pairs := v.m.topics.pairs
	return int(source/2) < len(pairs) && pairs[source/2] == nil
}

// AppendDeleted appends a bit for each source topic that there ever was, the
// lowest bit of a byte first. It is 1 if the topic is deleted.
//
// Deprecated: Use Deleted.
func (v View) AppendDeleted(b []byte) []byte {
	for i, pair := range v.m.topics.pairs {
		if i%8 == 0 {
			b = append(b, 0)
		}
		if pair == nil {
			b[len(b)-1] |= 1 << (i % 8)
		}
	}
	return b
}

// Topics returns the number of topics without dead-letter topics.
func (v View) Topics() int { return v.m.topics.live }

// Partitions returns the number of partitions of all topics without dead-letter
// topics.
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
	if redriven := v.m.topics.redriven[partitionKey{t, p}]; redriven != nil {
		pv.Redriven = redriven.count
		pv.Purged -= redriven.passed
	}
	if ahead := v.m.topics.purgedAhead[partitionKey{t, p}]; ahead != nil {
		pv.Purged += ahead.count
	}
	return pv, true
}

// Dedup looks up a producer's sequence, which is not 0, in its dedup window.
func (v View) Dedup(t op.TopicID, p op.PartitionID, producer, seq uint64) DedupView {
	_, d := v.m.dedup.lookup(v.m.topics.producerKey(producer, t, p), seq)
	return d
}

// Producers returns the number of dedup windows.
func (v View) Producers() int { return v.m.dedup.count }

// WindowBytes returns how much all dedup windows use of ProducerWindowBytes.
func (v View) WindowBytes() uint64 { return v.m.dedup.cost() }

// ForgetCandidates returns the producers that ForgetProducer should name, the
// longest idle one first. There are some if the budget is nearly used and
// producers were idle long enough at now.
func (v View) ForgetCandidates(now op.LogMillis) iter.Seq[ProducerView] {
	return func(yield func(ProducerView) bool) { v.m.forgetCandidates(now, yield) }
}

// DeadLetter returns what became of record s of dead-letter topic t.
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

	Serial     uint64 // with ID, it tells the topic from all that there ever were
	Generation op.Generation
	// Of a source:
	DeadLetterTopic string // "": the built-in one
	Attributes      op.Attributes
}

// Verdict is the result of looking a producer sequence up.
type Verdict uint8

// The verdicts. Only Duplicate and Expired are final: ops in flight may change
// the others.
const (
	VerdictNew       Verdict = iota // it would be accepted
	VerdictDuplicate                // it is in the log
	VerdictGap                      // more than one ahead: SEQ_GAP
	VerdictExpired                  // below the window: SEQ_EXPIRED
	VerdictUnknown                  // the producer is unknown and does not start at 1: SEQ_EXPIRED
)

// DedupView is the result of Dedup. Sequence and Epoch are those of the record
// that a duplicate repeats.
type DedupView struct {
	Verdict  Verdict
	Sequence op.Sequence
	Epoch    op.Epoch
}

// DeadLetterState is what became of a record of a dead-letter topic.
type DeadLetterState uint8

// The states of a dead letter.
const (
	DeadLetterNone     DeadLetterState = iota // no such record
	DeadLetterLive                            // may be redriven or purged
	DeadLetterRedriven                        // is back in its source
	DeadLetterPurged                          // was live and is given up
)

// PartitionView is a partition's log as applied.
type PartitionView struct {
	LastSeq       op.Sequence
	LastTimestamp uint64
	Bytes         uint64      // keys and values of all records ever appended
	Plain         uint64      // publishes without a producer id
	PurgedTo      op.Sequence // nothing up to it is live
	Purged        uint64      // dead letters that were live when they were purged
	Redriven      uint64      // dead letters that are back in their source
}

// ProducerView names a producer in a partition.
type ProducerView struct {
	Topic     op.TopicID
	Partition op.PartitionID
	ID        uint64
}

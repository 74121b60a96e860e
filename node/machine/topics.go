package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// dlqSuffix makes the name of a dead-letter topic.
const dlqSuffix = ".dlq"

const textNoTopicID = "the topic ids of this cluster are used up: from format version 4 on they come back while 1024 are free, so delete topics"

// topic is a pair: a source topic and its built-in dead-letter topic.
type topic struct {
	name            string
	dlqName         string // it may be longer than wire.MaxTopicLen: then it can be shown, but not declared
	partitionCount  uint16
	createdEpoch    op.Epoch
	serial          uint64 // the mutation that made it; 0 before version 4
	generation      op.Generation
	deadLetterTopic string // "": the built-in one
	attributes      op.Attributes
	overrides       op.Overrides                                  // of the source
	partitions      [2]container.Paged[op.PartitionID, partition] // of source and dead-letter topic
	fronts          [2]container.Paged[op.PartitionID, front]     // likewise
	readers         [2][]op.GroupID                               // likewise
	sharedReaders   [2]int32                                      // how many of readers are shared groups
}

// stores reports whether a partition of the topic can have records.
func (t *topic) stores(p op.PartitionID) bool {
	return uint16(p) < t.partitionCount || p == op.ResultsPartition
}

// topicTable holds all topics. A source and its dead-letter topic are a pair,
// with the ids 2i+1 and 2i+2 for pair i.
type topicTable struct {
	trimmed        bool     // some partition has lost a record
	pairs          []*topic // nil for deleted ones
	byName         map[string]uint16
	live           int
	attributeBytes int                                // of all topics
	partitions     int                                // of all topics, without those of dead-letter topics
	redriven       map[partitionKey]*deadLetterRanges // of dead-letter topics' partitions

	free freeIDs
	gaps map[partitionKey]gapList // of the partitions that have any

	// purgedAhead are the purged dead letters above partition.purged.
	purgedAhead map[partitionKey]*deadLetterRanges
}

// partitionKey names a partition of a source or dead-letter topic.
type partitionKey struct {
	topic     op.TopicID
	partition op.PartitionID
}

// sourceID returns the id of a pair's source topic.
func sourceID(pair int) op.TopicID { return op.TopicID(2*pair + 1) }

// find returns the pair that id belongs to, or nil if there is no such topic.
// dlq is 0 for the source topic and 1 for its dead-letter topic, and indexes
// the pair's arrays.
func (t *topicTable) find(id op.TopicID) (pair *topic, dlq int) {
	if id == 0 {
		return nil, 0
	}
	at, dlq := int(id-1)/2, int(id-1)&1
	if at >= len(t.pairs) {
		return nil, 0
	}
	return t.pairs[at], dlq
}

// partition returns a partition, or nil if its page is not allocated. Then it
// never had a record. An allocated one may be empty, too.
func (t *topicTable) partition(key partitionKey) *partition {
	pair, dlq := t.find(key.topic)
	if pair == nil {
		return nil
	}
	return pair.partitions[dlq].Find(key.partition)
}

// lastSeq returns the last sequence of a partition, 0 for none.
func (t *topicTable) lastSeq(id op.TopicID, p op.PartitionID) op.Sequence {
	if part := t.partition(partitionKey{id, p}); part != nil {
		return part.last
	}
	return 0
}

// set fills the next slot, or empties any with nil.
func (t *topicTable) set(at int, pair *topic) {
	if at == len(t.pairs) {
		t.pairs = append(t.pairs, nil)
	}
	t.pairs[at] = pair
}

// add puts a topic into its slot, which is free or follows all others.
func (t *topicTable) add(at int, pair *topic) {
	if at < len(t.pairs) {
		t.free.remove(at)
	}
	t.trimmed = t.trimmed || pair.generation != 0 // a topic was deleted
	pair.dlqName = pair.name + dlqSuffix
	t.set(at, pair)
	t.byName[pair.name] = uint16(at)
	t.live++
	t.attributeBytes += len(pair.attributes)
	t.partitions += int(pair.partitionCount)
}

// createTopic is DECLARE.
func (m *Machine) createTopic(o *op.Op, res *Result) {
	t := &m.topics
	if o.Partitions > wire.MaxPartitions {
		res.refuse(wire.CodeMutationNotPackable, "a topic has at most 1024 partitions")
		return
	}
	if source, ok := wire.DLQSource(o.Name); ok {
		t.declareDLQ(source, o.Partitions, res)
		return
	}
	if wire.CheckTopicName(o.Name) != nil {
		res.refuse(wire.CodeInvalidTopic, "the topic name is not valid")
		return
	}
	if at, ok := t.byName[string(o.Name)]; ok {
		t.pairs[at].declare(sourceID(int(at)), o.Partitions, res)
		return
	}
	at, generation := m.slotFor(o)
	if at >= wire.MaxTopicPairs {
		res.refuse(wire.CodeQuotaExceeded, textNoTopicID)
		return
	}
	if t.live >= int(m.settings.MaxTopics) {
		res.refuse(wire.CodeQuotaExceeded, "max_topics is reached: delete a topic, or raise max_topics")
		return
	}
	n := o.Partitions
	if n == 0 {
		n = m.settings.PartitionDefaultCount
	}
	if generation != 0 {
		m.snapshot.saveSlot(t, at)
	}
	m.mutation++
	pair := &topic{name: string(o.Name), partitionCount: n, createdEpoch: m.epoch, generation: generation}
	if m.settings.Version >= op.VersionFourth {
		pair.serial = m.mutation
	}
	t.add(at, pair)
	res.TopicID, res.Partitions, res.Created = sourceID(at), n, CreatedNew
}

// declareDLQ is DECLARE of a dead-letter topic: it exists if its source does.
func (t *topicTable) declareDLQ(source []byte, partitions uint16, res *Result) {
	at, ok := t.byName[string(source)]
	if !ok {
		res.refuse(wire.CodeUnknownTopic, "a dead-letter topic is created with its source topic: declare that one first")
		return
	}
	t.pairs[at].declare(sourceID(int(at))+1, partitions, res)
}

// declare is DECLARE of a topic that exists, or of its dead-letter topic.
func (t *topic) declare(id op.TopicID, partitions uint16, res *Result) {
	if partitions != 0 && partitions != t.partitionCount {
		res.refuse(wire.CodeTopicExistsMismatch, "the topic exists with another partition count")
		return
	}
	res.TopicID, res.Partitions, res.Created = id, t.partitionCount, CreatedExisting
}

// deleteTopic removes a topic, its dead-letter topic and their groups. Their
// ids may be given again (topicids.go).
func (m *Machine) deleteTopic(o *op.Op, res *Result) {
	m.finishGroups(o)
	t := &m.topics
	if wire.CheckTopicName(o.Name) != nil {
		res.refuse(wire.CodeInvalidTopic, "the name is not valid, or it names a dead-letter topic: delete its source topic instead")
		return
	}
	at, ok := t.byName[string(o.Name)]
	if !ok {
		res.Created = CreatedNotFound
		return
	}
	id := sourceID(int(at))
	pair := t.pairs[at]
	for dlq := range pair.partitions {
		partitions := &pair.partitions[dlq]
		m.work.Visit(len(partitions.Pages()))
		for p := partitions.Next(0); p != noPartition; p = partitions.Next(p + 1) {
			m.removePartition(partitionKey{id + op.TopicID(dlq), p}, partitions.Find(p))
		}
	}
	m.timetables.removeTopic(id)
	m.snapshot.saveTopic(int(at), pair)
	delete(t.byName, pair.name)
	t.set(int(at), nil)
	t.live--
	t.attributeBytes -= len(pair.attributes)
	t.partitions -= int(pair.partitionCount)
	m.mutation++
	free := freeID{}
	if m.settings.Version >= op.VersionFourth {
		free = freeID{since: m.mutation, name: nameSum(o.Name)}
	}
	t.free.add(int(at), free)
	res.TopicID, res.Created = id, CreatedDeleted
}

package machine

import (
	"cmp"
	"hash/crc32"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/internal/gapset"
	"github.com/mortarmq/mortarmq/node/internal/hidden"
	"github.com/mortarmq/mortarmq/node/internal/jobid"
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
	salts           [2]*jobid.Salts                               // likewise
	sharedReaders   [2]int32                                      // how many of readers are shared groups
}

// stores reports whether a partition of the topic can have records.
func (t *topic) stores(p op.PartitionID) bool {
	return uint16(p) < t.partitionCount || hidden.Find(p) != nil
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
	gaps map[partitionKey]gapset.Set // of the partitions that have any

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
	if m.settings.Version >= feature.TopicIDReuse {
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
// ids may be given again.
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
	if m.settings.Version >= feature.TopicIDReuse {
		free = freeID{since: m.mutation, name: nameSum(o.Name)}
	}
	t.free.add(int(at), free)
	res.TopicID, res.Created = id, CreatedDeleted
}

// The id of a deleted topic is reused when the op that creates a topic asks for
// it. That op names the last mutation that its leader had applied, and only
// gets an id that was free by then. So no op that was proposed for the deleted
// topic follows it in the log (M2).
//
// A slot is an index of topicTable.pairs, and stands for a pair of ids.

// freeID is what is kept of a deleted topic. It is zero for one that was
// deleted before version 4.
type freeID struct {
	since uint64 // the mutation that deleted it
	name  uint32 // the checksum of its name
}

// freeIDs are the slots of deleted topics.
type freeIDs struct {
	bySlot []freeID // it means nothing where there is a topic
	byAge  pairSet  // since, slot
}

// namesakesMax bounds the ids that a topic passes over because of its name.
const namesakesMax = 8

func nameSum(name []byte) uint32 { return crc32.Checksum(name, op.Castagnoli) }

func (f *freeIDs) add(at int, id freeID) {
	if n := at + 1 - len(f.bySlot); n > 0 {
		f.bySlot = append(f.bySlot, make([]freeID, n)...)
	}
	f.bySlot[at] = id
	f.byAge.Add(keyValue{id.since, uint64(at)})
}

func (f *freeIDs) remove(at int) { f.byAge.Remove(keyValue{f.bySlot[at].since, uint64(at)}) }

// choose returns the slot that has been free longest, among those that were
// free at mutation. It prefers one whose topic had another name, because a
// client would mistake the same id with the same name for the same topic.
func (f *freeIDs) choose(name []byte, mutation uint64) (at int, ok bool) {
	passed, sum := 0, nameSum(name)
	for x := range f.byAge.From(0) {
		if x.Key > mutation || passed == namesakesMax {
			break
		}
		if f.bySlot[x.Value].name != sum {
			return int(x.Value), true
		}
		if passed++; !ok {
			at, ok = int(x.Value), true
		}
	}
	return at, ok
}

// slotFor returns the slot and the generation of the topic that o creates.
func (m *Machine) slotFor(o *op.Op) (at int, generation op.Generation) {
	if mutation := o.IDReuse(); mutation != 0 {
		if at, ok := m.topics.free.choose(o.Name, mutation); ok {
			return at, op.Generation(m.number)
		}
	}
	return len(m.topics.pairs), 0
}

// encodeSlot appends a slot's part of a snapshot.
func (t *topicTable) encodeSlot(b []byte, at int) []byte {
	if pair := t.pairs[at]; pair != nil {
		return pair.encode(b)
	}
	id := t.free.bySlot[at]
	if id == (freeID{}) {
		return append(b, 0)
	}
	return putU32(putU64(append(b, topicFree), id.since), id.name)
}

// generationOf returns the generation of a topic, 0 if there is no such topic.
func (t *topicTable) generationOf(id op.TopicID) op.Generation {
	if pair, _ := t.find(id); pair != nil {
		return pair.generation
	}
	return 0
}

// producerKey names a producer in the topic that has an id now.
func (t *topicTable) producerKey(producer uint64, id op.TopicID, p op.PartitionID) producerKey {
	key := producerKey{producer: producer, topic: id, partition: p}
	if generation := t.generationOf(id); generation != 0 {
		key.life = 1<<31 | uint32(generation)
	}
	return key
}

// hasWindow reports whether the topic of a dedup window still exists.
func (t *topicTable) hasWindow(w *dedupWindow) bool {
	pair, _ := t.find(w.topic)
	return pair != nil && t.producerKey(w.producer, w.topic, w.partition) == w.producerKey
}

// TopicIDs returns how many source topics have had an id of their own, and how
// many of these ids are free.
func (v View) TopicIDs() (given, free int) { return len(v.m.topics.pairs), v.m.topics.free.byAge.Len() }

// Generation returns the generation of a topic, 0 if there is no such topic.
func (v View) Generation(id op.TopicID) op.Generation { return v.m.topics.generationOf(id) }

// Mutation returns the id of the last change of the metadata.
func (v View) Mutation() uint64 { return v.m.mutation }

// AllAttributesBytesMax bounds the attributes of all topics together.
const AllAttributesBytesMax = 64 << 20

// configure creates a topic with its settings, attributes and queue, or changes
// one. It checks everything first, so nobody sees a half-created queue (M1).
func (m *Machine) configure(o *op.Op, res *Result) {
	c := o.Configuration()
	if wire.CheckTopicName(o.Name) != nil {
		res.refuse(wire.CodeInvalidTopic, "the name is not valid, or it ends in .dlq")
		return
	}
	if target := c.DeadLetterTopic; target != "" && (target == c.Topic || wire.CheckTopicName(o.Key) != nil) {
		res.refuse(wire.CodeInvalidTopic, "the dead-letter topic must be another topic, and not a NAME.dlq")
		return
	}
	found, exists := m.View().TopicByName(o.Name)
	if !exists && !c.Create {
		res.refuse(wire.CodeUnknownTopic, "no such topic: declare it first")
		return
	}
	if c.Queue && !m.admitsShared(found.ID, wire.DefaultGroupName(c.Topic), c.ByKey, res) {
		return
	}
	changes := !exists || !c.Create
	attributes := found.Attributes.Changed(c.Attributes)
	if changes && !m.topics.admitsAttributes(found.Attributes, attributes, res) {
		return
	}

	create := op.Op{Name: o.Name, Partitions: c.Partitions}
	create.AllowIDReuse(o.IDReuse())
	if !exists && c.Queue {
		create.Partitions = cmp.Or(c.Partitions, 1)
	}
	if m.createTopic(&create, res); res.Code != wire.CodeOK {
		return
	}
	if changes {
		t, _ := m.topics.find(res.TopicID)
		m.snapshot.saveTopic(int(res.TopicID/2), t)
		m.changeOverrides(m.defaultGroup(t), &t.overrides, t.overrides.Changed(c.Settings))
		m.topics.attributeBytes += len(attributes) - len(t.attributes)
		t.attributes = attributes
		if c.SetDeadLetterTopic {
			t.deadLetterTopic = c.DeadLetterTopic
		}
	}
	if c.Queue && !exists {
		m.adoptSQS(res.TopicID, c.ByKey, 0, m.settings.Version)
	}
	if c.Queue {
		res.Group = m.ensureShared(res.TopicID, wire.DefaultGroupName(c.Topic), startEarliest, c.ByKey).id
	}
	if exists {
		m.mutation++
	}
}

// admitsAttributes reports whether a topic's attributes may change from before
// to after. If not, it refuses the op.
func (t *topicTable) admitsAttributes(before, after op.Attributes, res *Result) bool {
	switch {
	case !after.Valid():
		res.refuse(wire.CodeMutationNotPackable, "a topic has at most 256 attributes, with 32 KiB together: remove some")
	case t.attributeBytes+len(after)-len(before) > AllAttributesBytesMax:
		res.refuse(wire.CodeQuotaExceeded, "the attributes of all topics take 64 MiB: remove some, or delete topics")
	default:
		return true
	}
	return false
}

// AttributeBytes returns how much of AllAttributesBytesMax is used.
func (v View) AttributeBytes() int { return v.m.topics.attributeBytes }

// sqsMark is the attribute that the HTTP port gives to each queue that is made
// through SQS.
const sqsMark = "sqs.CreatedTimestamp"

// findSQS returns a topic if it was made through SQS, or nil.
func (t *topicTable) findSQS(id op.TopicID) *topic {
	pair, dlq := t.find(id)
	if pair == nil || dlq != 0 {
		return nil
	}
	for name := range pair.attributes.All() {
		if name == sqsMark {
			return pair
		}
	}
	return nil
}

// adoptSQS gives a queue that was made through SQS the settings that make it
// behave as on AWS: those of the format versions above from, up to to. That
// happens when it is made, and when the log is raised. The HTTP port cannot do
// it, because an older log refuses these settings, and a later caller may lack
// the right to change them.
func (m *Machine) adoptSQS(id op.TopicID, fifo bool, from, to uint8) {
	t := m.topics.findSQS(id)
	if t == nil {
		return
	}
	settings := []op.Setting{op.SettingDeadLetterOnReceive, op.SettingFair}
	if fifo {
		settings = []op.Setting{op.SettingDeadLetterOnReceive, op.SettingDelayHoldsKey, op.SettingKeyRunFailsTogether}
	}
	for _, s := range settings {
		if since := s.Info().Since; from < since && since <= to {
			m.snapshot.saveTopic(int(id/2), t)
			t.overrides = t.overrides.With(s, t.overrides.Get(s, 1)) // the topic's own value stays
		}
	}
}

// PurgeForgetsIDs reports whether a purge of a group raises its topic's
// dedup_generation: the group is that of a FIFO queue of SQS.
func (v View) PurgeForgetsIDs(id op.GroupID) bool {
	g := v.m.groups.find(id)
	if g == nil || !wire.IsDefaultGroup(g.name) || v.m.settings.Version < feature.DedupGenerations {
		return false
	}
	return g.shared.byKey && v.m.topics.findSQS(g.topic) != nil
}

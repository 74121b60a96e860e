package machine

import (
	"hash/crc32"

	"github.com/mortarmq/mortarmq/node/op"
)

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

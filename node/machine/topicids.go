package machine

import (
	"hash/crc32"

	"github.com/mortarmq/mortarmq/node/op"
)

// The id of a deleted topic is given again when the op that makes a topic asks
// for that. It names the last mutation that its leader had applied, and gets an
// id only if that was free by then. So no op that was proposed for the deleted
// topic comes after it in the log (M2).

// freeID is what is kept of a deleted topic. It is zero for one that was
// deleted before version 4.
type freeID struct {
	since uint64 // the mutation that deleted it
	name  uint32 // the checksum of its name
}

// freeIDs are the places of deleted topics.
type freeIDs struct {
	byPlace []freeID // it means nothing where there is a topic
	byAge   pairSet  // since, place
}

// namesakesMax bounds the ids that a topic passes over because of its name.
const namesakesMax = 8

func nameSum(name []byte) uint32 { return crc32.Checksum(name, op.Castagnoli) }

func (f *freeIDs) add(at int, id freeID) {
	if n := at + 1 - len(f.byPlace); n > 0 {
		f.byPlace = append(f.byPlace, make([]freeID, n)...)
	}
	f.byPlace[at] = id
	f.byAge.add(keyValue{id.since, uint64(at)})
}

func (f *freeIDs) remove(at int) { f.byAge.remove(keyValue{f.byPlace[at].since, uint64(at)}) }

// choose returns the place that is free for the longest time, if it was free at
// a mutation. It prefers one whose topic had another name: a client takes the
// same id under the same name for the same topic.
func (f *freeIDs) choose(name []byte, mutation uint64) (at int, ok bool) {
	passed, sum := 0, nameSum(name)
	for x := range f.byAge.from(0) {
		if x.key > mutation || passed == namesakesMax {
			break
		}
		if f.byPlace[x.value].name != sum {
			return int(x.value), true
		}
		if passed++; !ok {
			at, ok = int(x.value), true
		}
	}
	return at, ok
}

// placeFor returns the place and the generation of the topic that o makes.
func (m *Machine) placeFor(o *op.Op) (at int, generation op.Generation) {
	if mutation := o.IDReuse(); mutation != 0 {
		if at, ok := m.topics.free.choose(o.Name, mutation); ok {
			return at, op.Generation(m.number)
		}
	}
	return len(m.topics.pairs), 0
}

// encodePlace appends what a snapshot has of a place.
func (t *topicTable) encodePlace(b []byte, at int) []byte {
	if pair := t.pairs[at]; pair != nil {
		return pair.encode(b)
	}
	id := t.free.byPlace[at]
	if id == (freeID{}) {
		return append(b, 0)
	}
	return putU32(putU64(append(b, topicFree), id.since), id.name)
}

// generationOf returns that of a topic or twin, 0 if there is none.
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
func (v View) TopicIDs() (given, free int) { return len(v.m.topics.pairs), v.m.topics.free.byAge.count }

// Generation returns that of a topic or twin, 0 if there is none.
func (v View) Generation(id op.TopicID) op.Generation { return v.m.topics.generationOf(id) }

// Mutation returns the id of the last change of the metadata.
func (v View) Mutation() uint64 { return v.m.mutation }

package segment

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// flushing returns a set with records of topics 1 and 2, and a checkpoint in
// progress. Partition 0 of each is inlined, the others are written.
func flushing(t *testing.T, capacity int64) *world {
	w := newWorld(t, 5, smallOptions())
	w.recover(nil)
	if capacity > 0 {
		w.d.SetCapacity(capacity)
	}
	for topic := op.TopicID(1); topic <= 2; topic++ {
		for part := range op.PartitionID(3) {
			for seq := op.Sequence(1); seq <= 1+9*op.Sequence(part); seq++ {
				r := record(topic, part, seq, 2000)
				w.s.Append(topic, part, &r)
			}
		}
	}
	w.begin()
	return w
}

// Goal: if a topic is dropped during a checkpoint, the checkpoint ends, also on
// a disk that has no room for the topic. Nothing in it is damaged at the next
// start, and the journal's records of the topic can be appended.
func TestDropDuringCheckpoint(t *testing.T) {
	for _, capacity := range []int64{0, 1} {
		for turns := range 12 {
			w := flushing(t, capacity)
			for range turns {
				w.pass(w.now.Add(clock.Millisecond))
			}
			w.s.DropTopic(1)
			if capacity > 0 {
				w.s.DropTopic(2)
			}
			at := w.end()
			w.settle()                  // the writers at work leave
			var shared, sharedCap int64 // a shared segment stays until the next checkpoint
			for p := w.s.topics.from(0); p != nil && p.topic == format.SharedTopic; p = w.s.topics.from(p.key() + 1) {
				for c := p.tail.dirty; c != nil; c = c.link.Next() {
					shared, sharedCap = shared+int64(len(c.buf)-c.written), sharedCap+int64(cap(c.buf))
				}
			}
			if capacity > 0 && (w.s.DirtyBytes() != shared || w.s.tails.dirtyCap != sharedCap) {
				t.Fatalf("after %d turns: %d bytes are left of what was dropped", turns, w.s.DirtyBytes())
			}
			w.crash(simdisk.PowerLoss, at)
			if r := w.verify(at); r.Damaged() || len(w.damages()) > 0 {
				t.Fatalf("after %d turns: %v, %v", turns, r.Findings, w.damages())
			}
			for part := range op.PartitionID(3) {
				next := 2 + 9*op.Sequence(part)
				r := record(1, part, next, 100)
				w.s.Append(1, part, &r)
				if _, st := w.read(2, part, next-1); capacity == 0 && st != Hit {
					t.Fatalf("after %d turns: status %d of the other topic", turns, st)
				}
			}
			w.s.DropTopic(1)
			w.flush()
			w.s.Unlink(w.s.Dropped())
			w.until(EventUnlinked, nil)
			if w.d.Size("topics/1") >= 0 {
				t.Fatal("the topic is still there")
			}
		}
	}
}

package segment

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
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
func TestCrashAfterDropDuringCheckpoint(t *testing.T) {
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

// Goal: a checkpoint queues few syncs on a disk that has proved slow, because
// the journal's next file waits behind them. It queues many again once the disk
// is fast.
func TestSyncBacklogFollowsTheDisk(t *testing.T) {
	w := newWorld(t, 5, smallOptions())
	w.recover(nil)
	var topic op.TopicID
	longestBacklog := func() (most int) {
		for range 2 * writersMax {
			topic++
			for seq := op.Sequence(1); seq <= 10; seq++ {
				r := record(topic, 0, seq, 2000)
				w.s.Append(topic, 0, &r)
			}
		}
		syncs, queued := []disk.Kind{disk.KindSync, disk.KindSyncDir}, 0
		for w.begin(); w.s.checkpoint.active; {
			w.pass(w.now.Add(50 * clock.Millisecond))
			for _, r := range w.reqs {
				if slices.Contains(syncs, r.Kind) {
					queued++
				}
			}
			most = max(most, queued)
			for _, c := range w.done {
				if slices.Contains(syncs, c.Kind) {
					queued--
				}
			}
		}
		w.end()
		return most
	}
	w.d.SetSyncDelay(clock.Second)
	longestBacklog()
	if n := longestBacklog(); n > 3 {
		t.Errorf("%d syncs of a second each were queued at a time", n)
	}
	w.d.SetSyncDelay(0)
	if n := longestBacklog(); n < writersMax {
		t.Errorf("only %d syncs were queued at a time on a fast disk", n)
	}
}

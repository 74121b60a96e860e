package segment

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// writeEach appends a record to each of n partitions that is written at once.
func (w *world) writeEach(n op.PartitionID, seq op.Sequence) {
	for part := range n {
		r := record(1, part, seq, writeFactor*int(w.o.CarryBytes))
		w.s.Append(1, part, &r)
		w.settle()
	}
}

func manyFilesOptions() Options {
	o := smallOptions()
	o.SegmentMaxBytes, o.ScrubBytesPerSecond = 1<<20, -1
	return o
}

// Goal, invariant 5: the set learns of a segment's failed writeback, although
// more segments are written than stay open. No checkpoint vouches for it.
func TestWritebackErrorIsNotForgotten(t *testing.T) {
	const partitions = 12
	for part := range partitions {
		w := newWorld(t, 5, manyFilesOptions())
		w.recover(nil)
		w.d.FailNextWriteback(fmt.Sprintf("topics/1/%d/1.mqs", part))
		w.writeEach(partitions, 1)
		w.begin()
		came := func(kind EventKind) bool {
			return slices.ContainsFunc(w.events, func(ev Event) bool { return ev.Kind == kind })
		}
		for turns := 0; turns < 10_000 && !came(EventFlushed) && !came(EventFailed); turns++ {
			w.pass(w.now.Add(clock.Millisecond))
		}
		if came(EventFlushed) || !came(EventFailed) {
			t.Errorf("partition %d has lost its bytes: flushed %v, failed %v", part, came(EventFlushed), came(EventFailed))
		}
	}
}

// Goal: segments that can stay open are not synced before the checkpoint. They
// give their places back when they are synced, cut or dropped.
func TestUnsyncedSegmentsStayOpen(t *testing.T) {
	for name, end := range map[string]func(*world){
		"synced":  func(w *world) { w.flush() },
		"dropped": func(w *world) { w.s.DropTopic(1) },
		"cut": func(w *world) {
			for part := range op.PartitionID(4) {
				w.s.Cut(1, part, 2)
			}
		},
	} {
		o := manyFilesOptions()
		o.HandlesMax = 32
		w := newWorld(t, 5, o)
		w.recover(nil)
		before := w.d.Counters().Syncs
		w.writeEach(4, 1)
		w.writeEach(4, 2)
		if syncs := w.d.Counters().Syncs - before; syncs != 0 || w.s.files.unsynced != 4 {
			t.Fatalf("%d syncs, and %d segments are kept open", syncs, w.s.files.unsynced)
		}
		end(w)
		if w.settle(); w.s.files.unsynced != 0 {
			t.Errorf("%s: %d segments are still kept open", name, w.s.files.unsynced)
		}
	}
}

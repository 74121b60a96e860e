package store

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
)

// Goal: the superblock does not name a checkpoint before all that belongs to it
// is known to be synced: the metadata log, the segments, its own files.
func TestCheckpointWaits(t *testing.T) {
	for name, hold := range map[string]func(tag disk.Tag) bool{
		"metadata":   func(tag disk.Tag) bool { return tag.Owner == ownerStore && tag.Slot == slotMetadata },
		"segments":   func(tag disk.Tag) bool { return tag.Owner == ownerSegments },
		"its files":  func(tag disk.Tag) bool { return tag.Owner == ownerStore && tag.Slot == slotCheckpoint },
		"superblock": func(tag disk.Tag) bool { return tag.Owner == ownerStore && tag.Slot == slotSuperblock },
	} {
		w := newWorld(t, 23)
		m := &model{}
		m.start(w)
		w.recover()
		w.promise(1)
		for range 8 {
			w.appendOne(m, 1000)
		}
		var held []disk.Completion
		turn := func() {
			w.now = w.now.Add(10 * clock.Millisecond)
			w.disk.Advance(w.now)
			w.s.Tick(w.now)
			for _, c := range w.disk.Poll(nil) {
				if c.Kind == disk.KindSync && hold(c.Tag) {
					held = append(held, c)
					continue
				}
				w.s.Complete(w.now, &c)
			}
			m.app.endTurn(false, 3)
			w.turn()
		}
		m.app.endTurn(true, 3)
		for range 500 {
			turn()
		}
		if len(held) == 0 || w.events[EventCheckpointDone] > 0 || w.s.superblock.durable.CheckpointOp > 0 ||
			name != "superblock" && w.s.superblock.wanted.CheckpointOp > 0 {
			t.Fatalf("%s: %d syncs held back, and the checkpoint was named", name, len(held))
		}
		hold = func(disk.Tag) bool { return false }
		for i := range held {
			w.s.Complete(w.now, &held[i])
		}
		for range 500 {
			turn()
		}
		if w.events[EventCheckpointDone] == 0 {
			t.Fatalf("%s: no checkpoint", name)
		}
	}
}

// Goal: age alone does not repeat a large checkpoint: it costs at most as many
// bytes as the journal has got since the last one. A deletion does not wait.
func TestLargeCheckpointWaitsForChanges(t *testing.T) {
	w := newWorld(t, 23)
	m := &model{}
	m.start(w)
	w.recover()
	w.promise(1)
	w.s.options.CheckpointBytes, w.s.options.JournalCapBytes = 1<<30, 1<<30
	const size = smallCheckpointBytes + 1
	due := func() bool { return w.s.CheckpointDue(m.app.applied) }
	w.appendOne(m, 1000)
	w.s.checkpointer.firstAppend = w.now.Add(-w.s.options.CheckpointEvery)
	if !due() {
		t.Fatal("a small checkpoint is not due for its age")
	}
	w.s.checkpointer.bytes = size
	for !due() {
		w.appendOne(m, 30_000)
	}
	if n := w.s.journal.Taken(); n < size || n > size*5/4 {
		t.Fatalf("a checkpoint of %d bytes is due after %d bytes of journal", size, n)
	}
	w.s.checkpointer.bytes = 2 * size
	if w.s.DropTopic(1); !due() {
		t.Fatal("the files of a deleted topic wait")
	}
}

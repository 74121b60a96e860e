package store

import (
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"pgregory.net/rapid"
)

// Goal: a lack of file descriptors loses nothing and ends nothing, at whatever
// request it is met. A start, the journal, segments, metadata and checkpoints
// wait, and continue when there are descriptors again, over crashes too.
func TestNoDescriptor(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.Uint64().Draw(t, "seed"))
		m := &model{}
		epoch := op.Epoch(0)
		limit := func(what string) {
			w.disk.SetDescriptors(max(1, w.disk.OpenFiles()+rapid.IntRange(-1, 2).Draw(t, what)))
		}
		alive := func() {
			if w.events[EventJournalFailed]+w.events[EventDamage]+w.events[EventRefused] > 0 {
				t.Fatalf("ended: %s %+v", w.last.What, w.damage)
			}
		}
		for range rapid.IntRange(1, 4).Draw(t, "lives") {
			for range rapid.IntRange(0, 2).Draw(t, "starts") {
				limit("files of a start")
				m.start(w)
				for range rapid.IntRange(0, 80).Draw(t, "steps") {
					if w.recovered != nil || !w.step() {
						break
					}
				}
				alive()
				w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
			}
			limit("files")
			m.start(w)
			for range rapid.IntRange(0, 80).Draw(t, "steps") {
				if w.recovered != nil || !w.step() {
					break
				}
			}
			w.disk.SetDescriptors(0)
			w.recover()
			m.check(t, w)
			epoch++
			w.promise(epoch)
			for range rapid.IntRange(1, 4).Draw(t, "rounds") {
				for range rapid.IntRange(1, 8).Draw(t, "appends") {
					m.append(t, w, epoch)
				}
				limit("more files")
				for range 40 {
					if w.s.CanAppend() {
						m.append(t, w, epoch)
					} else if w.step() {
						m.app.endTurn(rapid.IntRange(0, 7).Draw(t, "begin") == 0, 3)
						w.turn()
					}
				}
				alive()
				if rapid.IntRange(0, 4).Draw(t, "crash meanwhile") == 0 {
					break
				}
				w.disk.SetDescriptors(0)
				last, _ := w.s.Last()
				w.until("Flushed with a descriptor", func() bool { return w.flushed == last })
				m.flushed = last
			}
			alive()
			w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
			w.disk.SetDescriptors(0)
		}
		m.checkAll(t, w)
	})
}

// Goal: a lack of file descriptors does not hide a sync that failed after it:
// the store ends.
func TestNoDescriptorHidesNoFailedSync(t *testing.T) {
	w, m := running(t, 6)
	m.app.endTurn(true, 3)
	w.turn()
	for w.s.checkpointer.stage != checkpointSync {
		m.app.endTurn(false, 3)
		w.turn()
		if !w.step() {
			t.Fatal("no checkpoint")
		}
	}
	w.disk.SetDescriptors(1)
	w.disk.FailNextSync("checkpoints/cursor")
	w.until("the end", func() bool { return w.events[EventJournalFailed]+w.events[EventCheckpointStalled] > 0 })
	if w.last.Kind != EventJournalFailed || w.last.Err != disk.ErrIO {
		t.Fatalf("goes on: %v", w.events)
	}
}

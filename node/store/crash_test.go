package store

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"pgregory.net/rapid"
)

// model is what a store must be able to return: every entry in order, and how
// many of them were reported as flushed.
type model struct {
	entries []storedEntry
	epochs  []op.Epoch
	flushed op.Number
	app     *app
}

// start begins a run, with an application that has no state yet.
func (m *model) start(w *world) {
	m.app = &app{w: w}
	a := m.app
	w.beforeEvent = func(ev *Event) {
		if ev.Kind != EventFlushed {
			return
		}
		for a.applied < ev.Number {
			e := &m.entries[a.applied]
			a.apply(e.number, m.epochs[a.applied], op.LogMillis(e.number-1)*10, e.hash, e.body)
		}
	}
	w.afterEvent = a.onEvent
	w.start()
}

// recordAppended adds the entries of a builder.
func (m *model) recordAppended(b *op.Builder) {
	for i := range b.Entries() {
		e := b.Entry(i)
		m.entries = append(m.entries, storedEntry{e.Header.Number, e.Hash(), bytes.Clone(e.Body)})
		m.epochs = append(m.epochs, e.Header.Epoch)
	}
}

// check compares what a run recovered above the checkpoint with the model, and
// drops from the model what was lost.
func (m *model) check(t *rapid.T, w *world) {
	last := w.recovered.Number
	if last < m.flushed || int(last) > len(m.entries) {
		t.Fatalf("recovered up to %d, flushed %d, appended %d", last, m.flushed, len(m.entries))
	}
	if len(w.damage) > 0 {
		t.Fatalf("damage: %+v", w.damage[0])
	}
	from := w.loaded.Number
	if int(last-from) != len(w.entries) {
		t.Fatalf("%d entries came, checkpoint %d, last %d", len(w.entries), from, last)
	}
	for i, e := range w.entries {
		want := m.entries[int(from)+i]
		if e.number != want.number || e.hash != want.hash || !bytes.Equal(e.body, want.body) {
			t.Fatalf("entry %d is not the one that was appended", e.number)
		}
	}
	m.entries, m.epochs, m.flushed = m.entries[:last], m.epochs[:last], last
	if m.app != nil && rapid.IntRange(0, 3).Draw(t, "read") == 0 {
		m.app.readAll(m.entries)
	}
}

// Goal: whatever was reported as flushed is recovered with the same hashes, and
// of the rest a prefix is, over crashes at any point of anything, recovery
// included.
func TestCrashes(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.Uint64().Draw(t, "seed"))
		w.opts.JournalFileBytesMin = rapid.SampledFrom([]int64{0, 16 << 10}).Draw(t, "smallest file")
		m := &model{}
		epoch := op.Epoch(0)
		for range rapid.IntRange(2, 6).Draw(t, "lives") {
			m.start(w)
			// Recovery may be interrupted, twice.
			for range rapid.IntRange(0, 2).Draw(t, "cuts") {
				for range rapid.IntRange(0, 60).Draw(t, "steps") {
					if w.recovered != nil || !w.step() {
						break
					}
				}
				if w.recovered != nil {
					break
				}
				w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
				m.start(w)
			}
			w.recover()
			m.check(t, w)
			if w.recovered.Promised < epoch {
				t.Fatalf("promised %d before, %d now", epoch, w.recovered.Promised)
			}
			epoch++
			w.promise(epoch)
			for range rapid.IntRange(0, 40).Draw(t, "appends") {
				m.append(t, w, epoch)
				if w.events[EventJournalFailed] > 0 {
					break
				}
				if rapid.IntRange(0, 40).Draw(t, "fail") == 0 {
					w.disk.FailNextSync(rapid.SampledFrom([]string{"journal/", "superblock", "checkpoints/", "metadata/", "topics/"}).Draw(t, "path"))
				}
			}
			w.disk.ClearFaults()
			w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
		}
	})
}

// append appends a builder and continues for a while, maybe until it is
// flushed.
func (m *model) append(t *rapid.T, w *world, epoch op.Epoch) {
	var values [][]byte
	for range rapid.IntRange(1, 3).Draw(t, "ops") {
		n := rapid.SampledFrom([]int{0, 10, 3000, 4096 - 64 - 80 - 36, 20_000, 70_000}).Draw(t, "size")
		values = append(values, bytes.Repeat([]byte{byte(len(m.entries))}, n))
	}
	w.until("room to append", func() bool { return w.s.CanAppend() || w.events[EventJournalFailed] > 0 })
	m.flushed = max(m.flushed, w.flushed)
	if w.events[EventJournalFailed] > 0 {
		return
	}
	b := w.build(epoch, values...)
	w.s.Append(b)
	m.recordAppended(b)
	if w.events[EventJournalFailed] > 0 {
		return
	}
	m.app.endTurn(rapid.IntRange(0, 7).Draw(t, "begin") == 0, rapid.IntRange(0, 20).Draw(t, "split"))
	w.turn()
	for range rapid.IntRange(0, 30).Draw(t, "steps") {
		if !w.step() {
			break
		}
		if w.events[EventJournalFailed] == 0 {
			m.app.endTurn(false, 3)
		}
		w.turn()
	}
	m.flushed = max(m.flushed, w.flushed)
}

// Goal: the same for a journal that is truncated now and then, as an INSTALL
// does. What was truncated durably never comes back, and ReadJournal returns
// what is there.
func TestTruncations(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.Uint64().Draw(t, "seed"))
		m := &model{}
		epoch := op.Epoch(0)
		for range rapid.IntRange(2, 6).Draw(t, "lives") {
			w.start()
			for range rapid.IntRange(0, 60).Draw(t, "steps") {
				if w.recovered != nil || !w.step() {
					break
				}
			}
			if w.recovered == nil && rapid.Bool().Draw(t, "cut") {
				w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
				w.start()
			}
			w.recover()
			m.check(t, w)
			epoch++
			if m.flushed > 0 && rapid.Bool().Draw(t, "truncate") {
				m.truncate(t, w)
			}
			w.promise(epoch)
			for range rapid.IntRange(0, 10).Draw(t, "appends") {
				m.appendOnly(t, w, epoch)
			}
			m.readBack(t, w)
			w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
		}
	})
}

// truncate drops some entries. Until that is durable the node may crash, and
// then either log is valid.
func (m *model) truncate(t *rapid.T, w *world) {
	to := op.Number(rapid.IntRange(1, int(m.flushed)).Draw(t, "to"))
	w.until("room to truncate", w.s.CanAppend)
	w.s.Truncate(to, m.entries[to-1].hash)
	w.turn()
	w.until("Truncated", func() bool { return w.events[EventTruncated] > 0 })
	m.entries, m.epochs, m.flushed, w.flushed = m.entries[:to], m.epochs[:to], to, to
}

// appendOnly appends without an application.
func (m *model) appendOnly(t *rapid.T, w *world, epoch op.Epoch) {
	w.until("room to append", w.s.CanAppend)
	b := w.build(epoch, make([]byte, rapid.SampledFrom([]int{0, 3000, 70_000}).Draw(t, "size")), []byte{1})
	w.s.Append(b)
	m.recordAppended(b)
	w.turn()
	for range rapid.IntRange(0, 20).Draw(t, "steps") {
		if !w.step() {
			break
		}
	}
	m.flushed = max(m.flushed, w.flushed)
}

// readBack reads the flushed journal from some entry on, as for a follower.
func (m *model) readBack(t *rapid.T, w *world) {
	if m.flushed == 0 || rapid.Bool().Draw(t, "no reading") {
		return
	}
	from := op.Number(rapid.IntRange(1, int(m.flushed)).Draw(t, "from"))
	var got []byte
	w.afterEvent = func(ev *Event) {
		if ev.Kind == EventJournalRead {
			if ev.Err != 0 || ev.Number != from {
				t.Fatalf("reading from %d: %v %s", from, ev.Err, ev.What)
			}
			got = bytes.Clone(ev.Data)
		}
	}
	w.s.ReadJournal(from, rapid.SampledFrom([]int{1, 5000, 100_000}).Draw(t, "max"))
	w.turn()
	w.until("JournalRead", func() bool { return got != nil })
	w.afterEvent = nil
	for n := from; len(got) > 0; n++ {
		h, err := op.DecodeHeader(got)
		if err != nil || op.HashHeader(got) != m.entries[n-1].hash {
			t.Fatalf("entry %d read back is another", n)
		}
		if body := got[op.HeaderSize:][:h.BodyLen]; !bytes.Equal(body, m.entries[n-1].body) {
			t.Fatalf("entry %d read back has another body", n)
		}
		got = got[op.HeaderSize+h.BodyLen:]
	}
}

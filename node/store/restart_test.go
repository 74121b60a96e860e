package store

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"pgregory.net/rapid"
)

// journalFiles returns how many files are in the journal's directory.
func journalFiles(w *world) (n int) {
	for _, path := range w.disk.Files() {
		if strings.HasPrefix(path, "journal/") {
			n++
		}
	}
	return n
}

// startAndAppend begins a run that recovers, promises epoch and appends
// entries.
func (m *model) startAndAppend(t *rapid.T, w *world, epoch op.Epoch, entries int) {
	m.startWithoutApp(w)
	m.recoverAndAppend(t, w, epoch, entries)
}

// recoverAndAppend does the same in a run that was begun.
func (m *model) recoverAndAppend(t *rapid.T, w *world, epoch op.Epoch, entries int) {
	w.recover()
	m.check(t, w)
	w.promise(epoch)
	for range entries {
		number, _ := w.s.Last()
		w.appendBuilder(m, w.build(epoch, make([]byte, 60), []byte{byte(number)}))
		m.flushed, _ = w.s.Last()
	}
}

// startWithoutApp begins a run without an application: only the journal and the
// superblock are written.
func (m *model) startWithoutApp(w *world) {
	m.app = nil
	w.startWithoutApp()
}

// Goal: runs that follow each other quickly, however they end, keep a constant
// number of journal files. They return every entry that was flushed, and none
// that was not appended. They can append on a full disk too, because a start
// takes no more space than it frees.
func TestQuickRestarts(t *testing.T) {
	testtime.SampleChecks(t)
	testtime.CollectLess(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.Uint64().Draw(t, "seed"))
		w.opts.JournalFileBytes, w.opts.ReadChunkBytes = 512<<10, 256<<10
		m := &model{}
		epoch := op.Epoch(1)
		m.startAndAppend(t, w, epoch, 1)
		w.until("a prepared file", func() bool { return w.s.journal.Prepared() > 0 })
		w.crash(simdisk.PowerLoss)
		for range rapid.SampledFrom([]int{10, 30, testtime.Size(50, 200)}).Draw(t, "lives") {
			m.startWithoutApp(w)
			if rapid.Bool().Draw(t, "full") {
				w.disk.SetCapacity(w.disk.Used() + int64(rapid.IntRange(0, 3).Draw(t, "room"))*200<<10)
			}
			if rapid.IntRange(0, 2).Draw(t, "cut off") == 0 {
				for range rapid.IntRange(0, 60).Draw(t, "steps") {
					w.step()
				}
			} else {
				epoch++
				m.recoverAndAppend(t, w, epoch, rapid.IntRange(0, 3).Draw(t, "entries"))
				for range rapid.IntRange(0, 30).Draw(t, "steps") {
					w.step()
				}
				if rapid.Bool().Draw(t, "one under way") && w.s.CanAppend() {
					b := w.build(epoch, make([]byte, rapid.IntRange(0, 2000).Draw(t, "size")))
					w.s.Append(b)
					m.recordAppended(b)
					w.turn()
					for range rapid.IntRange(0, 6).Draw(t, "steps") {
						w.step()
					}
					m.flushed = max(m.flushed, w.flushed)
				}
			}
			if w.events[EventJournalFailed]+w.events[EventDamage] > 0 {
				t.Fatalf("failed: %+v %+v", w.last, w.damage)
			}
			// There are the current file, two prepared ones and the one that is
			// emptied; one more if half a file is not enough for all entries.
			if n := journalFiles(w); n > 4+len(m.entries)/800 {
				t.Fatalf("%d files for %d entries", n, len(m.entries))
			}
			w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
			w.disk.SetCapacity(1 << 30)
		}
		m.startAndAppend(t, w, epoch+1, 2)
	})
}

// Goal: if the journal has more than a start copies, the number of files still
// follows from what they hold: three neighbours hold more than half a file.
func TestFilesFollowBytes(t *testing.T) {
	w := newWorld(t, 41)
	w.startWithoutApp()
	w.recover()
	w.promise(1)
	held := 0
	for life := range 150 {
		for n := range life % 4 {
			size := []int{100, 3000, 9000}[n]
			w.append(1, make([]byte, size))
			held += size + 200
		}
		if n, half := journalFiles(w), 32<<10; n > 6+3*held/half {
			t.Fatalf("life %d: %d files, which hold %d bytes", life, n, held)
		}
		w.crash(simdisk.CrashKind(life % 2))
		w.startWithoutApp()
		w.recover()
	}
}

// Goal: what a start copies before it serves is bounded by half a journal file,
// or by what is above durableTo if that is more, whatever the journal holds. It
// reads that one more time, not more often.
func TestStartCopiesHalfAFile(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.Uint64().Draw(t, "seed"))
		w.opts.JournalFileBytes = 256 << 10
		for life := range rapid.IntRange(2, 5).Draw(t, "lives") {
			w.startWithoutApp()
			read, written := int64(0), int64(0)
			w.refuse = func(r *disk.Request) bool {
				switch {
				case r.Handle>>24 != ownerJournal || w.recovered != nil:
				case r.Kind == disk.KindWrite:
					written += int64(len(r.Buf))
				case r.Kind == disk.KindRead:
					read += int64(len(r.Buf))
				}
				return false
			}
			held := w.disk.Used()
			w.recover()
			if half, rest := w.opts.JournalFileBytes/2, int64(100<<10); life > 0 && (written > half+rest || read > 3*held+rest) {
				t.Fatalf("%d bytes copied, %d read of %d", written, read, held)
			}
			w.promise(op.Epoch(life + 1))
			for range rapid.IntRange(0, 12).Draw(t, "entries") {
				w.append(op.Epoch(life+1), make([]byte, rapid.SampledFrom([]int{100, 5000, 60_000}).Draw(t, "size")))
			}
			w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
		}
	})
}

// Goal: a start may be interrupted after any of its requests, by a kill or by a
// power loss. Nothing that was flushed is lost, and the next start can append,
// on a full disk too.
func TestStartCutOff(t *testing.T) {
	testtime.Slow(t, "it starts a store at each step of another start")
	testtime.CollectLess(t)
	for _, entries := range []int{1, 3, 21, 40} { // one small file with one or two prepared after it; full files before a small one
		for _, full := range []bool{false, true} {
			for _, kind := range []simdisk.CrashKind{simdisk.Kill, simdisk.PowerLoss} {
				for steps, ended := 1, false; !ended; steps++ {
					w, last := secondLife(t, uint64(steps), entries, full)
					for range steps {
						if ended = w.recovered != nil && w.s.journal.Prepared() > 0 || !w.step(); ended {
							break
						}
					}
					w.crash(kind)
					for range 2 {
						w.startWithoutApp()
						last.recovered(t, w)
						w.append(1, []byte("on"))
						w.crash(simdisk.PowerLoss)
					}
				}
			}
		}
	}
}

// Goal: if a sync fails in a start, the page cache may have what the disk does
// not have, a header for example. The next start does not rely on it when it
// removes a file: a power loss at any point of that start loses nothing.
func TestStartAfterFailedSync(t *testing.T) {
	testtime.CollectLess(t)
	failures := 0
	for _, entries := range testtime.Sample([]int{3}, []int{1, 3, 21}) {
		for fail := 1; fail <= 4; fail++ {
			for steps, ended := 1, false; !ended; steps++ {
				w, last := secondLife(t, uint64(steps), entries, false)
				for syncs := 0; w.recovered == nil && w.events[EventJournalFailed] == 0 && w.step(); {
					for i := range w.reqs {
						if r := &w.reqs[i]; r.Kind == disk.KindSync && r.Handle>>24 == ownerJournal {
							if syncs++; syncs == fail {
								w.disk.FailNextSync("journal/")
							}
						}
					}
				}
				failures += w.events[EventJournalFailed]
				w.crash(simdisk.Kill)
				w.disk.ClearFaults()
				w.startWithoutApp()
				for range steps {
					if ended = w.recovered != nil && w.s.journal.Prepared() > 0 || !w.step(); ended {
						break
					}
				}
				w.crash(simdisk.PowerLoss)
				w.startWithoutApp()
				last.recovered(t, w)
			}
		}
	}
	if failures == 0 {
		t.Fatal("no sync failed")
	}
}

// end is where a journal ended.
type end struct {
	number op.Number
	hash   op.Hash
}

// recovered recovers and checks that nothing up to the end is lost.
func (e end) recovered(t *testing.T, w *world) {
	t.Helper()
	w.recover()
	if len(w.entries) < int(e.number) || w.entries[e.number-1].hash != e.hash {
		t.Fatalf("recovered %d of %d", w.recovered.Number, e.number)
	}
}

// startWithoutApp begins a run without an application.
func (w *world) startWithoutApp() {
	w.beforeEvent, w.afterEvent = nil, nil
	w.start()
}

// secondLife returns a world whose journal has so many entries of about 8 KiB
// on disk, and whose second process has just begun, on a full disk or not.
func secondLife(t *testing.T, seed uint64, entries int, full bool) (*world, end) {
	t.Helper()
	w := newWorld(t, seed)
	w.opts.JournalFileBytes = 128 << 10
	w.startWithoutApp()
	w.recover()
	w.promise(1)
	for range entries {
		w.append(1, make([]byte, 4500))
	}
	number, hash := w.s.Last()
	prepared := 2
	if entries == 1 {
		prepared = 1 // the file is filled by less than an eighth
	}
	w.until("prepared files", func() bool { return w.s.journal.Prepared() == prepared })
	w.crash(simdisk.Kill)
	if full {
		w.disk.SetCapacity(w.disk.Used())
	}
	w.startWithoutApp()
	return w, end{number, hash}
}

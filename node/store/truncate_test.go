package store

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"pgregory.net/rapid"
)

// log is the journal of a node without an application.
type log struct {
	w       *world
	entries []storedEntry
}

// begin begins a run and promises epoch.
func (l *log) begin(epoch op.Epoch) {
	l.w.startWithoutApp()
	l.w.recover()
	l.w.promise(epoch)
}

// append appends an entry and waits until it is flushed.
func (l *log) append(epoch op.Epoch, size int) {
	l.w.t.Helper()
	l.w.append(epoch, make([]byte, size))
	number, hash := l.w.s.Last()
	l.entries = append(l.entries, storedEntry{number: number, hash: hash})
}

// cut begins a truncation.
func (l *log) cut(to int) {
	l.w.t.Helper()
	l.w.until("room to truncate", l.w.s.CanAppend)
	l.w.s.Truncate(op.Number(to), l.entries[to-1].hash)
	l.w.turn()
}

// truncate drops the entries above to, and waits until that is durable.
func (l *log) truncate(to int) {
	l.w.t.Helper()
	done := l.w.events[EventTruncated]
	l.cut(to)
	l.w.until("Truncated", func() bool { return l.w.events[EventTruncated] > done })
	l.entries, l.w.flushed = l.entries[:to], op.Number(to)
}

// Goal: a crash after any request of a truncation leaves the whole journal or
// the truncated one, and never damage, whatever was recorded as durable. Once
// the truncation was reported, what it dropped does not come back. The same
// holds for a second truncation, further down, after other entries.
func TestTruncationCutOff(t *testing.T) {
	whole, cut := 0, 0
	for _, sizes := range [][]int{{10, 10, 10, 10}, {30_000, 30_000, 30_000, 10, 10}, {70_000, 10, 70_000, 70_000}} {
		for to := 1; to < len(sizes); to++ {
			for steps, ended := 0, false; !ended; steps++ {
				l := &log{w: newWorld(t, uint64(steps))}
				w := l.w
				l.begin(1)
				for _, size := range sizes {
					l.append(1, size)
				}
				for end := w.now.Add(w.opts.withDefaults().IdleWriteAfter * 2); steps%2 == 0 && w.now < end && w.step(); {
				} // the last entry is recorded as durable
				if to > 1 {
					l.truncate(len(sizes) - 1)
					l.append(1, 20)
				}
				done := w.events[EventTruncated]
				l.cut(to)
				for range steps {
					if !w.step() {
						break
					}
				}
				ended = w.events[EventTruncated] > done && steps > 10
				w.crash(simdisk.CrashKind(steps / 2 % 2))
				w.startWithoutApp()
				w.recover()
				switch r := w.recovered; {
				case r.Hash == l.entries[to-1].hash:
					l.entries = l.entries[:to]
					cut++
				case ended || r.Hash != l.entries[len(sizes)-1].hash:
					t.Fatalf("%v to %d, %d steps: recovered %d", sizes, to, steps, r.Number)
				default:
					whole++
				}
				w.promise(2)
				l.append(2, 30)
				w.crash(simdisk.PowerLoss)
				w.startWithoutApp()
				w.recover()
				if last := l.entries[len(l.entries)-1]; w.recovered.Number != last.number || w.recovered.Hash != last.hash {
					t.Fatalf("%v to %d, %d steps: then recovered %d, not %d", sizes, to, steps, w.recovered.Number, last.number)
				}
			}
		}
	}
	if whole == 0 || cut == 0 {
		t.Fatalf("%d whole journals, %d truncated ones", whole, cut)
	}
}

// Goal: truncations do not fill the disk, however many there are. One that
// drops all that came after the last one uses the same files again, on a full
// disk too. Those that keep something in each file make a checkpoint due, which
// frees the files before publishes are refused.
func TestManyTruncations(t *testing.T) {
	for _, full := range []bool{false, true} {
		l := &log{w: newWorld(t, 1)}
		w := l.w
		l.begin(1)
		for range 3 {
			l.append(1, 40_000)
		}
		w.until("prepared files", func() bool { return w.s.journal.Prepared() == 2 })
		if full {
			w.disk.SetCapacity(w.disk.Used())
		}
		files := journalFiles(w)
		for range 100 {
			l.append(1, 1000)
			l.truncate(3)
			if n := journalFiles(w); n > files+2 || !full && w.s.JournalFull() {
				t.Fatalf("%d files, %d before", n, files)
			}
		}
	}
	l := &log{w: newWorld(t, 2)}
	w, checkpoints := l.w, 0
	l.begin(1)
	for n := range 100 {
		l.append(1, 1000)
		l.append(1, 1000)
		l.truncate(n + 1)
		if w.s.CheckpointDue(op.Number(n + 1)) {
			checkpoints++
			w.checkpointAt(l.entries[n])
		}
		if files := journalFiles(w); files > 10 || w.s.JournalFull() {
			t.Fatalf("%d files after %d truncations", files, n)
		}
	}
	if checkpoints > 60 {
		t.Fatalf("%d checkpoints", checkpoints)
	}
}

// Goal: a journal that is truncated anywhere above the checkpoint, again and
// again, with appends, checkpoints and crashes between, is what its model is.
// What can be read of it is right.
func TestTruncatedLog(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		l := &log{w: newWorld(t, rapid.Uint64().Draw(t, "seed"))}
		w := l.w
		w.opts.SpaceEvery = clock.Millisecond / 10
		checkpoint := 0
		for epoch := range op.Epoch(rapid.IntRange(2, 5).Draw(t, "lives")) {
			w.keepFrom = op.Number(rapid.IntRange(0, 1).Draw(t, "keep"))
			l.begin(epoch + 1)
			if r := w.recovered; int(r.Number) != len(l.entries) || r.Number > 0 && r.Hash != l.entries[r.Number-1].hash {
				t.Fatalf("recovered %d of %d", r.Number, len(l.entries))
			}
			for range rapid.IntRange(0, 20).Draw(t, "acts") {
				switch n := len(l.entries); rapid.IntRange(0, 7).Draw(t, "act") {
				case 0, 1:
					if n > max(0, checkpoint-1) && n > 0 {
						l.truncate(rapid.IntRange(max(1, checkpoint), n).Draw(t, "to"))
					}
				case 2:
					if n > checkpoint {
						checkpoint = rapid.IntRange(checkpoint+1, n).Draw(t, "applied")
						if rapid.Bool().Draw(t, "little space") {
							w.disk.SetCapacity(w.disk.Used() + 1<<20)
						}
						w.checkpointAt(l.entries[checkpoint-1])
						w.disk.SetCapacity(1 << 30)
					}
				case 3:
					if n > 0 {
						l.readJournal(op.Number(rapid.IntRange(1, n).Draw(t, "from")), 50_000)
					}
				case 4:
					w.s.KeepJournalFrom(op.Number(rapid.IntRange(0, n).Draw(t, "keep from")))
				default:
					l.append(epoch+1, rapid.SampledFrom([]int{10, 3000, 30_000, 70_000}).Draw(t, "size"))
				}
			}
			w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
		}
	})
}

package segment

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// Goal: large records of many partitions are not read all at once: not by a
// start, not by the rebuild of indexes, and not for readers. All are read.
func TestLargeReadsTakeTurns(t *testing.T) {
	const partitions, size = 40, 60 << 10
	o := smallOptions()
	o.ReadCacheBytes, o.ScrubBytesPerSecond = 512<<10, -1
	w := newWorld(t, 1, o)
	w.recover(nil)
	for p := range op.PartitionID(partitions) {
		rec := record(1, p, 1, size)
		w.s.Append(1, p, &rec)
	}
	at := w.flush()
	watch := func(what string, done func() bool) {
		if most := w.mostInLargeReads(done); most == 0 || most > o.ReadCacheBytes/4 {
			t.Errorf("%s reads %d bytes at once", what, most)
		}
	}
	for _, what := range []string{"a start", "a start without indexes"} {
		w.d.Crash(simdisk.Kill)
		for p := w.s.topics.from(0); p != nil && what != "a start"; p = w.s.topics.from(p.key() + 1) {
			if !w.d.Lose(p.path(1, format.IndexSuffix)) {
				t.Fatal("no index")
			}
		}
		w.d.Restart()
		w.boot()
		w.s.Tick(w.now)
		w.s.Recover(at)
		watch(what, w.s.Checked)
	}
	read := map[op.PartitionID]bool{}
	watch("a consumer", func() bool {
		for p := range op.PartitionID(partitions) {
			if read[p] {
				continue
			}
			if rec, status := w.s.Read(1, p, 1); status == Hit && len(rec.Value) == size {
				read[p] = true
			}
		}
		return len(read) == partitions
	})
}

// mostInLargeReads runs turns until done. It returns the most bytes that reads
// of more than a chunk had in flight.
func (w *world) mostInLargeReads(done func() bool) (most int64) {
	var bytes int64
	for turns := 0; !done(); turns++ {
		if turns == 100_000 {
			w.t.Fatalf("the reads do not end")
		}
		w.pass(w.now.Add(clock.Millisecond))
		for _, r := range w.reqs {
			if r.Kind == disk.KindRead && len(r.Buf) > w.o.ReadChunkBytes {
				bytes += int64(len(r.Buf))
			}
		}
		most = max(most, bytes)
		for _, c := range w.done {
			if c.Kind == disk.KindRead && len(c.Buf) > w.o.ReadChunkBytes {
				bytes -= int64(len(c.Buf))
			}
		}
	}
	return most
}

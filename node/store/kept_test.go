package store

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// Goal: the many records of a damaged partition are written once. Later
// checkpoints name the one that has them, and that one stays as long as it is
// needed.
func TestHeldRecordsAreWrittenOnce(t *testing.T) {
	w := newWorld(t, 5)
	m := &model{}
	m.start(w)
	w.recover()
	w.promise(1)
	last := op.Sequence(0)
	publish := func(n int) {
		for range n {
			last++
			r := format.Record{Sequence: last, Value: make([]byte, 1000)}
			w.s.AppendRecord(9, 0, &r)
		}
	}
	sizes := func() (sizes []int64) { // of the log's files, the newest one last
		for number := op.Number(1); number <= m.app.applied; number++ {
			if size := w.disk.Size(format.LogCheckpointName(number)); size >= 0 {
				sizes = append(sizes, size)
			}
		}
		return sizes
	}
	checkpoint := func(files int, bytes int64) {
		t.Helper()
		m.addEntries(w, op.Epoch(w.s.superblock.durable.Promised), 3)
		w.checkpoint(m)
		all := sizes()
		if len(all) != files || all[len(all)-1] > bytes {
			t.Fatalf("log checkpoints of %v bytes, want %d, the newest of at most %d", all, files, bytes)
		}
	}
	publish(30)
	checkpoint(1, 5000)
	w.crash(simdisk.PowerLoss)
	w.disk.Lose("topics/9")
	for life := range 2 {
		m.start(w)
		w.recover()
		w.promise(op.Epoch(life + 2))
		publish(100)
		checkpoint(1, 250_000)
		checkpoint(2, 5000)
		checkpoint(2, 5000)
		if life == 1 {
			publish(1)
			checkpoint(1, 250_000)
			checkpoint(2, 5000)
		}
		w.crash(simdisk.PowerLoss)
	}
	m.start(w)
	w.recover()
	if got := w.s.LastSequence(9, 0); got != last {
		t.Fatalf("the partition ends at %d, not at %d", got, last)
	}
	if _, st := w.s.Read(9, 0, 31); st != segment.Hit {
		t.Fatalf("status %d of a held record", st)
	}
	// After a repair, a cluster may commit nothing until it is copied.
	if !w.s.CheckpointDue(w.s.CheckpointOp() + 1) {
		t.Fatal("a start keeps a checkpoint that no other node can copy")
	}
	w.promise(9)
	w.s.DropTopic(9)
	checkpoint(1, 5000)
}

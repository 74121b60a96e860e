package store

import (
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/testtime"
	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"pgregory.net/rapid"
)

// Goal: a disk that is full during Bootstrap ends nothing. The store waits for
// space and continues, at whatever request it was met, and over crashes too. If
// there is too little space from the start, it refuses the directory instead.
func TestBootstrapOnFullDisk(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.Uint64().Draw(t, "seed"))
		for range rapid.IntRange(1, 3).Draw(t, "lives") {
			room := int64(rapid.IntRange(0, 40).Draw(t, "room")) << 12
			if rapid.Bool().Draw(t, "enough") {
				room += w.opts.emptyDirMin()
			}
			w.disk.SetCapacity(used(w) + room)
			w.start()
			for range rapid.IntRange(0, 60).Draw(t, "steps") {
				if !w.step() || w.recovered != nil {
					break
				}
				if rapid.IntRange(0, 15).Draw(t, "more") == 0 {
					w.disk.SetCapacity(used(w) + int64(rapid.IntRange(0, 20).Draw(t, "room"))<<12)
				}
			}
			if w.events[EventJournalFailed] > 0 {
				t.Fatalf("failed: %s", w.last.What)
			}
			if w.events[EventRefused] > 0 && w.last.Err != disk.ErrNoSpace {
				t.Fatalf("refused: %s", w.last.What)
			}
			if rapid.Bool().Draw(t, "crash") || w.events[EventRefused] > 0 {
				w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
				w.start()
			}
			w.disk.SetCapacity(1 << 30)
			w.recover()
			if w.recovered.Identity.ClusterID != testCluster {
				t.Fatal("another cluster")
			}
			w.crash(simdisk.Kill)
			if rapid.Bool().Draw(t, "again from nothing") {
				now := w.now
				w = newWorld(t, rapid.Uint64().Draw(t, "seed"))
				w.now = now
			}
		}
		w.disk.SetCapacity(1 << 30)
		w.start()
		w.recover()
	})
}

// Goal: every start syncs the name of the data directory before it serves, not
// only the one that made the directory. What was flushed survives a power loss
// in a directory that was just made.
func TestRootIsSynced(t *testing.T) {
	for seed := range uint64(30) {
		w := newWorld(t, seed)
		m := &model{}
		for life := range 3 {
			synced := 0
			w.refuse = func(r *disk.Request) bool {
				if r.Kind == disk.KindSyncRoot {
					synced++
				}
				return false
			}
			m.start(w)
			w.recover()
			if synced != 1 {
				t.Fatalf("seed %d: life %d syncs the root %d times", seed, life, synced)
			}
			if int(w.recovered.Number) != life {
				t.Fatalf("seed %d: life %d has %d entries", seed, life, w.recovered.Number)
			}
			if life == 0 {
				w.promise(1)
			}
			w.appendOne(m, 100)
			w.crash(simdisk.PowerLoss)
		}
	}
}

// Goal: a start makes the superblock's name durable, because the process that
// renamed it may have been killed before it synced the directory.
func TestSuperblockNameIsSynced(t *testing.T) {
	for seed := range uint64(20) {
		w, m := newWorld(t, seed), &model{}
		// The sync after the rename never reaches the disk.
		w.refuse = func(r *disk.Request) bool {
			return r.Kind == disk.KindSyncDir && w.s.bootstrapper.stage == bootstrapSyncName
		}
		m.start(w)
		w.until("the rename", func() bool { return len(w.refused) > 0 })
		w.crash(simdisk.Kill)
		w.refuse = nil

		m.start(w)
		w.recover()
		w.promise(1)
		w.appendOne(m, 100)
		w.crash(simdisk.PowerLoss)

		m.start(w)
		w.recover()
		if w.recovered.Number != 1 {
			t.Fatalf("seed %d: the flushed entry is lost", seed)
		}
	}
}

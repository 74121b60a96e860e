package store

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// execute executes requests that are not the store's.
func (w *world) execute(reqs ...disk.Request) {
	w.t.Helper()
	for i := range reqs {
		reqs[i].Lane, reqs[i].Handle = disk.LaneJournal, 77
	}
	w.disk.Submit(reqs)
	for w.disk.NextDeadline() != clock.Never {
		w.now = max(w.now, w.disk.NextDeadline())
		w.disk.Advance(w.now)
	}
	for _, c := range w.disk.Poll(nil) {
		if c.Err != disk.OK {
			w.t.Fatalf("%v: %v", c.Kind, c.Err)
		}
	}
}

// checkpoint writes a checkpoint of everything that was applied.
func (w *world) checkpoint(m *model) {
	w.t.Helper()
	m.app.endTurn(true, 3)
	w.turn()
	w.until("the checkpoint", func() bool {
		m.app.endTurn(false, 3)
		w.turn()
		return !w.s.Checkpointing()
	})
	if w.s.CheckpointOp() != m.app.applied {
		w.t.Fatalf("checkpoint %d, applied %d", w.s.CheckpointOp(), m.app.applied)
	}
}

// damagePartition has ways to damage a partition. files are those of the
// partition in dir, as of the last checkpoint.
var damagePartition = map[string]func(w *world, dir string, files map[string][]byte){
	"directory lost": func(w *world, dir string, _ map[string][]byte) { w.disk.Lose(dir) },
	"a file is there": func(w *world, dir string, _ map[string][]byte) {
		w.disk.Lose(dir)
		w.execute(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: dir},
			disk.Request{Kind: disk.KindClose}, disk.Request{Kind: disk.KindSyncDir, Path: disk.Parent(dir)})
	},
	"a segment is a directory": func(w *world, dir string, files map[string][]byte) {
		path := newest(files)
		w.disk.Lose(path)
		w.execute(disk.Request{Kind: disk.KindMkdir, Path: path}, disk.Request{Kind: disk.KindSyncDir, Path: dir})
	},
	"segment lost": func(w *world, _ string, files map[string][]byte) { w.disk.Lose(newest(files)) },
	"record": func(w *world, _ string, files map[string][]byte) {
		w.disk.Rot(newest(files), int64(len(files[newest(files)]))-1, []byte{4})
	},
}

// Goal: if a partition is found damaged, it is refused and the others are
// served, at every start. Nothing is written in it, and what the journal had
// after its end is inlined from checkpoint to checkpoint. A copy that is put
// back makes it whole, to the byte.
func TestDamagedPartitionIsLeftAlone(t *testing.T) {
	const dir = "topics/1/1"
	for name, damage := range damagePartition {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 5)
			m := &model{}
			m.start(w)
			w.recover()
			w.promise(1)
			m.addEntries(w, 1, 60)
			w.checkpoint(m)
			files := map[string][]byte{}
			for _, path := range w.disk.Files() {
				if strings.HasPrefix(path, dir+"/") {
					files[path] = w.disk.ReadFile(path)
				}
			}
			m.addEntries(w, 1, 45)
			w.crash(simdisk.PowerLoss)
			damage(w, dir, files)
			before := listing(w, dir)
			for life := range 3 {
				m.start(w)
				w.recover()
				if len(w.damage) == 0 || w.damage[0].Fatal {
					t.Fatalf("life %d: damage %+v", life, w.damage)
				}
				m.checkOnlyDamaged(t, w, 1, 20)
				w.promise(op.Epoch(life + 2))
				if life > 0 {
					m.addEntries(w, op.Epoch(life+2), 3)
					w.checkpoint(m)
				}
				w.crash(simdisk.PowerLoss)
				if now := listing(w, dir); now != before {
					t.Fatalf("life %d: the partition was\n%s\nand is now\n%s", life, before, now)
				}
			}
			w.putBack(dir, files)
			m.checkWhole(t, w, dir)
		})
	}
}

// addEntries appends n entries, which go to the partitions in turn.
func (m *model) addEntries(w *world, epoch op.Epoch, n int) {
	for range n {
		w.appendBuilder(m, w.build(epoch, make([]byte, 2500)))
	}
}

// checkOnlyDamaged checks that every record can be read, except those of the
// damaged partition up to last.
func (m *model) checkOnlyDamaged(t *testing.T, w *world, damaged op.PartitionID, last op.Sequence) {
	t.Helper()
	for _, part := range []op.PartitionID{0, 1, 2} {
		for seq := op.Sequence(1); seq <= m.app.parts[part]; seq++ {
			_, st := w.s.Read(1, part, seq)
			for ; st == segment.Pending; _, st = w.s.Read(1, part, seq) {
				w.turn()
				w.step()
			}
			if held := seq > last; (part != damaged || held) && st != segment.Hit {
				t.Fatalf("record %d of partition %d: status %d", seq, part, st)
			}
		}
	}
}

// putBack replaces what is in dir by files.
func (w *world) putBack(dir string, files map[string][]byte) {
	w.disk.Lose(dir)
	w.execute(disk.Request{Kind: disk.KindMkdir, Path: dir})
	for path, b := range files {
		w.execute(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: path}, disk.Request{Kind: disk.KindWrite, Buf: b},
			disk.Request{Kind: disk.KindSync}, disk.Request{Kind: disk.KindClose})
	}
	w.execute(disk.Request{Kind: disk.KindSyncDir, Path: dir}, disk.Request{Kind: disk.KindSyncDir, Path: disk.Parent(dir)})
}

// checkWhole checks over two runs that nothing is damaged, and that the held
// records went into the segments where they belong.
func (m *model) checkWhole(t *testing.T, w *world, dir string) {
	t.Helper()
	m.start(w)
	w.recover()
	if len(w.damage) > 0 {
		t.Fatalf("put back: %+v", w.damage)
	}
	m.app.readAll(m.entries)
	w.promise(9)
	m.addEntries(w, 9, 3)
	w.checkpoint(m)
	w.crash(simdisk.PowerLoss)
	m.start(w)
	w.recover()
	m.app.readAll(m.entries)
	if names := listing(w, dir); strings.Contains(names, format.SegmentName(21, format.SegmentSuffix)) || len(w.damage) > 0 {
		t.Fatalf("a segment begins after what was damaged: %s, %+v", names, w.damage)
	}
}

// newest returns the path of the newest segment in files.
func newest(files map[string][]byte) string {
	best, path := op.Sequence(0), ""
	for p := range files {
		if base, index, ok := format.ParseSegmentName(p[strings.LastIndexByte(p, '/')+1:]); ok && !index && base > best {
			best, path = base, p
		}
	}
	return path
}

// listing returns the names of all that is in dir, with checksums of its bytes.
func listing(w *world, dir string) string {
	var all []string
	for _, path := range w.disk.Files() {
		if path == dir || strings.HasPrefix(path, dir+"/") {
			all = append(all, fmt.Sprintf("%s %x", path, sha256.Sum256(w.disk.ReadFile(path))))
		}
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

package segment

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// appendAll appends records of a size to the partition 1/0.
func (w *world) appendAll(first, last op.Sequence, size int) {
	for seq := first; seq <= last; seq++ {
		r := record(1, 0, seq, size)
		w.s.Append(1, 0, &r)
	}
}

// checkHealthy checks that nothing has failed, and that a record of 1/0 is
// there after a checkpoint and a power loss.
func (w *world) checkHealthy(seq op.Sequence) {
	w.t.Helper()
	w.events = nil
	w.settle()
	if w.s.failed || w.damages() != nil {
		w.t.Fatalf("failed %v, events %+v", w.s.failed, w.events)
	}
	w.crash(simdisk.PowerLoss, w.flush())
	if _, st := w.read(1, 0, seq); st != Hit {
		w.t.Fatalf("sequence %d has the status %d", seq, st)
	}
}

// Goal: a partition whose directory is missing takes records again when
// retention has cut all that it had.
func TestMissingDirectoryIsMadeAgain(t *testing.T) {
	w, at := filled(t, smallOptions())
	for _, path := range append(w.d.Files(), "topics/1/0") {
		if strings.HasPrefix(path, "topics/1/0") {
			w.d.Submit([]disk.Request{{Kind: disk.KindRemove, Lane: disk.LaneBackground, Path: path}})
		}
	}
	w.now = w.now.Add(clock.Minute)
	w.d.Advance(w.now)
	w.d.Poll(nil)
	w.recover(at)
	w.s.Cut(1, 0, 300)
	w.settle()
	w.appendAll(301, 320, 5000)
	w.checkHealthy(320)
}

// Goal: a partition whose shared tails are repaired can write to its segment,
// though that was opened for a read while the partition was held.
func TestWriteAfterSharedTailsAreMended(t *testing.T) {
	w := newWorld(t, 5, sharingOptions())
	w.recover(nil)
	w.appendAll(1, 10, 1000)
	w.flush()
	w.appendAll(11, 11, 100)
	w.s.shared.share(w.s.topics.find(1, 0))
	w.crash(simdisk.PowerLoss, w.flush())
	p := w.s.topics.find(1, 0)
	tail := p.shared.tails[0]
	w.d.Rot(format.PartitionDir(format.SharedTopic, tail.Segment)+"/"+format.SegmentName(1, format.SegmentSuffix), int64(tail.Offset)+20, []byte{1})
	w.appendAll(12, 30, 1000)
	w.settle()
	w.s.files.closeIdle(p)
	if _, st := w.read(1, 0, 5); st != Hit || !p.isFrozen() {
		t.Fatalf("status %d, held %v", st, p.isFrozen())
	}
	r, lost := p.nextRepair(w.s, 0), record(1, 0, 11, 100)
	if st := w.s.MendShared(&r, lost.Append(nil)); st != Hit {
		t.Fatalf("%+v is not mended: status %d", r, st)
	}
	w.turn() // it names the damage in the shared segment
	w.checkHealthy(11)
}

// Goal: a writer does not take an index that is missing for a missing segment,
// though it has joined the open of a reader, which creates nothing.
func TestWriterJoinsOpenOfMissingIndex(t *testing.T) {
	w, at := filled(t, smallOptions())
	w.recover(at)
	w.settle()
	p := w.s.topics.find(1, 0)
	w.s.files.closeIdle(p)
	w.settle()
	w.d.Lose(p.path(p.active.base, format.IndexSuffix))
	w.d.StallUntil(disk.LaneRead, w.now.Add(clock.Second))
	w.s.Read(1, 0, 300)
	w.turn()
	w.appendAll(301, 330, 5000)
	w.checkHealthy(330)
}

// Goal: a read that waits for the check of a partition does not panic when that
// check ends the set.
func TestReadWaitsForCheckThatFails(t *testing.T) {
	w, at := filled(t, smallOptions())
	w.o.RecoverWait = 1
	w.boot()
	w.s.Tick(w.now)
	w.s.Recover(at)
	var lists []disk.Request
	for range 20 {
		for _, r := range w.s.Take(nil) {
			if r.Kind == disk.KindList && r.Path == "topics/1/0" {
				lists = append(lists, r)
			} else {
				w.d.Submit([]disk.Request{r})
			}
		}
		w.now = w.now.Add(clock.Second)
		w.d.Advance(w.now)
		for _, done := range w.d.Poll(nil) {
			w.s.Complete(&done)
		}
		w.s.Tick(w.now)
	}
	w.s.Read(1, 0, 1)
	w.turn()
	w.s.Complete(&disk.Completion{Tag: lists[0].Tag, Kind: disk.KindList, Err: disk.ErrPermission})
	w.until(EventFailed, nil)
}

// Goal: after 65 536 shared segments, a new one does not get the number of one
// whose files are still to be removed.
func TestSharedNumberIsNotUsedTwice(t *testing.T) {
	w := newWorld(t, 5, sharingOptions())
	w.recover(nil)
	gone := record(2, 0, 1, 100)
	w.s.Append(2, 0, &gone)
	w.s.shared.share(w.s.topics.find(2, 0))
	w.flush()
	w.s.DropTopic(2)
	shared := w.s.topics.byID[format.SharedTopic]
	shared.partitions = append(shared.partitions, make([]*partition, 1<<16-1)...)
	w.s.shared.newest = 1<<16 - 1
	w.flush() // it drops segment 0
	w.appendAll(1, 1, 100)
	w.s.shared.share(w.s.topics.find(1, 0))
	w.flush()
	w.s.Unlink(w.s.Dropped())
	w.until(EventUnlinked, nil)
	w.checkHealthy(1)
}

// scrubbedAfter lets time pass, and reports whether the scrubber has ended a
// round.
func (w *world) scrubbedAfter(d clock.Duration) bool {
	for end := w.now.Add(d); w.now < end; {
		w.pass(end)
	}
	return slices.ContainsFunc(w.events, func(ev Event) bool { return ev.Kind == EventScrubbed })
}

// Goal: the scrubber ends its round though a partition grows faster than it
// reads.
func TestScrubLeavesBusyPartition(t *testing.T) {
	o := smallOptions()
	o.ScrubBytesPerSecond = 64 << 10
	w, at := filled(t, o)
	w.recover(at)
	for seq := op.Sequence(301); seq < 901; seq += 3 { // 150 KB a second for 20 s
		w.appendAll(seq, seq+2, 5000)
		if w.scrubbedAfter(100 * clock.Millisecond) {
			return
		}
	}
	t.Fatal("no round has ended")
}

// Goal: an event that Take emits asks for a turn.
func TestEventOfTakeIsDue(t *testing.T) {
	w, at := filled(t, smallOptions())
	w.recover(at)
	w.settle()
	w.s.scrub.at = clock.Never
	w.s.Read(1, 0, 1)
	w.s.DropTopic(1)
	if w.s.Take(nil); w.s.NextDeadline() > w.now {
		t.Fatal("the reader is not told that its record is gone")
	}
}

// Goal: the scrubber finds rot in a shared segment that nobody reads.
func TestScrubFindsRotInSharedSegment(t *testing.T) {
	o := sharingOptions()
	o.ScrubBytesPerSecond = 64 << 10
	w := newWorld(t, 5, o)
	w.recover(nil)
	w.share(1, 100)
	w.crash(simdisk.PowerLoss, w.flush())
	w.settle()
	path := w.s.topics.from(0).path(1, format.SegmentSuffix)
	w.d.Rot(path, 200, []byte{1})
	if ev := w.until(EventDamage, nil); ev.Damage.Path != path || !strings.HasPrefix(path, "topics/0/") {
		t.Fatalf("%s has rotted: %+v", path, ev)
	}
}

// Goal: while no number of a shared segment is free, tails go to segments of
// their own. They are shared again when one is.
func TestNoSharedNumberIsFree(t *testing.T) {
	w := newWorld(t, 5, sharingOptions())
	w.recover(nil)
	w.s.shared.unremoved = map[op.PartitionID]bool{}
	for n := range sharedMax {
		w.s.shared.unremoved[op.PartitionID(n)] = true
	}
	w.share(1, 100)
	if w.s.shared.count != 0 {
		t.Fatalf("%d shared segments were begun", w.s.shared.count)
	}
	delete(w.s.shared.unremoved, 0)
	r := record(2, 0, 1, 100)
	if w.s.Append(2, 0, &r); !w.s.shared.canShare(w.s.topics.find(2, 0)) {
		t.Fatal("the free number is not used")
	}
	w.crash(simdisk.PowerLoss, w.flush())
	w.checkSharers(1, 100)
}

// Goal: the scrubber ends its round though shared segments come faster than it
// reads them.
func TestScrubLeavesNewSharedSegments(t *testing.T) {
	o := sharingOptions()
	o.ScrubBytesPerSecond = 16 << 10
	w := newWorld(t, 5, o)
	w.recover(nil)
	for part := range op.PartitionID(200) { // 40 KB a second for 20 s
		r := record(1, part, 1, 4000)
		w.s.Append(1, part, &r)
		w.s.shared.begun = false
		w.s.shared.share(w.s.topics.find(1, part))
		if part == 4 {
			w.crash(simdisk.PowerLoss, w.flush()) // a round begins
		}
		if w.scrubbedAfter(100 * clock.Millisecond) {
			return
		}
	}
	t.Fatal("no round has ended")
}

// copyOver puts a copy of one file in the place of another.
func (w *world) copyOver(from, to string) {
	const h = 1
	w.d.Submit([]disk.Request{
		{Kind: disk.KindOpen, Lane: disk.LaneBackground, Handle: h, Path: to},
		{Kind: disk.KindWrite, Lane: disk.LaneBackground, Handle: h, Buf: w.d.ReadFile(from)},
		{Kind: disk.KindClose, Lane: disk.LaneBackground, Handle: h},
	})
	w.now = w.now.Add(clock.Minute)
	w.d.Advance(w.now)
	w.d.Poll(nil)
}

// Goal: the records of another partition's segment are not served, though
// their sequences fit. A header that has only rotted hides no record.
func TestSegmentOfAnotherPartition(t *testing.T) {
	for _, seq := range []op.Sequence{1, 40} {
		w, at := filled(t, smallOptions())
		w.copyOver("topics/1/1/1.mqs", "topics/1/0/1.mqs")
		w.d.Rot("topics/1/1/1.mqs", 20, []byte{1})
		w.recover(at)
		w.s.scrub.at = clock.Never
		if _, st := w.read(1, 0, seq); st == Hit || len(w.damages()) != 1 || w.damages()[0].What != foreignHeader {
			t.Errorf("sequence %d: status %d, damage %v", seq, st, w.damages())
		}
		if _, st := w.read(1, 1, seq); st != Hit {
			t.Errorf("sequence %d behind a damaged header: status %d", seq, st)
		}
	}
}

// Goal: a partition neither reads nor compacts a tail from another shared
// segment than its own.
func TestSharedSegmentOfAnotherNumber(t *testing.T) {
	w := newWorld(t, 5, sharingOptions())
	w.recover(nil)
	for part := range op.PartitionID(2) {
		r := record(1, part, 1, 100)
		w.s.Append(1, part, &r)
		w.s.shared.begun = false
		w.s.shared.share(w.s.topics.find(1, part))
	}
	at := w.flush()
	w.copyOver("topics/0/1/1.mqs", "topics/0/0/1.mqs")
	w.crash(simdisk.Kill, at)
	if _, st := w.read(1, 0, 1); st == Hit {
		t.Error("the record of another partition is served")
	}
	w.crash(simdisk.Kill, at)
	w.appendAll(2, 30, 1000)
	if w.settle(); !w.s.topics.find(1, 0).isFrozen() {
		t.Error("the record of another partition is taken back")
	}
}

// Goal: damage in the last record leaves the others of its segment readable.
func TestLastRecordIsDamaged(t *testing.T) {
	w, at := filled(t, smallOptions())
	path := "topics/1/0/" + format.SegmentName(at[0].Base, format.SegmentSuffix)
	w.d.Rot(path, w.d.Size(path)-1, []byte{1})
	w.recover(at)
	for seq := op.Sequence(300); seq >= at[0].Base; seq-- {
		if _, st := w.read(1, 0, seq); (st == Hit) != (seq < 300) {
			t.Fatalf("sequence %d has the status %d", seq, st)
		}
	}
	if len(w.damages()) != 1 || !w.s.topics.find(1, 0).isFrozen() {
		t.Fatal(w.damages())
	}
}

// Goal: a writer that fails names the path that is in its way.
func TestWriterNamesObstacle(t *testing.T) {
	for _, c := range []struct {
		obstacle disk.Request
		named    string
	}{
		{disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Handle: 1, Path: "topics/1/2"}, "topics/1/2"},
		{disk.Request{Kind: disk.KindMkdir, Path: "topics/1/2/1.mqi"}, "topics/1/2/1.mqi"},
	} {
		w, at := filled(t, smallOptions())
		w.recover(at)
		c.obstacle.Lane = disk.LaneBackground
		w.d.Submit([]disk.Request{c.obstacle})
		for seq := op.Sequence(1); seq <= 30; seq++ {
			r := record(1, 2, seq, 5000)
			w.s.Append(1, 2, &r)
		}
		if ev := w.until(EventFailed, nil); ev.Path != c.named {
			t.Errorf("%s is in the way: %+v", c.named, ev)
		}
	}
}

// Goal: a writer leaves the segment of another partition alone, which has come
// in the place of its own while that was closed.
func TestWriterMeetsSegmentOfAnotherPartition(t *testing.T) {
	w, at := filled(t, smallOptions())
	w.recover(at)
	w.settle()
	w.s.files.closeIdle(w.s.topics.find(1, 0))
	w.settle()
	name := format.SegmentName(at[0].Base, format.SegmentSuffix)
	w.copyOver("topics/1/1/"+name, "topics/1/0/"+name)
	w.appendAll(301, 330, 5000)
	if ev := w.until(EventDamage, nil); ev.Damage.What != foreignHeader || w.d.Size(ev.Path) != w.d.Size("topics/1/1/"+name) {
		t.Fatalf("%+v, %d bytes", ev, w.d.Size(ev.Path))
	}
}

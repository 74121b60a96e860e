package node

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// scattered are the messages that newScattered leaves unsettled: in the middle
// of a segment, at the end of one, and at the beginning of the next.
var scattered = []uint64{3, 20, 22, 32, 33}

// newScattered returns a topic with 48 records, 8 in a segment. It also returns
// the deliveries of the scattered ones.
func newScattered(t *testing.T, defaults op.Overrides) (r *retained, held []wire.Msg) {
	r = newRetained(t, defaults)
	r.fill(48)
	r.p.join(r.id, "g", 1, 100)
	for _, m := range r.p.consume(48) {
		if slices.Contains(scattered, m.Sequence) {
			held = append(held, m)
		} else {
			r.p.ack(&m)
		}
	}
	return r, held
}

// stored returns how many records the files of the segments have.
func (r *retained) stored() (n []int64) {
	for _, base := range r.segments() {
		n = append(n, r.disk.Size(segmentOfA(base))/1000)
	}
	return n
}

func (r *retained) wantStored(d clock.Duration, want ...int64) {
	r.t.Helper()
	if r.pass(d); !slices.Equal(r.stored(), want) {
		cursor, _ := r.node.view.Cursor(1, 0)
		r.t.Fatalf("the segments %v have %v records, want %v; %+v", r.segments(), r.stored(), want, cursor)
	}
	if found := damageOn(r.disk); found != "" {
		r.t.Fatal(found)
	}
}

// Goal: under each rule a segment keeps only its unsettled messages, and goes
// when these are settled.
func TestHolesByEachRule(t *testing.T) {
	for name, rule := range map[string]op.Overrides{
		"settled": takesSettled,
		"age":     op.Overrides("").With(op.SettingRetentionMillis, 1000),
		"size":    op.Overrides("").With(op.SettingRetentionBytes, 1000),
	} {
		t.Run(name, func(t *testing.T) {
			r, held := newScattered(t, rule)
			r.wantStored(8*clock.Second, 1, 2, 1, 1, 8)
			if got := answerTo(r, inspect.DescribeTopic{Topic: "t"}).Held[0]; got.Messages != 13 || got.Bytes > 14_000 {
				t.Fatalf("%+v", got)
			}
			r.p.ack(&held[0])
			r.p.ack(&held[3])
			r.wantStored(6*clock.Second, 2, 1, 8)
			r.want(0, "t", 20)
		})
	}
}

// Goal: the records of a hole stay for their grace, and while a pin keeps a
// checkpoint that has them.
func TestHolesWait(t *testing.T) {
	r, _ := newScattered(t, takesSettled.With(op.SettingRetentionGrace, 3000))
	r.wantStored(2500*clock.Millisecond, 8, 8, 8, 8, 8, 8)
	pin := r.node.store.Pin()
	r.wantStored(5*clock.Second, 8, 8, 8, 8, 8, 8)
	pin.Release()
	r.wantStored(clock.Second, 1, 2, 1, 1, 8)
}

// Goal: a disk without room for the new file keeps the old one, and is
// compacted as soon as it has a little.
func TestCompactionWaitsForRoom(t *testing.T) {
	r, _ := newScattered(t, "")
	r.config.Coverage = fault.NewCoverage()
	r.kill()
	r.pass(2 * clock.Second)
	pin := r.node.store.Pin()
	answerTo(r, operator.Set{Topic: "t", Changes: takesSettled})
	r.pass(6 * clock.Second)
	r.disk.SetCapacity(1)
	pin.Release()
	if r.pass(3 * clock.Second); slices.Contains(r.stored(), 1) || r.config.Coverage.Count("store.compaction_lacks_room") == 0 {
		t.Fatal(r.stored())
	}
	r.disk.SetCapacity(r.disk.Used() + r.config.Store.JournalFileBytes/4 + 1<<20)
	r.wantStored(12*clock.Second, 1, 2, 1, 1, 8)
}

// Goal: compaction ends damage that lies in a hole, also on a single node.
func TestCompactionDropsDamage(t *testing.T) {
	r, _ := newScattered(t, "")
	r.pass(2 * clock.Second)
	r.disk.Rot(segmentOfA(33), 2500, []byte{1})
	r.kill()
	r.until("the scrubber", func() bool { return r.node.repairs.Damaged(1, 0) })
	answerTo(r, operator.Set{Topic: "t", Changes: takesSettled})
	if r.wantStored(8*clock.Second, 1, 2, 1, 1, 8); r.node.repairs.Damaged(1, 0) {
		t.Fatal("the damage is not forgotten")
	}
}

// Goal: tail, a new group and a reset pass holes, also after a restart, and
// count what is left.
func TestReadersPassHoles(t *testing.T) {
	r, _ := newScattered(t, takesSettled)
	r.wantStored(8*clock.Second, 1, 2, 1, 1, 8)
	r.kill()
	want := append(slices.Clone(scattered), 41, 42, 43, 44, 45, 46, 47, 48)

	var got []uint64
	for from := uint64(1); from <= 48; {
		a := answerTo(r, inspect.ReadTail{Topic: "t", From: []uint64{from}, Max: 5})
		for _, rec := range a.Records {
			got = append(got, uint64(rec.Sequence))
		}
		from = a.Next[0]
	}
	if !slices.Equal(got, want) {
		t.Fatalf("tail has %v", got)
	}

	late := r.connect()
	late.join(r.id, "late", 1, 100)
	if lag := answerTo(r, inspect.DescribeGroup{Group: "late"}).Lag; lag != 13 {
		t.Fatalf("the new group's lag is %d", lag)
	}
	got = nil
	for _, m := range late.consume(len(want)) {
		got = append(got, m.Sequence)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the new group gets %v", got)
	}
	late.leave()
	reset := operator.ResetGroup{Group: "late", To: operator.ResetToSequence, Value: 21}
	if next := answerTo(r, reset).Sequences[0]; next != 22 {
		t.Fatalf("after a reset into a hole the group goes on with %d", next)
	}
}

// Goal: a backup fetches a segment again after its compaction, and only then.
// Its restore has all that is left.
func TestBackupOfCompactedSegments(t *testing.T) {
	r, _ := newScattered(t, "")
	dir, source := t.TempDir(), &backupSource{ask: r.ask}
	source.take(t, dir)
	answerTo(r, operator.Set{Topic: "t", Changes: takesSettled})
	r.wantStored(8*clock.Second, 1, 2, 1, 1, 8)
	for _, kept := range []int64{8, 13} {
		if got := source.take(t, dir); got.KeptBytes/1000 != kept {
			t.Fatalf("%+v, want %d records kept", got, kept)
		}
		restored(t, dir, backup.RestoreOptions{SameCluster: true}, r.node.machine.Digest())
	}
}

// Goal: Apply takes no hole with a message that a group has not settled or that
// is not due, and none that is malformed.
func TestHolesAreGuarded(t *testing.T) {
	r, _ := newScattered(t, "")
	r.p.ok((&wire.Pub{TopicID: r.id, Flags: wire.FlagPubDelay, DelayMillis: 60_000}).Append(nil))
	r.fill(20)
	try := func(first, last op.Sequence, holes ...op.Gap) bool {
		var list []byte
		for _, x := range holes {
			list = x.Append(list)
		}
		o := op.NewHoles(1, 0, op.Gap{First: first, Last: last}, op.Gaps(list))
		broker{r.node}.Propose(&o, noRef)
		r.until("the op", func() bool { return r.node.Pending() == 0 })
		return r.node.view.Retention().Gaps(1, 0) != ""
	}
	gap := func(first, last op.Sequence) op.Gap { return op.Gap{First: first, Last: last} }
	if try(17, 24, gap(17, 19), gap(21, 22)) || try(17, 24, gap(20, 21)) || try(41, 49, gap(48, 49)) {
		t.Fatal("a message in flight is gone, or one that the group has not come to")
	}
	if try(9, 16) || try(9, 16, gap(9, 16)) || try(9, 16, gap(12, 13), gap(10, 10)) || try(9, 16, gap(15, 17)) {
		t.Fatal("malformed holes were taken")
	}
	for _, m := range r.p.consume(20) {
		r.p.ack(&m)
	}
	if try(41, 49, gap(48, 49)) {
		t.Fatal("a deferred message is gone")
	}
	r.p.leave()
	answerTo(r, operator.DeleteGroup{Group: "g"})
	if try(41, 49, gap(48, 49)) || try(66, 69, gap(66, 67)) {
		t.Fatal("a delayed message is gone, or one of the last segment")
	}
	if !try(17, 24, gap(17, 19), gap(21, 22)) {
		t.Fatal("records that nobody needs stay")
	}
}

// Goal: a partition has more gaps than version 4 allows, and keeps them over a
// restart.
func TestManyHoles(t *testing.T) {
	testtime.Heavy(t)
	r := newRetained(t, "")
	r.config.Store.SegmentMaxBytes = 1 << 20
	r.kill()
	r.p = r.connect()
	for range 200 {
		r.p.publish(r.id, 0, make([]string, 100)...)
	}
	r.pass(2 * clock.Second)
	segment, _, ok := r.node.store.Candidate(1, 0, 1)
	if !ok {
		t.Fatal(r.segments())
	}
	for seq := op.Sequence(2); seq < 2*(op.GapsMax+op.TrimHolesMax); {
		var holes []byte
		for range op.TrimHolesMax {
			holes, seq = op.Gap{First: seq, Last: seq}.Append(holes), seq+2
		}
		o := op.NewHoles(1, 0, segment.Gap, op.Gaps(holes))
		broker{r.node}.Propose(&o, noRef)
	}
	r.pass(3 * clock.Second)
	r.kill()
	const removed = op.GapsMax + op.TrimHolesMax
	h, _ := format.DecodeSegmentHeader(r.disk.ReadFile(segmentOfA(1)))
	if kept := r.node.view.Retention().Kept(1, 0); kept != 20_000-removed || h.Lacks != removed || damageOn(r.disk) != "" {
		t.Fatalf("%d records are kept, and the file lacks %d: %s", kept, h.Lacks, damageOn(r.disk))
	}
}

// Goal: old dead letters go around one that a group has not settled. They count
// as purged, unless they were redriven, and no longer show or come back.
func TestHolesInDeadLetters(t *testing.T) {
	r := newRetained(t, "")
	r.fill(30)
	r.p.join(r.id, "g", 1, 100)
	for _, m := range r.p.consume(30) {
		r.p.nack(&m, wire.NackReject, 0)
	}
	reader := r.connect()
	reader.join(r.id+1, "reader", 1, 100)
	for _, m := range reader.consume(30) {
		if m.Sequence != 3 {
			reader.ack(&m)
		}
	}
	redrive := func(first, last uint64) (n uint64) {
		return answerTo(r, operator.Redrive{Topic: "t", Letters: operator.Letters{Some: true, First: first, Last: last}, Batch: operator.Batch{Max: 100}}).Redriven
	}
	redrive(5, 5)
	r.set(op.SettingDeadLetterRetention, 1000)
	r.pass(8 * clock.Second)
	r.kill()

	kept, size := r.node.view.Retention().Kept(2, 0), r.disk.Size("topics/2/0/1.mqs")
	if v, _ := r.node.view.Partition(2, 0); kept > 8 || size > 2000 || v.Redriven != 1 || v.Purged != 29-kept {
		t.Fatalf("%d are kept, the first segment has %d bytes: %+v", kept, size, v)
	}
	var listed []inspect.DeadLetter
	for a := (inspect.LetterPage{}); a.Next == nil || !a.Done(); listed = append(listed, a.DeadLetters...) {
		a = answerTo(r, inspect.ListDeadLetters{Topic: "t", Max: 100, From: a.Next})
	}
	if uint64(len(listed)) != kept || listed[0].Record.Sequence != 3 || redrive(1, 30) != kept {
		t.Fatalf("%d of %d are listed, or not all come back", len(listed), kept)
	}
}

// fillSparse adds segments to topic a that each keep one delayed message.
func (c *lagging) fillSparse(segments int) {
	for range segments {
		c.publish("a", 1, 15_000)
		c.commit(op.Op{Kind: op.KindPublish, Flags: op.FlagDelay, DelayMillis: 3_600_000, Topic: 1, Value: make([]byte, 15_000)})
		c.publish("a", 2, 15_000)
	}
}

// wantCompacted checks that the nodes have the same files for topic a, and that
// so many segments are left with their delayed message.
func (c *lagging) wantCompacted(segments int) {
	c.t.Helper()
	c.pass(5 * clock.Second)
	for i := range c.nodes {
		files := c.contents(i, "topics/1/")
		if found := damageOn(c.nodes[i].disk); found != "" || !maps.EqualFunc(files, c.contents(0, "topics/1/"), bytes.Equal) {
			c.t.Fatalf("node %d differs from node 1: %s %q", i+1, found, c.nodes[i].logs)
		}
		for base := op.Sequence(1); base < op.Sequence(4*segments); base += 4 {
			if c.read(i, 1, 0, base+1, session.LookupHit); len(files[segmentOfA(base)]) > 16_000 {
				c.t.Fatalf("node %d has not compacted segment %d", i+1, base)
			}
		}
	}
}

func newSparse(t *testing.T) *lagging {
	c := newLagging(t, func(c *Config) {
		c.Retention = op.Overrides("").With(op.SettingRetentionMillis, 500)
		c.Store.TailBytesMax, c.Store.CheckpointEvery = 16<<10, clock.Second
	})
	c.fillSparse(4)
	c.wantCompacted(3)
	return c
}

// Goal: a repair writes compacted segments as they were, also when it has to
// find out where the lost ones begin.
func TestRepairOfCompactedSegments(t *testing.T) {
	for _, lost := range [][]string{nil, {"1."}, {"5.", "9."}, {""}} {
		c := newSparse(t)
		c.kill(c.late)
		c.nodes[c.late].disk.Rot(segmentOfA(9), 500, []byte{1})
		for _, prefix := range lost {
			for _, path := range slices.Sorted(maps.Keys(c.contents(c.late, "topics/1/0/"+prefix))) {
				c.nodes[c.late].disk.Lose(path)
			}
		}
		c.start(c.late)
		c.until("the repair", func() bool { return c.marks.Count("repair.switched") > 0 })
		c.wantCompacted(3)
		c.want("catchup.switched", 0)
	}
}

// Goal: a follower that was down takes a copy with compacted segments. It keeps
// those that it has, and fetches one that was compacted meanwhile.
func TestCopyWithHoles(t *testing.T) {
	c := newSparse(t)
	c.kill(c.late)
	c.fillSparse(10)
	c.pass(5 * clock.Second)
	c.publish("b", 6, 15_000)
	c.start(c.late)
	c.caughtUp()
	c.want("catchup.switched", 1)
	c.want("catchup.segment_kept", 3)
	c.wantCompacted(13)
}

package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
)

var takesSettled = op.Overrides("").With(op.SettingRetentionSettled, 1).With(op.SettingRetentionGrace, 0)

// newHeldBack returns a topic with 40 records, 8 in a segment. The group g has
// settled all but 3 to 5 and 20 to 22, which are too many for their segments to
// get holes.
func newHeldBack(t *testing.T, defaults op.Overrides) *retained {
	r := newRetained(t, defaults)
	r.fill(40)
	r.p.join(r.id, "g", 1, 100)
	for _, m := range r.p.consume(40) {
		if !slices.Contains([]uint64{3, 4, 5, 20, 21, 22}, m.Sequence) {
			r.p.ack(&m)
		}
	}
	return r
}

// segments returns the first sequences of the topic's segments.
func (r *retained) segments() (bases []op.Sequence) {
	for _, path := range r.disk.Files() {
		if base, index, ok := format.ParseSegmentName(strings.TrimPrefix(path, "topics/1/0/")); ok && !index {
			bases = append(bases, base)
		}
	}
	slices.Sort(bases)
	return bases
}

// Goal: each rule takes the settled segments above an unsettled message, and
// says what holds it back.
func TestGapsByEachRule(t *testing.T) {
	for name, rule := range map[string]op.Overrides{
		"settled": takesSettled,
		"age":     op.Overrides("").With(op.SettingRetentionMillis, 1000),
		"size":    op.Overrides("").With(op.SettingRetentionBytes, 8000),
	} {
		t.Run(name, func(t *testing.T) {
			r := newHeldBack(t, rule)
			r.want(5*clock.Second, "t", 3)
			if got := r.segments(); !slices.Equal(got, []op.Sequence{1, 17, 33}) {
				t.Fatalf("the segments are %v", got)
			}
			held := answerTo(r, inspect.DescribeTopic{Topic: "t"}).Held[0]
			if held.Messages != 22 || held.HeldAt != 3 || held.HeldBy != "g" {
				t.Fatalf("%+v", held)
			}
		})
	}
}

// Goal: tail, a reset to a time, a new group and a restored backup pass gaps.
func TestReadersPassGaps(t *testing.T) {
	r := newHeldBack(t, takesSettled)
	r.want(4*clock.Second, "t", 3)
	want := []uint64{3, 4, 5, 6, 7, 8, 17, 18, 19, 20, 21, 22, 23, 24, 33, 34, 35, 36, 37, 38, 39, 40}

	var got []uint64
	for from, removed := uint64(1), uint64(0); from <= 40; {
		a := answerTo(r, inspect.ReadTail{Topic: "t", From: []uint64{from}, Max: 5})
		for _, rec := range a.Records {
			got = append(got, uint64(rec.Sequence))
		}
		from = a.Next[0]
		removed += a.Removed
		if from > 40 && (removed != 18 || !slices.Equal(got, want)) {
			t.Fatalf("tail has %v, and says that %d are removed", got, removed)
		}
	}

	dir := t.TempDir()
	(&backupSource{ask: r.ask}).take(t, dir)
	restored(t, dir, backup.RestoreOptions{SameCluster: true}, r.node.machine.Digest())

	late := r.connect()
	late.join(r.id, "late", 1, 100)
	if lag := answerTo(r, inspect.DescribeGroup{Group: "late"}).Lag; lag != 22 {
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
	reset := func(to operator.ResetKind, value uint64) operator.Reset {
		return answerTo(r, operator.ResetGroup{Group: "late", To: to, Value: value})
	}
	if next := reset(operator.ResetToSequence, 12).Sequences[0]; next != 17 {
		t.Fatalf("after a reset into a gap the group goes on with %d", next)
	}
	if next := reset(operator.ResetToTime, 1).Sequences[0]; next != 3 {
		t.Fatalf("after a reset to a time the group goes on with %d", next)
	}
	if skipped := reset(operator.ResetToLatest, 0).SkippedIn[0]; skipped != 22 {
		t.Fatalf("a reset to the end skips %d", skipped)
	}
}

// Goal: Apply takes nothing that a group has not settled, and nothing that is
// not due, whatever the leader has planned.
func TestGapIsGuarded(t *testing.T) {
	r := newHeldBack(t, "")
	r.p.ok((&wire.Pub{TopicID: r.id, Flags: wire.FlagPubDelay, DelayMillis: 60_000}).Append(nil))
	r.fill(20)
	try := func(first, last op.Sequence) bool {
		broker{r.node}.Propose(&op.Op{Kind: op.KindTrim, Variant: op.VariantGap, Topic: 1, Sequence: first, Cut: last}, noRef)
		r.until("the op", func() bool { return r.node.Pending() == 0 })
		return r.node.view.Retention().Gaps(1, 0).Has(first)
	}
	if try(17, 24) || try(33, 49) {
		t.Fatal("a message in flight is gone, or one that the group has not come to")
	}
	for _, m := range r.p.consume(20) {
		r.p.ack(&m)
	}
	if try(33, 49) {
		t.Fatal("a deferred message is gone")
	}
	r.p.leave()
	answerTo(r, operator.DeleteGroup{Group: "g"})
	if try(33, 49) || try(1, 8) || try(58, 61) {
		t.Fatal("a delayed message is gone, or the first or the last segment")
	}
	if !try(9, 16) {
		t.Fatal("a segment that nobody needs stays")
	}
}

// Goal: a follower that was down takes a copy with gaps, and keeps its own
// segment before them.
func TestCopyWithGaps(t *testing.T) {
	c := newLagging(t, func(c *Config) {
		c.Retention = op.Overrides("").With(op.SettingRetentionBytes, 100_000)
	})
	a, _ := c.serving().view.TopicByName([]byte("a"))
	delayed := op.Op{Kind: op.KindPublish, Flags: op.FlagDelay, DelayMillis: 3_600_000, Topic: a.ID, Value: make([]byte, 15_000)}
	for range 3 { // with fewer, their segment would be compacted
		c.commit(delayed)
	}
	c.publish("a", 8, 15_000)
	c.level()
	c.pass(clock.Second)
	c.kill(c.late)
	c.publish("a", 20, 15_000)
	c.commit(delayed)
	c.publish("a", 30, 15_000)
	c.pass(3 * clock.Second)
	c.publish("b", 6, 15_000)
	if gaps := c.serving().view.Retention().Gaps(a.ID, 0); gaps.Len() != 2 {
		t.Fatalf("the gaps are %x", gaps)
	}

	c.start(c.late)
	c.caughtUp()
	c.want("catchup.switched", 1)
	c.want("catchup.segment_kept", 1)
}

package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// newFilled returns a single node whose topic has 3 MB in one segment. Another
// program has left it so many bytes of the disk.
func newFilled(t *testing.T, free int64) *retained {
	h := newHarness(t, nil)
	p := h.connect()
	r := &retained{h, p, p.declare("t", 1)}
	p.publish(p.declare("other", 1), 0, "kept")
	for range 30 {
		p.publish(r.id, 0, strings.Repeat("x", 100_000))
	}
	h.node.store.WantCheckpoint(h.node.Applied())
	h.pass(2 * clock.Second)
	h.disk.SetCapacity(h.disk.Used() + free)
	h.until("low space", func() bool { return h.node.space.low })
	return r
}

func (r *retained) timesLogged(words string) int {
	return strings.Count(strings.Join(r.logs, "\n"), words)
}

// Goal: deleting a topic frees a single node that has no room for a checkpoint,
// also if the power fails meanwhile. Then it gives a backup again.
func TestDeletionNeedsNoRoom(t *testing.T) {
	for _, steps := range []int{-1, 0, 2, 4, 6, 9, 14, 30} {
		r := newFilled(t, 0)
		broker{r.node}.Propose(&op.Op{Kind: op.KindTopicDelete, Name: []byte("t")}, noRef)
		if steps >= 0 {
			r.until("the ballast is gone", func() bool { return r.disk.Size(format.BallastName) < 0 })
			for range steps {
				r.step()
			}
			r.crash(simdisk.PowerLoss)
		}
		if r.pass(5 * clock.Second); r.node.space.low {
			t.Fatalf("%d steps: no room beside %v", steps, r.disk.Files())
		}
		if r.disk.Size(format.BallastName) <= 0 {
			t.Fatalf("%d steps: no new ballast", steps)
		}
		p, dir := r.connect(), t.TempDir()
		other := p.declare("other", 1)
		p.publish(other, 0, "new")
		p.join(other, "g", 1, 10)
		if got := p.consume(2); string(got[0].Value) != "kept" || damageOn(r.disk) != "" {
			t.Fatalf("%d steps: %q, %s", steps, got[0].Value, damageOn(r.disk))
		}
		if steps < 0 {
			r.disk.SetCapacity(1 << 40)
			(&backupSource{ask: r.ask}).take(t, dir)
		}
	}
}

// Goal: a checkpoint that frees nothing leaves the ballast to one that does.
// Retention frees the disk as a deletion does.
func TestBallastWaitsForRetention(t *testing.T) {
	r := newFilled(t, 0)
	broker{r.node}.Propose(&op.Op{Kind: op.KindTopicCreate, Name: []byte("new"), Partitions: 1}, noRef)
	r.pass(40 * clock.Second)
	if !r.node.store.Checkpointing() || r.disk.Size(format.BallastName) <= 0 {
		t.Fatalf("no checkpoint waits beside the ballast: %v", r.disk.Files())
	}
	r.set(op.SettingRetentionMillis, 1)
	r.until("room", func() bool { return !r.node.space.low })
}

// Goal: if what retention keeps holds a segment on a full disk, the log says
// so, once. Its advice works.
func TestRetentionKeepsSegmentOnFullDisk(t *testing.T) {
	r := newFilled(t, 500<<10)
	r.set(op.SettingRetentionBytes, 200_000)
	r.want(6*clock.Second, "t", 29)
	if n := r.timesLogged("retention cannot free"); n != 1 || !r.node.space.low {
		t.Fatalf("%d warnings in %q", n, r.logs)
	}
	r.set(op.SettingRetentionMillis, 1)
	r.want(4*clock.Second, "t", 31)
	r.fill(1)
}

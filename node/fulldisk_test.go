package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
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
			r.until("the doom", func() bool { return r.timesLogged("making room") > 0 })
			for range steps {
				r.step()
			}
			r.crash(simdisk.PowerLoss)
		}
		if r.pass(5 * clock.Second); r.node.space.low {
			t.Fatalf("%d steps: no room beside %v", steps, r.disk.Files())
		}
		if pin := r.node.store.Pin(); pin == nil { // a leader would give no copy
			t.Fatalf("%d steps: %d are doomed until the next entry", steps, r.node.store.Doomed().IDs())
		} else {
			pin.Release()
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
			(&lent{ask: r.ask}).take(t, dir)
		}
	}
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

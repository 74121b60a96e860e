package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a purge, a reset and a trim free the delays that no group waits for, at
// once and in any number. The state is the same before and after Sweep, and in
// a checkpoint. A log of format 4 frees nothing.
func TestGivenUpDelaysAreFreed(t *testing.T) {
	const total = 3*container.BlockMax + 10
	for _, version := range []uint8{op.VersionFourth, op.VersionFifth} {
		l := newLog(t, op.Settings{Version: version})
		id := l.topic("t", 1)
		var groups [2]op.GroupID
		for i, name := range []string{"a", "b"} {
			g, member := l.join(name, id)
			l.must(op.Op{Kind: op.KindLeave, Group: g, Member: member})
			groups[i] = g
		}
		for i := range uint32(total) {
			l.must(delayedOp(id, 1000+i*7919%total)) // due in another order
		}
		for _, step := range []struct {
			o    op.Op
			left int
		}{
			{op.Op{Kind: op.KindDrop, Topic: id, Group: groups[0], Sequence: total}, total}, // b waits
			{op.Op{Kind: op.KindGroupReset, Group: groups[1], Sequence: 11}, total - 10},
			{op.Op{Kind: op.KindDrop, Topic: id, Group: groups[1], Sequence: 600}, total - 600},
			{op.Op{Kind: op.KindGroupDelete, Group: groups[0]}, total - 600},
			{op.Op{Kind: op.KindGroupDelete, Group: groups[1]}, total - 600},
			{op.Op{Kind: op.KindTrim, Topic: id, Sequence: 700}, total - 700},
		} {
			l.must(step.o)
			if version < op.VersionFifth {
				step.left = total
			}
			if delayed, _ := l.v.Delays(); delayed != step.left {
				t.Fatalf("format %d, after %v: %d delays, want %d", version, step.o.Kind, delayed, step.left)
			}
		}

		want := l.m.Digest()
		l.m.BeginCheckpoint()
		loaded := l.checkpoint(l.m.EncodeMetadata(nil), func() {})
		for l.m.Sweep() {
		}
		s := l.m.delays.pending[partitionKey{id, 0}]
		if loaded.Digest() != want || l.m.Digest() != want || s.byDue.Len() != s.bySeq.Len() || l.m.Check() != nil {
			t.Fatalf("format %d: %d by time, %d by sequence, %v", version, s.byDue.Len(), s.bySeq.Len(), l.m.Check())
		}
	}
}

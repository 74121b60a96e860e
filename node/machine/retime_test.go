package machine

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: when delay time has fallen behind the wall clock, as in a restored
// backup, messages with a time become due at that time in each kind of group.
// Those with a delay keep it. A checkpoint has the times.
func TestRetime(t *testing.T) {
	const wall, hour, messages = 1 << 40, 3_600_000, 600
	l := newLog(t, op.Settings{Version: op.VersionFifth})
	made := l.must((&op.Configuration{Topic: "q", Create: true, Queue: true}).Op())
	id, shared := made.TopicID, made.Group
	partitioned, _ := l.join("g", id)
	for i := range messages {
		o := delayedOp(id, hour)
		o.Priority = wire.PriorityHigh // so the shared group has it in its index
		if i%2 == 0 {
			o.At = wall + hour
		}
		l.must(o)
	}
	l.must(op.Op{Kind: op.KindDefer, Group: partitioned, Sequence: 1, Count: 100, Ownership: 1})
	if ops := slices.Collect(l.v.Retimes(0, wall+500)); len(ops) > 0 {
		t.Fatalf("half a second causes %d ops", len(ops))
	}

	want := l.m.Digest()
	l.m.BeginCheckpoint()
	loaded := l.checkpoint(l.m.EncodeMetadata(nil), func() {})
	if loaded.Digest() != want {
		t.Fatal("another state is loaded")
	}
	l.m, l.v = loaded, loaded.View()
	for _, o := range slices.Collect(l.v.Retimes(0, wall+hour-5000)) {
		l.must(o)
	}
	for seq := op.Sequence(1); seq <= messages; seq++ {
		due := dueMessage{seq, [2]delayTime{hour + 1, 5001}[seq%2]}
		inPartitioned := seq > 100 || l.m.groups.find(partitioned).hasDeferred(0, due)
		if _, got := l.v.NotDue(id, 0, seq, 0, 1); delayTime(got) != due.Due || !inPartitioned || !l.m.groups.find(shared).hasDeferred(0, due) {
			t.Fatalf("message %d is due at %d, or a group has another time than %d", seq, got, due.Due)
		}
	}
	if ops := slices.Collect(l.v.Retimes(0, wall+hour-5000)); len(ops) > 0 {
		t.Fatalf("%d ops are left", len(ops))
	}
}

// Goal: messages with one time keep their order, however their delays were
// rounded.
func TestOneTimeKeepsOrder(t *testing.T) {
	l := newLog(t, op.Settings{Version: op.VersionFifth})
	id := l.topic("t", 1)
	first, second := delayedOp(id, 5000), delayedOp(id, 4999)
	first.At, second.At = 1<<40, 1<<40
	if a, b := l.must(first).Due, l.must(second).Due; a != b {
		t.Fatalf("they are due at %d and %d", a, b)
	}
}

package machine

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

func delayedOp(t op.TopicID, millis uint32) op.Op {
	return op.Op{Kind: op.KindPublish, Flags: op.FlagDelay, Topic: t, DelayMillis: millis}
}

// Goal: a message that is delayed for 30 days holds the floor, and those behind
// it leave nothing. A repeat of its publish does not change its time, and a
// reset does not make it due.
func TestDelayHoldsOnlyItself(t *testing.T) {
	l := newLog(t, op.Settings{})
	id := l.topic("t", 1)
	g, member := l.join("g", id)
	o := delayedOp(id, wire.MaxPubDelayMillis)
	o.ProducerID, o.ProducerSeq = 7, 1
	due := l.must(o).Due
	o.DelayMillis = 1
	l.must(o)
	l.refused(wire.CodeNotOwner, op.Op{Kind: op.KindDefer, Group: g, Sequence: 1, Count: 1, Ownership: 2})
	l.must(op.Op{Kind: op.KindDefer, Group: g, Sequence: 1, Count: 1, Ownership: 1})
	for seq := op.Sequence(2); seq <= 1000; seq++ {
		l.must(delayedOp(id, 5))
		l.must(op.Op{Kind: op.KindDefer, Group: g, Sequence: seq, Count: 1, Ownership: 1})
		l.h.LogTime += 10
		d, w := l.deliver(g, 0, seq, 1)
		l.must(op.Op{Kind: op.KindAck, Group: g, Sequence: seq, Delivery: d, Ownership: w})
		l.m.Sweep()
	}
	delayed, deferred := l.v.Delays().Count()
	if c := l.cursor(g, 0); delayed != 1 || deferred != 1 || l.m.ledger.Len() != 0 || c.Floor != 0 || c.Unsettled != 1 || c.Retries != 0 || l.v.Settled(g, 0, 1) {
		t.Fatalf("%d delayed, %d deferred: %+v", delayed, deferred, c)
	}
	l.must(op.Op{Kind: op.KindLeave, Group: g, Member: member})
	l.must(op.Op{Kind: op.KindGroupReset, Group: g, Sequence: 1})
	if b := l.v.Delays().Backlog(g, 0, l.h.LogTime); b != (Backlog{1, Delayed{1, due}, 2}) || l.cursor(g, 0).Deferred != 0 {
		t.Fatalf("%+v", b)
	}
}

// Goal: a checkpoint has the due times of its beginning, while messages are
// published, deferred, delivered in any order and deleted meanwhile. The state
// that is loaded goes on as the other one did, without a sweep.
func TestDelaysInCheckpoint(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	l := newLog(t, op.Settings{})
	id := l.topic("t", 1)
	g, _ := l.join("g", id)
	var again []func(*Machine)
	do := func(o op.Op) {
		h := l.h
		again = append(again, func(m *Machine) { m.Apply(&h, &o, &Result{}) })
		again[len(again)-1](l.m)
	}
	step := func() {
		for range 40 {
			do(delayedOp(id, 1+r.Uint32N(200)))
		}
		l.h.LogTime++
		do(op.Op{Kind: op.KindDefer, Group: g, Sequence: l.cursor(g, 0).NextFirst, Count: 39, Ownership: 1})
		for d, _ := l.v.Delays().NextDeferred(g, 0, Delayed{}); d.Due <= l.h.LogTime; d, _ = l.v.Delays().NextDeferred(g, 0, d) {
			do(op.Op{Kind: op.KindDeliver, Group: g, Sequence: d.Sequence, Count: 1, Delivery: 1, Ownership: 1})
			if r.IntN(20) > 0 {
				do(op.Op{Kind: op.KindAck, Group: g, Sequence: d.Sequence, Delivery: 1, Ownership: 1})
			}
		}
		l.m.Sweep()
	}
	for round, between := range []func(){step, step, step, func() { do(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")}) }} {
		for range 50 {
			step()
		}
		want := l.m.Digest()
		again = nil
		l.m.BeginCheckpoint()
		loaded := l.checkpoint(l.m.EncodeMetadata(nil), between)
		if loaded.Digest() != want {
			t.Fatalf("round %d: another state is loaded", round)
		}
		for _, f := range again {
			f(loaded)
		}
		if a, b := l.m.Check(), loaded.Check(); a != nil || b != nil || loaded.Digest() != l.m.Digest() {
			t.Fatalf("round %d: the states go apart: %v, %v", round, a, b)
		}
	}
	if delayed, deferred := l.v.Delays().Count(); delayed+deferred > 0 {
		t.Fatalf("%d and %d are left of a deleted topic", delayed, deferred)
	}
}

// Goal: when delay time has fallen behind the wall clock, as in a restored
// backup, messages with a time become due at that time in each kind of group.
// Those with a delay keep it. A checkpoint has the times.
func TestRetime(t *testing.T) {
	const wall, hour, messages = 1 << 40, 3_600_000, 600
	l := newLog(t, op.Settings{Version: format.VersionFifth})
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
	if ops := slices.Collect(l.v.Delays().Retimes(0, wall+500)); len(ops) > 0 {
		t.Fatalf("half a second causes %d ops", len(ops))
	}

	want := l.m.Digest()
	l.m.BeginCheckpoint()
	loaded := l.checkpoint(l.m.EncodeMetadata(nil), func() {})
	if loaded.Digest() != want {
		t.Fatal("another state is loaded")
	}
	l.m, l.v = loaded, loaded.View()
	for _, o := range slices.Collect(l.v.Delays().Retimes(0, wall+hour-5000)) {
		l.must(o)
	}
	for seq := op.Sequence(1); seq <= messages; seq++ {
		due := dueMessage{seq, [2]delayTime{hour + 1, 5001}[seq%2]}
		inPartitioned := seq > 100 || l.m.groups.find(partitioned).hasDeferred(0, due)
		if _, got := l.v.Delays().NotDue(id, 0, seq, 0, 1); delayTime(got) != due.Due || !inPartitioned || !l.m.groups.find(shared).hasDeferred(0, due) {
			t.Fatalf("message %d is due at %d, or a group has another time than %d", seq, got, due.Due)
		}
	}
	if ops := slices.Collect(l.v.Delays().Retimes(0, wall+hour-5000)); len(ops) > 0 {
		t.Fatalf("%d ops are left", len(ops))
	}
}

// Goal: messages with one time keep their order, however their delays were
// rounded.
func TestOneTimeKeepsOrder(t *testing.T) {
	l := newLog(t, op.Settings{Version: format.VersionFifth})
	id := l.topic("t", 1)
	first, second := delayedOp(id, 5000), delayedOp(id, 4999)
	first.At, second.At = 1<<40, 1<<40
	if a, b := l.must(first).Due, l.must(second).Due; a != b {
		t.Fatalf("they are due at %d and %d", a, b)
	}
}

// Goal: a purge, a reset and a trim free the delays that no group waits for, at
// once and in any number. The state is the same before and after Sweep, and in
// a checkpoint. A log of format 4 frees nothing.
func TestGivenUpDelaysAreFreed(t *testing.T) {
	const total = 3*container.BlockMax + 10
	for _, version := range []uint8{format.VersionFourth, format.VersionFifth} {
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
			if version < format.VersionFifth {
				step.left = total
			}
			if delayed, _ := l.v.Delays().Count(); delayed != step.left {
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

package machine

import (
	"math/rand/v2"
	"testing"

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
	delayed, deferred := l.v.Delays()
	if c := l.cursor(g, 0); delayed != 1 || deferred != 1 || l.m.ledger.Len() != 0 || c.Floor != 0 || c.Unsettled != 1 || c.Retries != 0 || l.v.Settled(g, 0, 1) {
		t.Fatalf("%d delayed, %d deferred: %+v", delayed, deferred, c)
	}
	l.must(op.Op{Kind: op.KindLeave, Group: g, Member: member})
	l.must(op.Op{Kind: op.KindGroupReset, Group: g, Sequence: 1})
	if b := l.v.Backlog(g, 0, l.h.LogTime); b != (Backlog{1, Delayed{1, due}, 2}) || l.cursor(g, 0).Deferred != 0 {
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
		for d, _ := l.v.NextDeferred(g, 0, Delayed{}); d.Due <= l.h.LogTime; d, _ = l.v.NextDeferred(g, 0, d) {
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
	if delayed, deferred := l.v.Delays(); delayed+deferred > 0 {
		t.Fatalf("%d and %d are left of a deleted topic", delayed, deferred)
	}
}

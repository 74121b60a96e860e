package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a Trim passes no floor, whatever it names. New groups and resets begin
// behind it, a repeat is still known, and an empty partition begins a segment.
func TestTrim(t *testing.T) {
	l := newLog(t, op.Settings{})
	id := l.topic("t", 2)
	first := op.Op{Kind: op.KindPublish, Topic: id, ProducerID: 7, ProducerSeq: 1}
	l.must(first)
	l.publish(id, 0, 9)
	g, member := l.join("g", id)
	l.must(op.Op{Kind: op.KindLeave, Group: g, Member: member})
	l.must(op.Op{Kind: op.KindGroupReset, Group: g, Sequence: 5})
	trim := op.Op{Kind: op.KindTrim, Topic: id, Sequence: 99, Cut: 5}
	if r := l.must(trim); r.Sequence != 4 || r.Cut != 0 {
		t.Fatalf("beyond a floor: %+v", r)
	}
	late, _ := l.join("late", id)
	if r, c := l.must(op.Op{Kind: op.KindGroupReset, Group: g, Sequence: 1}), l.cursor(late, 0); r.Sequence != 5 || c.Start != 4 || c.Unsettled != 6 {
		t.Fatalf("a reset goes to %d, and a new group has %+v", r.Sequence, c)
	}
	if r := l.must(first); !r.Deduplicated || r.Sequence != 1 {
		t.Fatalf("a repeat: %+v", r)
	}
	for _, group := range []op.GroupID{g, late} {
		l.must(op.Op{Kind: op.KindDrop, Topic: id, Group: group, Sequence: 99})
	}
	next := op.Op{Kind: op.KindPublish, Topic: id}
	if l.must(trim).Cut != 10 || !l.must(next).Append.First || l.must(next).Append.First {
		t.Fatal("the segment does not end with the last record")
	}
	l.refused(wire.CodeUnknownTopic, op.Op{Kind: op.KindTrim, Topic: id, Partition: 2000, Sequence: 1})
	l.refused(wire.CodeUnknownGroup, op.Op{Kind: op.KindDrop, Topic: id + 1, Group: g, Sequence: 1})
}

// Goal: one Drop takes a bounded number of deliveries, and counts none that was
// acknowledged.
func TestDropIsBounded(t *testing.T) {
	l := newLog(t, op.Settings{})
	id := l.topic("t", 1)
	g, _ := l.join("g", id)
	l.publish(id, 0, 3*DropMax)
	d, w := l.deliver(g, 0, 1, DropMax+5)
	l.must(op.Op{Kind: op.KindAck, Group: g, Sequence: 2, Delivery: d + 1, Ownership: w})
	drop := op.Op{Kind: op.KindDrop, Topic: id, Group: g, Sequence: 3*DropMax - 1}
	if r := l.must(drop); r.Count != DropMax || r.Sequence != DropMax+1 {
		t.Fatalf("%+v", r)
	}
	l.must(drop)
	if c := l.cursor(g, 0); c.Expired() != 3*DropMax-2 || c.Delivered != 1 || c.Unsettled != 1 {
		t.Fatalf("%+v", c)
	}
}

// Goal: a group is not deleted as idle if a member came and went meanwhile.
func TestIdleDeleteIsFenced(t *testing.T) {
	l := newLog(t, op.Settings{Version: versionIdle})
	id := l.topic("t", 1)
	visit := func() op.Op {
		g, member := l.join("g", id)
		l.h.LogTime += 10
		l.must(op.Op{Kind: op.KindLeave, Group: g, Member: member})
		v, _ := l.v.Group(g)
		if v.IdleSince != l.h.LogTime {
			t.Fatalf("%+v", v)
		}
		return op.Op{Kind: op.KindGroupDelete, Group: g, MembershipEpoch: uint64(v.MembershipEpoch)}
	}
	stale, fresh := visit(), visit()
	l.refused(wire.CodeMutationFenced, stale)
	l.must(fresh)
}

// Goal: a message that is not due holds a Trim, until a Drop takes it.
func TestDropOfDeferred(t *testing.T) {
	l := newLog(t, op.Settings{})
	id := l.topic("t", 1)
	g, _ := l.join("g", id)
	l.must(op.Op{Kind: op.KindPublish, Flags: op.FlagDelay, Topic: id, DelayMillis: 1000})
	l.publish(id, 0, 2)
	w, _ := l.v.Owner(g, 0)
	l.must(op.Op{Kind: op.KindDefer, Group: g, Sequence: 1, Count: 1, Ownership: w.Epoch})
	l.deliver(g, 0, 2, 1)
	trim := op.Op{Kind: op.KindTrim, Topic: id, Sequence: 3}
	if l.v.Retention().DueTo(id, 0) != 0 || l.must(trim).Sequence != 0 {
		t.Fatal("it is taken")
	}
	if l.must(op.Op{Kind: op.KindDrop, Topic: id, Group: g, Sequence: 3}).Count != 3 || l.must(trim).Sequence != 3 || l.v.Retention().DueTo(id, 0) != 3 {
		t.Fatalf("%+v", l.cursor(g, 0))
	}
}

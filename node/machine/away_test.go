package machine

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// checkSnapshot checks that the owners of a group survive a snapshot.
func (l *log) checkSnapshot(g op.GroupID) {
	l.t.Helper()
	data, loaded := l.m.EncodeMetadata(nil), New()
	if err := loaded.LoadMetadata(data); err != nil {
		l.t.Fatal(err)
	}
	if err := loaded.groups.find(g).checkOwners(); err != nil || !bytes.Equal(loaded.EncodeMetadata(nil), data) {
		l.t.Fatalf("the loaded snapshot differs: %v", err)
	}
}

// Goal: a group takes 1024 members, and a snapshot has them.
func TestManyMembers(t *testing.T) {
	l := newLog(t, op.Settings{Version: op.VersionFourth})
	topic := l.topic("t", 3)
	var g op.GroupID
	for range wire.MaxGroupMembers {
		g, _ = l.join("g", topic)
	}
	l.refused(wire.CodeGroupMemberLimit, op.Op{Kind: op.KindJoin, Name: []byte("g"), Topic: topic, Member: 1})
	l.checkSnapshot(g)
}

// Goal: an owner that is away outlasts epochs and snapshots, and loses its
// partitions by an Assign or a reset.
func TestAway(t *testing.T) {
	settings := op.Settings{Version: op.VersionFourth}
	l := newLog(t, settings)
	topic := l.topic("t", 2)
	join := op.Op{Kind: op.KindJoin, Name: []byte("g"), Topic: topic, Member: 7, Cause: op.CauseResumable}
	g := l.must(join).Group
	expect := func(p op.PartitionID, want OwnerView) {
		t.Helper()
		if got, _ := l.v.Owner(g, p); got != want {
			t.Fatalf("partition %d: %+v, want %+v", p, got, want)
		}
		l.checkSnapshot(g)
	}
	newEpoch := func() {
		l.h.Epoch++
		l.must(op.Op{Kind: op.KindEpochStart, Settings: settings})
	}

	newEpoch()
	newEpoch()
	expect(0, OwnerView{Member: 7, Epoch: 1, Away: true})
	l.h.LogTime += HoldMillis
	l.must(op.Op{Kind: op.KindAssign, Group: g, Name: op.PartitionSet{}.Add(1)})
	expect(0, OwnerView{Epoch: 2})
	expect(1, OwnerView{Member: 7, Epoch: 1, Away: true})

	l.must(join)
	l.refused(wire.CodeUnknownMember, join)
	expect(1, OwnerView{Member: 7, Target: 7, Epoch: 1})

	newEpoch()
	l.must(op.Op{Kind: op.KindGroupReset, Group: g, Sequence: 1})
	expect(1, OwnerView{Epoch: 2})
}

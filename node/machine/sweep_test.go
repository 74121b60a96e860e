package machine

import (
	"testing"
	"unsafe"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: what the sizes of groups are counted with is what they take.
func TestGroupSizes(t *testing.T) {
	for _, s := range []struct {
		what       string
		want, have uintptr
	}{
		{"group", groupSize, unsafe.Sizeof(group{}) + 200}, {"ownerRun", ownerRunSize, unsafe.Sizeof(ownerRun{})},
		{"page of cursors", cursorPageSize, unsafe.Sizeof(container.Page[cursor]{})}, {"ledgerEntry", ledgerEntrySize, unsafe.Sizeof(ledgerEntry{})},
	} {
		if s.have > s.want || s.have < s.want*3/4 {
			t.Errorf("%s has %d bytes, %d are counted", s.what, s.have, s.want)
		}
	}
}

// Goal: an idle group takes less than 1 KiB, whatever its topic has, and what
// is counted is near to what it takes.
func TestIdleGroupSize(t *testing.T) {
	for _, start := range []uint8{startEarliest, startLatest} {
		l := newLog(t, op.Settings{})
		id := l.topic("t", 1024)
		for p := range op.PartitionID(1024) {
			l.apply(op.Op{Kind: op.KindPublish, Topic: id, Partition: p})
		}
		l.idleGroups(id, 1, start) // a first one, for what is made once
		before, counted := heap(), l.v.GroupBytes()
		l.idleGroups(id, 500, start)
		per, count := (heap()-before)/500, (l.v.GroupBytes()-counted)/500
		most := uint64(1 << 10)
		if start == startLatest {
			most += 1024 * startSize
		}
		t.Logf("%d bytes for each group, %d counted", per, count)
		if per > most || count < per*3/4 || count > 2*per {
			t.Errorf("start policy %d: %d bytes for each group, %d counted", start, per, count)
		}
		if err := l.m.Check(); err != nil {
			t.Fatal(err)
		}
	}
}

// fill makes a group with n unsettled messages in each of 2 partitions, which
// has lost its member.
func (l *log) fill(n int) op.GroupID {
	id := l.topic("t", 2)
	g, member := l.join("g", id)
	for p := range op.PartitionID(2) {
		for range n {
			l.apply(op.Op{Kind: op.KindPublish, Topic: id, Partition: p})
		}
		l.apply(op.Op{Kind: op.KindDeliver, Group: g, Partition: p, Sequence: 1, Count: uint32(n), Delivery: 1 + op.DeliveryID(p)<<20, Ownership: 1})
	}
	l.apply(op.Op{Kind: op.KindLeave, Group: g, Member: member})
	return g
}

// Goal: deleting a group frees its entries over later turns, a bounded number
// in each, and then their memory is free.
func TestSweep(t *testing.T) {
	const n = 50_000
	l := newLog(t, op.Settings{})
	before := heap()
	g := l.fill(n)
	l.must(op.Op{Kind: op.KindGroupReset, Group: g, Partition: 1, Sequence: 7})
	l.must(op.Op{Kind: op.KindGroupDelete, Group: g})
	turns := 0
	for more := true; more; turns++ {
		left := l.m.ledger.Len()
		more = l.m.Sweep()
		if freed := left - l.m.ledger.Len(); freed > l.m.turnMax() {
			t.Fatalf("%d entries in a turn", freed)
		}
	}
	if l.m.ledger.Len() != 0 || turns > 2*n/l.m.turnMax()+2 {
		t.Fatalf("%d entries are left after %d turns", l.m.ledger.Len(), turns)
	}
	if after := heap(); after > before+256<<10 {
		t.Errorf("%d KiB remain", (after-before)>>10)
	}
	if l.m.Sweep() || l.v.GroupBytes() != 0 {
		t.Fatalf("%d bytes are counted", l.v.GroupBytes())
	}
}

// checkpoint takes the pieces of a checkpoint that was begun, calls between
// before each, and loads them with the metadata of its beginning.
func (l *log) checkpoint(metadata []byte, between func()) *Machine {
	l.t.Helper()
	loaded := New()
	if err := loaded.LoadMetadata(metadata); err != nil {
		l.t.Fatal(err)
	}
	for kind, load := range []func([]byte) error{loaded.LoadLogPiece, loaded.LoadCursorPiece} {
		for done := false; !done; {
			between()
			var b []byte
			if b, done = l.m.NextCheckpointPiece(PieceKind(kind), nil, 1<<20); len(b) > l.m.turnMax()*64 {
				l.t.Fatalf("a piece of %d bytes", len(b))
			}
			if err := load(b); err != nil {
				l.t.Fatal(err)
			}
		}
	}
	if err := loaded.FinishLoad(); err != nil {
		l.t.Fatal(err)
	}
	return loaded
}

// Goal: a checkpoint has the entries of a group that is deleted while it is
// written, and has nothing of one that was deleted before.
func TestSweepAndCheckpoint(t *testing.T) {
	for _, before := range []bool{false, true} {
		l := newLog(t, op.Settings{})
		g := l.fill(10_000)
		remove := func() {
			l.must(op.Op{Kind: op.KindGroupReset, Group: g, Sequence: 3})
			l.must(op.Op{Kind: op.KindGroupDelete, Group: g})
			l.m.Sweep()
		}
		if before {
			remove()
		}
		l.m.BeginCheckpoint()
		metadata, want := l.m.EncodeMetadata(nil), l.m.Digest()
		if !before {
			remove()
		}
		loaded := l.checkpoint(metadata, func() { l.m.Sweep() })
		if loaded.Digest() != want {
			t.Fatalf("deleted before: %v: the checkpoint differs", before)
		}
		for l.m.Sweep() {
		}
		if l.m.ledger.Len() != 0 {
			t.Fatalf("%d entries are left", l.m.ledger.Len())
		}
	}
}

// Goal: the dedup windows of a deleted topic count for nothing at once, and are
// freed over later turns. A checkpoint has them if the topic was deleted after
// it began.
func TestSweepWindows(t *testing.T) {
	for _, before := range []bool{false, true} {
		l := newLog(t, op.Settings{})
		id := l.topic("t", 2)
		const n = 10_000
		for i := range uint64(n) {
			l.apply(op.Op{Kind: op.KindPublish, Topic: id, Partition: op.PartitionID(i % 2), ProducerID: 1 + i/2, ProducerSeq: 1})
		}
		remove := func() {
			l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")})
			if l.v.Duplicates().Producers() != 0 || l.v.Duplicates().WindowBytes() != 0 {
				t.Fatalf("%d producers, %d bytes", l.v.Duplicates().Producers(), l.v.Duplicates().WindowBytes())
			}
			if _, _, _, ok := l.v.Duplicates().ForgetCandidate(1 << 40); ok {
				t.Fatal("a removed window is to be forgotten")
			}
			l.refused(wire.CodeSeqExpired, op.Op{Kind: op.KindForgetProducer, Topic: id, ProducerID: 1})
			if left := l.m.dedup.windows.Len(); before && left != n {
				t.Fatalf("%d windows are left", left)
			}
			l.m.Sweep()
		}
		if before {
			remove()
		}
		l.m.BeginCheckpoint()
		metadata, want := l.m.EncodeMetadata(nil), l.m.Digest()
		if !before {
			remove()
		}
		if loaded := l.checkpoint(metadata, func() { l.m.Sweep() }); loaded.Digest() != want {
			t.Fatalf("deleted before: %v: the checkpoint differs", before)
		}
		for more := true; more; {
			left := l.m.dedup.windows.Len()
			if more = l.m.Sweep(); left-l.m.dedup.windows.Len() > l.m.turnMax()/windowVisits {
				t.Fatalf("%d windows in a turn", left-l.m.dedup.windows.Len())
			}
		}
		if l.m.dedup.windows.Len() != 0 || len(l.m.dedup.index) != 0 {
			t.Fatalf("%d windows are left", l.m.dedup.windows.Len())
		}
	}
}

package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

func publishOf(t op.TopicID, user uint32, producer, seq uint64) op.Op {
	return op.Op{Kind: op.KindPublish, Topic: t, User: user, ProducerID: producer, ProducerSeq: seq}
}

// shrinkAll applies the ops of one pass, and returns how many they were.
func (l *log) shrinkAll() (n int) {
	var o op.Op
	for place, found := l.v.Duplicates().NextToShrink(0, 1, l.h.LogTime, &o); place != 0; place, found = l.v.Duplicates().NextToShrink(place, 1, l.h.LogTime, &o) {
		if found {
			l.must(o)
			n++
		}
	}
	return n
}

// Goal: when memory is tight a window loses its old sequences, and no young
// one. A repeat of any sequence is then answered or refused, and never stored.
func TestWindowsShrink(t *testing.T) {
	l := newLog(t, op.Settings{Version: format.VersionFourth, ProducerWindowBytes: 12_000})
	id, last := l.topic("t", 1), uint64(0)
	takeTurns := func(n int) {
		for range n {
			last++
			l.must(publishOf(id, 5, 1, last))
			l.must(publishOf(id, 0, 2, last))
		}
	}
	takeTurns(200)
	l.h.LogTime = 2 * shrinkPeriod
	if l.shrinkAll() != 0 {
		t.Fatal("a window shrinks, though there is memory")
	}
	takeTurns(100)
	l.must(publishOf(id, 0, 3, 1)) // runs lock no new producer out
	l.h.LogTime += 2*shrinkPeriod - 1
	if l.shrinkAll() != 1 {
		t.Fatal("one window must shrink, and that is enough")
	}
	l.m.BeginCheckpoint()
	loaded := l.checkpoint(l.m.EncodeMetadata(nil), func() {})
	if loaded.Digest() != l.m.Digest() || loaded.dedup.shares[5] != l.m.dedup.shares[5] {
		t.Fatal("another state is loaded")
	}
	for seq := uint64(1); seq <= last; seq++ {
		if seq <= 200 {
			l.refused(wire.CodeSeqExpired, publishOf(id, 5, 1, seq))
		} else if r := l.must(publishOf(id, 5, 1, seq)); !r.Deduplicated || r.Sequence != op.Sequence(2*seq-1) {
			t.Fatalf("sequence %d: %+v", seq, r)
		}
	}
	takeTurns(1)
}

// Goal: a user with many producer ids leaves a sixteenth of the memory to the
// others, and each further one half of the rest. Its known producers go on.
func TestShareOfProducerIDs(t *testing.T) {
	l := newLog(t, op.Settings{Version: format.VersionFourth, ProducerWindowBytes: 160 * dedupWindowCost})
	id, producer := l.topic("t", 1), uint64(0)
	for i, want := range []int{151, 5, 3} {
		user, got := uint32(i+1), 0
		for ; !l.v.Duplicates().OverShare(user, true, 0); got++ {
			producer++
			l.must(publishOf(id, user, producer, 1))
		}
		if got != want || l.v.Duplicates().OverShare(user, false, 0) {
			t.Fatalf("user %d gets %d windows", user, got)
		}
	}
	l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")})
	if l.sweep(); l.v.Duplicates().OverShare(1, true, 0) || len(l.m.dedup.shares) > 0 {
		t.Fatalf("after the topic is deleted: %v", l.m.dedup.shares)
	}
}

package machine

import (
	"encoding/binary"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

func withID(o op.Op, n uint64, window uint32) op.Op {
	o.Flags |= op.FlagID
	o.WindowMillis = window
	binary.BigEndian.PutUint64(o.ID[:], n)
	return o
}

// Goal: an id is stored once within its window, in whatever partition, also
// after a checkpoint. The repeat uses up its producer sequence.
func TestMessageID(t *testing.T) {
	l := newLog(t, op.Settings{Version: format.VersionFourth})
	topic := l.topic("jobs", 2)
	l.publish(topic, 1, 4)
	l.must(withID(pub(topic, 1, 0, 0), 7, 100))
	l.must(withID(pub(topic, 1, 0, 0), 8, 50))

	l.m.BeginCheckpoint()
	l.m = l.checkpoint(l.m.EncodeMetadata(nil), func() {})
	l.v = l.m.View()
	l.h.LogTime = 100
	for range 2 {
		if res := l.must(withID(pub(topic, 0, 3, 1), 7, 100)); !res.Deduplicated || res.Append.Present || res.Partition != 1 || res.Sequence != 5 {
			t.Fatalf("%+v", res)
		}
	}
	if res := l.must(withID(pub(topic, 0, 3, 2), 8, 50)); res.Deduplicated || res.Sequence != 1 {
		t.Fatalf("after its window: %+v", res)
	}

	before := l.m.Digest()
	l.sweep()
	if all, _ := l.v.Duplicates().MessageIDs(0); all != 2 || l.m.Digest() != before {
		t.Fatalf("%d ids after a sweep, or another digest", all)
	}
	if res := l.must(withID(pub(topic, 0, 0, 0), 8, 50)); !res.Deduplicated {
		t.Fatal("the sweep of an old id has taken the new one")
	}
}

// Goal: a repeat is told its own record, also when a later message has its id.
func TestRepeatOfAnExpiredID(t *testing.T) {
	l := newLog(t, op.Settings{Version: format.VersionFourth})
	topic := l.topic("jobs", 1)
	l.must(withID(pub(topic, 0, 3, 1), 7, 50))
	l.h.LogTime = 100
	l.must(withID(pub(topic, 0, 3, 2), 7, 50))
	if res := l.must(withID(pub(topic, 0, 3, 1), 7, 50)); !res.Deduplicated || res.Sequence != 1 {
		t.Fatalf("%+v", res)
	}
}

// Goal: retry ids make room for newer ones, and take nothing of the budget.
func TestRetryIDsAreBounded(t *testing.T) {
	testtime.Heavy(t)
	l := newLog(t, op.Settings{Version: format.VersionFourth})
	o := pub(l.topic("jobs", 1), 0, 0, 0)
	for n := range uint64(RetryIDsMax + 1) {
		l.apply(withID(o, n, 0))
	}
	if all, _ := l.v.Duplicates().MessageIDs(0); all != 0 || len(l.m.ids.byID) != RetryIDsMax {
		t.Fatalf("%d counted, %d kept", all, len(l.m.ids.byID))
	}
	if !l.apply(withID(o, 1, 0)).Deduplicated || l.apply(withID(o, 0, 0)).Deduplicated {
		t.Fatal("another than the oldest was forgotten")
	}
}

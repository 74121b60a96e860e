package machine

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

func (l *log) sweep() {
	for l.m.Sweep() {
	}
}

// dueAfter returns the messages of partition 0 that are due after a log time.
func dueAfter(v View, t op.TopicID, after int64) (list []op.Sequence) {
	for from, last := op.Sequence(1), v.LastSeq(t, 0); from <= last; {
		next, found := v.Retention().NextDueAfter(t, 0, from, last, after)
		if from = next; found {
			list, from = append(list, next), next+1
		}
	}
	return list
}

// Goal: a due time is known after it has passed, also after a restart, and goes
// with its record. It does not count for max_delayed.
func TestDueTimeOutlivesItsDelay(t *testing.T) {
	l := newLog(t, op.Settings{})
	id := l.topic("t", 1)
	for _, millis := range []uint32{100, 5000, 300} {
		l.must(delayedOp(id, millis))
		l.publish(id, 0, 1)
	}
	l.h.LogTime = 1000
	l.must(op.Op{Kind: op.KindTick})
	l.sweep()
	l.m.BeginCheckpoint()
	for _, m := range []*Machine{l.m, l.checkpoint(l.m.EncodeMetadata(nil), func() {})} {
		delayed, _ := m.View().Delays().Count()
		if got := dueAfter(m.View(), id, 200); delayed != 1 || !slices.Equal(got, []op.Sequence{3, 5}) {
			t.Fatalf("%d are not due, and %v were not at 200", delayed, got)
		}
	}
	l.must(op.Op{Kind: op.KindTrim, Topic: id, Sequence: 2})
	l.sweep()
	if got := dueAfter(l.v, id, 0); !slices.Equal(got, []op.Sequence{3, 5}) {
		t.Fatalf("after a Trim: %v", got)
	}
	l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")})
	if n := l.m.delays.history.count; n != 0 {
		t.Fatalf("%d due times of a deleted topic", n)
	}
}

// Goal: a due time goes with its record, even if the node restarts between the
// Trim and the sweep.
func TestTrimmedDueTimeGoesAfterRestart(t *testing.T) {
	l := newLog(t, op.Settings{})
	id := l.topic("t", 1)
	l.must(delayedOp(id, 100))
	l.h.LogTime = 1000
	l.must(op.Op{Kind: op.KindTick})
	l.sweep()
	l.must(op.Op{Kind: op.KindTrim, Topic: id, Sequence: 1})
	l.m.BeginCheckpoint()
	m := l.checkpoint(l.m.EncodeMetadata(nil), func() {})
	for m.Sweep() {
	}
	if n := m.delays.history.count; n != 0 {
		t.Fatalf("%d due times of trimmed records", n)
	}
}

// Goal: at its limit the history of a busy partition is thinned, and that of a
// quiet one stays. No message seems older than it is, or much younger.
func TestDueHistoryIsThinned(t *testing.T) {
	const messages = 20 * thinMin
	l := newLog(t, op.Settings{})
	l.m.delays.history.limit = 2 * thinMin
	quiet, busy := l.topic("quiet", 1), l.topic("busy", 1)
	l.must(delayedOp(quiet, 1))
	for range messages { // message n is due at 10 n + 2
		l.h.LogTime += 10
		o := delayedOp(busy, 1)
		l.m.Apply(&l.h, &o, &Result{})
		l.sweep()
	}
	l.must(op.Op{Kind: op.KindTick})
	if n := l.m.delays.history.count; n > 2*thinMin || len(dueAfter(l.v, quiet, 0)) != 1 {
		t.Fatalf("%d due times, of the quiet topic %v", n, dueAfter(l.v, quiet, 0))
	}
	for young := op.Sequence(1); young < messages; young += 997 {
		got := dueAfter(l.v, busy, int64(10*young))[0]
		if got > young || young-got > 1+(messages-young)/thinShare {
			t.Fatalf("message %d is the first young one, and seems to be %d", young, got)
		}
	}
}

package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: texts stay within their bounds, last attempts have room of their own,
// and a reset makes room at once, however far Sweep is.
func TestTextsBound(t *testing.T) {
	l := newLog(t, op.Settings{DeliveryMaxAttempts: 1})
	id := l.topic("t", 1)
	var res Result
	for range textsMax {
		l.m.Apply(&l.h, &op.Op{Kind: op.KindPublish, Topic: id}, &res)
	}
	// nack returns n messages with a text, and counts those that have it.
	nack := func(g op.GroupID, n uint32, reason uint8, text string) (kept int) {
		d, own := l.deliver(g, 0, 1, n)
		for i := range op.Sequence(n) {
			l.m.Apply(&l.h, &op.Op{Kind: op.KindNack, Reason: reason, Group: g, Sequence: i + 1,
				Delivery: d + op.DeliveryID(i), Ownership: own, Text: []byte(text)}, &res)
			if string(l.m.View().NackText(g, 0, i+1)) == text {
				kept++
			}
		}
		return kept
	}
	waits, _ := l.join("waits", id)
	dies, member := l.join("dies", id)
	late, _ := l.join("late", id)
	got := [4]int{nack(waits, earlyTextsMax+1, op.NackRelease, "a"), nack(dies, textsMax, op.NackRetry, "b"), nack(waits, 5, op.NackRelease, "c")}
	l.must(op.Op{Kind: op.KindLeave, Group: dies, Member: member})
	l.must(op.Op{Kind: op.KindGroupReset, Group: dies, Sequence: 1})
	got[3] = nack(late, 7, op.NackRetry, "d")
	if want := [4]int{earlyTextsMax, textsMax - earlyTextsMax, 5, 7}; got != want {
		t.Fatalf("kept %v, want %v", got, want)
	}
	l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")})
	for l.m.Sweep() {
	}
	if texts := &l.m.ledger.texts; len(texts.byEntry)+len(texts.byGroup) > 0 {
		t.Fatalf("%d texts are left", len(texts.byEntry))
	}
}

package core

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

const textNoRoom = "max_delayed is reached"

// lackRoomOnce makes the broker refuse the next PUB.
func (w *world) lackRoomOnce() {
	refuse := refuseOnce(wire.OpPub, wire.CodeQuotaExceeded)
	w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
		code, _ := refuse(op)
		return code, textNoRoom
	}
}

func publishIn(batch *Batch, ref uint64, value string) Input {
	return Input{Kind: InputPublish, Handle: 1, Ref: ref, Value: []byte(value), Batch: batch}
}

// Goal: a batch that lacks room gives way as a whole, and costs the broker no
// new producer_id.
func TestBatchGivesWay(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", &ProducerOptions{ID: 7})
	for round := range uint64(3) {
		w.lackRoomOnce()
		batch, ref := &Batch{}, 3*round
		w.turn(publishIn(batch, ref, "refused"), publishIn(batch, ref+1, "behind"), publishIn(&Batch{}, ref+2, "other"))
		for _, o := range []Published{w.outcome(ref), w.outcome(ref + 1)} {
			if o.Err.Message != textNoRoom || o.Err.Unknown {
				t.Fatalf("of the batch: %+v", o)
			}
		}
		if o := w.outcome(ref + 2); o.Sequence != round+1 || o.ProducerID != 7 {
			t.Fatalf("the other: %+v", o)
		}
	}
	w.checkViolations()
}

// Goal: a publish that is cancelled in flight and then refused is not repeated,
// whatever the refusal is.
func TestRefusedAfterCancel(t *testing.T) {
	for _, code := range []wire.Code{wire.CodeQuotaExceeded, wire.CodeRateLimited, wire.CodeStorageHighWatermark} {
		w := newWorld(t, Options{})
		w.producer(1, "orders", nil)
		w.broker.Refuse = refuseOnce(wire.OpPub, code)
		batch := &Batch{}
		w.turn(publishIn(batch, 1, "refused"), publishIn(batch, 2, "behind"))
		w.turn(Input{Kind: InputCancel, Handle: 1, Batch: batch}, publishIn(nil, 3, "later"))
		w.outcome(3)
		if got := values(w.broker.Topic("orders")); !slices.Equal(got, []string{"later"}) {
			t.Errorf("%v: the log has %q", code, got)
		}
	}
}

// Goal: a skipped sequence is not used again while a PUB behind it may still
// arrive on an old connection, which would then be stored twice.
func TestSequenceOfLostConnectionIsNotReused(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", &ProducerOptions{ID: 7})
	w.lackRoomOnce()
	w.turn(publishIn(&Batch{}, 1, "refused"))
	l := w.current()
	w.toBroker(l, 1<<20)
	w.turn(publishIn(nil, 2, "behind"))
	w.toCore(l, 1<<20)
	w.cut(l, len(l.toBroker))
	if o := w.outcome(2); o.Err.Failed() || o.ProducerID == 7 {
		t.Fatalf("%+v", o)
	}
}

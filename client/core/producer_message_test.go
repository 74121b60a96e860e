package core

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a broker that does not know times gets the delay in their place. A
// delay that it, or a pinned one, cannot hold is reported.
func TestAtFallsBackToDelay(t *testing.T) {
	const day = 24 * clock.Hour
	for want, older := range map[wire.Code]func(*world){
		wire.CodeUnsupportedVersion: func(w *world) { w.broker.EditInfo = func(i *wire.ServerInfo) { i.Features &^= wire.FeatureAt } },
		wire.CodeMetadataReadOnly:   func(w *world) { w.broker.Config.Settings.Version = op.VersionFourth },
	} {
		w := newWorld(t, Options{})
		older(w)
		w.producer(1, "t", nil)
		// A broker that reads this time refuses it.
		timed := Input{Kind: InputPublish, Handle: 1, Ref: 3, At: 1 << 50, Delay: day}
		if want == wire.CodeMetadataReadOnly {
			timed.At = 0
		}
		w.turn(Input{Kind: InputPublish, Handle: 1, Ref: 1, Delay: 31 * day}, Input{Kind: InputPublish, Handle: 1, Ref: 2, Delay: 401 * day}, timed)
		w.until("the last outcome", func() bool { return len(w.outcomes[3]) > 0 })
		if w.outcome(1).Err.Code != want || w.outcome(2).Err.Code != wire.CodeMalformedPayload || w.outcome(3).Sequence != 1 {
			t.Fatalf("%+v", w.outcomes)
		}
	}
}

// Goal: a delay that a broker would ignore, or close the connection for, is not
// sent. One that is over is none.
func TestDelayRefused(t *testing.T) {
	w := newWorld(t, Options{})
	w.broker.EditInfo = func(i *wire.ServerInfo) { i.Features = 0 }
	w.producer(1, "t", nil)
	w.turn(
		Input{Kind: InputPublish, Handle: 1, Ref: 1, Delay: 1},
		Input{Kind: InputPublish, Handle: 1, Ref: 2, Delay: 400*24*clock.Hour + 1},
		Input{Kind: InputPublish, Handle: 1, Ref: 3, Delay: -clock.Second},
	)
	w.until("the last outcome", func() bool { return len(w.outcomes[3]) > 0 })
	if w.outcome(1).Err.Code != wire.CodeUnsupportedVersion || w.outcome(2).Err.Code != wire.CodeMalformedPayload || w.outcome(3).Sequence != 1 {
		t.Fatalf("%+v", w.outcomes)
	}
}

// Goal: under StrictOrder, delayed messages do not get in the way of the one
// that failed, though their sequences are lower.
func TestAwaitedComesFirst(t *testing.T) {
	var q deliveryQueue
	for _, seq := range []uint64{6, 2, 5, 1} {
		q.push(queuedDelivery{Delivery: Delivery{Sequence: seq}})
		q.sortLast(5)
	}
	var got []uint64
	for q.len() > 0 {
		got = append(got, q.remove(0).Sequence)
	}
	if !slices.Equal(got, []uint64{5, 1, 2, 6}) {
		t.Fatal(got)
	}
}

// Goal: a broker that would drop headers is not sent their message. Those
// around it are published.
func TestHeadersToOlderBroker(t *testing.T) {
	w := newWorld(t, Options{})
	w.broker.EditInfo = func(i *wire.ServerInfo) { i.Features = 0 }
	w.producer(1, "t", nil)
	w.turn(
		Input{Kind: InputPublish, Handle: 1, Ref: 1},
		Input{Kind: InputPublish, Handle: 1, Ref: 2, Headers: wire.AppendHeader(nil, "a", "b")},
		Input{Kind: InputPublish, Handle: 1, Ref: 3},
	)
	w.until("the last outcome", func() bool { return len(w.outcomes[3]) > 0 })
	if err := w.outcome(2).Err; err.Code != wire.CodeUnsupportedVersion || err.Unknown || w.outcome(3).Sequence != 2 {
		t.Fatalf("%+v, %+v", err, w.outcome(3))
	}
}

// Goal: a priority that the broker would ignore, or refuse for as long as it is
// pinned, is reported. So is an unknown one. The next message is stored.
func TestPriorityRefused(t *testing.T) {
	for want, older := range map[wire.Code]func(*world){
		wire.CodeUnsupportedVersion: func(w *world) { w.broker.EditInfo = func(i *wire.ServerInfo) { i.Features &^= wire.FeaturePriority } },
		wire.CodeMetadataReadOnly:   func(w *world) { w.broker.Config.Settings.Version = op.VersionFourth },
	} {
		w := newWorld(t, Options{})
		older(w)
		w.producer(1, "t", nil)
		w.turn(
			Input{Kind: InputPublish, Handle: 1, Ref: 1, Priority: wire.PriorityHigh},
			Input{Kind: InputPublish, Handle: 1, Ref: 2, Priority: wire.PriorityHighest + 1},
			Input{Kind: InputPublish, Handle: 1, Ref: 3},
		)
		w.until("the last outcome", func() bool { return len(w.outcomes[3]) > 0 })
		if w.outcome(1).Err.Code != want || w.outcome(2).Err.Code != wire.CodeMalformedPayload || w.outcome(3).Sequence != 1 {
			t.Fatalf("%+v", w.outcomes)
		}
	}
}

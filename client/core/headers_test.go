package core

import (
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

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

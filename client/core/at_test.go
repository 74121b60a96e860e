package core

import (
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

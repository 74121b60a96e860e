package core

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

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

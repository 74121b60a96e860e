package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/plan"
)

func injectUpgrade(n *simNode, e *plan.Event) {
	n.upgraded = true
	injectStop(n, e)
}

// checkVersion checks that every node could decode an entry that is written.
func checkVersion(w *world, e *op.Entry) {
	lowest := format.Newest
	for _, n := range w.nodes {
		lowest = min(lowest, n.binaryVersion())
	}
	if lowest == format.Newest {
		return
	}
	var o op.Op
	var older []byte
	version := uint8(0)
	err := e.Each(&o, func(int) error {
		o.Older = format.IsOlder(lowest)
		older, version = o.Append(older), max(version, o.Settings.Version)
		if o.Kind == op.KindSet || o.HasTail() {
			version = max(version, format.VersionOperable)
		}
		keepsOwners := o.Cause == op.CauseResumable || o.Kind == op.KindAssign && len(o.KeptPartitions()) > 0
		if o.Kind > op.KindDrop || o.Cause >= op.CauseFailedGroup || o.User != 0 || keepsOwners {
			version = max(version, format.VersionFourth)
		}
		if o.Kind == op.KindSet {
			if s, ok := o.Changes().NewerThan(lowest); ok {
				version = max(version, s.Info().Since)
			}
		}
		if len(o.Envelope) > 4 {
			version = max(version, o.Envelope[4])
		}
		return nil
	})
	if err != nil || version > lowest || !slices.Equal(older, e.Body) {
		w.Fail(PropertyAgreement, "entry %d has an op that a node on the older binary cannot read", e.Header.Number)
	}
}

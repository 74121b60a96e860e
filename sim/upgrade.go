package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// binaryVersion returns the highest format version that the node knows at its
// next start.
func (n *simNode) binaryVersion() uint8 {
	if n.w.knobs.upgrades && !n.upgraded {
		return format.OldestInCluster
	}
	return format.Newest
}

func (n *simNode) injectUpgrade(e *plan.Event) {
	n.upgraded = true
	n.injectStop(e)
}

// checkVersion checks that every node could decode an entry that is written.
func (w *world) checkVersion(e *op.Entry) {
	if !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.binaryVersion() < format.Newest }) {
		return
	}
	var o op.Op
	var older []byte
	version := uint8(0)
	err := e.Each(&o, func(int) error {
		o.Older = true
		older, version = o.Append(older), max(version, o.Settings.Version)
		if o.Kind == op.KindSet || o.HasTail() {
			version = max(version, format.VersionOperable)
		}
		if len(o.Envelope) > 4 {
			version = max(version, o.Envelope[4])
		}
		return nil
	})
	if err != nil || version == format.Newest || !slices.Equal(older, e.Body) {
		w.fail(PropertyAgreement, "entry %d has an op that a node on the older binary cannot read", e.Header.Number)
	}
}

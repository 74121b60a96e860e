package sim

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// recordEffects adds a turn's effects to the hash.
func (n *simNode) recordEffects() {
	for i := range n.out.Net {
		r := &n.out.Net[i]
		n.w.recordOf("node ", netKind(r.Kind), uint64(r.Conn), sum(r.Data))
	}
	for i := range n.out.Disk {
		r := &n.out.Disk[i]
		content := uint64(0)
		if r.Kind == disk.KindWrite {
			content = sum(r.Buf)
		}
		n.w.recordOf("node disk ", r.Kind.String(), uint64(r.Lane), uint64(r.Handle), uint64(r.Offset), uint64(r.Length), content)
	}
	for _, l := range n.out.Logs {
		n.w.record("node log", uint64(l.Level), sumText(l.Text))
	}
	for i := range n.out.Answers {
		n.w.record("node answer", sumValue(&n.out.Answers[i]))
	}
	for i := range n.out.Audits {
		n.w.record("node audit", sumValue(&n.out.Audits[i]))
	}
}

// traceApplied adds an op that the node has applied to the trace.
func (n *simNode) traceApplied(h *op.Header, o *op.Op, res *machine.Result) {
	if trace := n.w.options.Trace; trace != nil {
		trace(fmt.Sprintf("  %s %s applies %d: %v topic=%d partition=%d group=%d member=%x sequence=%d count=%d delivery=%x: %v",
			formatInstant(n.w.now), n.net.Name(), h.Number, o.Kind, o.Topic, o.Partition, o.Group, o.Member, o.Sequence, o.Count, o.Delivery, res.Code))
	}
}

func netKind(k net.RequestKind) string {
	return [...]string{"?", "dial", "send", "close", "abort", "pause", "resume", "admit"}[k]
}

// recordReached adds to the hash how often the run has reached each state.
func (w *world) recordReached() {
	reached := map[string]uint64{}
	w.coverage.AddTo(reached)
	var states []string
	for state := range reached { // order-free: they are sorted
		states = append(states, state)
	}
	slices.Sort(states)
	for _, state := range states {
		w.recordOf("reached ", state, reached[state])
	}
}

package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// largeDisk is more than a run can fill.
const largeDisk = 1 << 30

// diskBytes returns the size of the node's disk during the fault phase. An
// empty directory has room on it.
func (w *world) diskBytes() int64 {
	return max(w.plan.Knob("disk_bytes"), 2<<20+4*w.plan.Knob("journal_file_bytes"))
}

// fillDisk is another program that takes all the space of the node's disk but
// free bytes, and gives it back after span.
func (n *simNode) fillDisk(free int64, span clock.Duration) {
	w, d := n.w, n.disk
	w.model.diskFilled = true
	d.SetCapacity(d.Used() + free)
	w.endAfter(span, diskSetting{d, "capacity"}, func() {
		if !w.quiesced {
			d.SetCapacity(w.diskBytes())
		}
	})
}

// checkSpace checks that the node does not fill the disk by itself: it refuses
// publishes while there is room for everything else. A follower cannot refuse
// what the other two have room for, and a copy may not fit beside a node's own
// files (cluster.md, "Full disks").
func (m *faultModel) checkSpace(n *simNode) {
	for i := range n.completions {
		switch c := &n.completions[i]; {
		case c.Err != disk.ErrNoSpace:
		case inflight.IsFailedSync(c.Kind, c.Err): // only a fault does that
			n.syncLackedSpace = true
		case m.diskFilled:
		case m.w.clustered() && (!n.serving() || len(n.files(format.IncomingDir)) > 0):
			m.w.coverage.Reach("sim.disk_filled_by_peers")
			m.diskFilled = true
		default:
			m.w.fail(PropertyAvailability, "the node has filled its disk: a %s has no space, %d bytes are used", c.Kind, n.disk.Used())
			return
		}
	}
}

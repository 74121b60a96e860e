package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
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
	w.after(span, func() {
		if !w.quiesced {
			d.SetCapacity(w.diskBytes())
		}
	})
}

// checkSpace checks that the node does not fill the disk by itself: it refuses
// publishes while there is room for everything else. A copy from another node
// may not fit beside the node's own files: it is removed and tried again.
func (m *faultModel) checkSpace(n *simNode) {
	if m.diskFilled {
		return
	}
	for i := range n.completions {
		if c := &n.completions[i]; c.Err == disk.ErrNoSpace && len(n.files(format.IncomingDir)) == 0 {
			m.w.fail(PropertyAvailability, "the node has filled its disk: a %s has no space, %d bytes are used", c.Kind, n.disk.Used())
			return
		}
	}
}

package sim

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
)

// largeDisk is more than a run can fill.
const largeDisk = 1 << 30

// diskBytes returns the size of the node's disk during the fault phase. An
// empty directory has room on it.
func (w *world) diskBytes() int64 {
	return max(w.Plan.Knob("disk_bytes"), 2<<20+4*w.Plan.Knob("journal_file_bytes"))
}

// fillDisk plays another program that fills the node's disk until only free
// bytes are left, and releases the space after span.
func (n *simNode) fillDisk(free int64, span clock.Duration) {
	w, d := n.w, n.disk
	w.model.diskFilled = true
	d.SetCapacity(d.Used() + free)
	n.room = roomWatch{}
	w.endAfter(span, diskSetting{d, "capacity"}, func() {
		n.trouble(0)
		if !w.Quiesced {
			d.SetCapacity(w.diskBytes())
		}
	})
}

// roomWatch decides how long a small disk waives the checks of a cluster node.
// The waiver ends when, for healMax, the disk has been large enough for the
// cluster's data and both other nodes have been healthy. By then the node must
// have freed space by itself.
type roomWatch struct {
	lookedAt clock.Instant
	fitsFor  clock.Duration
}

// healMax is enough to find that a node is stuck, and to copy a small disk.
const healMax = 40 * clock.Second

// watchRoom runs in each turn of a node of a cluster.
func (n *simNode) watchRoom() {
	w, r := n.w, &n.room
	if w.Now.Sub(r.lookedAt) < clock.Second {
		return
	}
	r.lookedAt = w.Now
	unwell := func(other *simNode) bool {
		return other != n && (other.lacksRoom() || w.Now.Sub(max(other.troubledUntil, other.splitUntil)) < troubleEchoes)
	}
	switch {
	case n.disk.Free() >= enoughSpace, !n.fitsData():
		r.fitsFor = 0
	case slices.ContainsFunc(w.nodes, unwell):
	case w.leader.serving() && w.leader.process.Machine().View().Settings().Version >= format.VersionFourth:
		r.fitsFor += clock.Second
	}
}

// fitsData reports whether the node's disk could hold twice what any other node
// stores, beside journal files and a reserve.
func (n *simNode) fitsData() bool {
	size := n.disk.Used() + n.disk.Free()
	room := size - size*max(10, n.w.Plan.Knob("reserve_percent"))/100 - 4*n.w.Plan.Knob("journal_file_bytes") - 1<<20
	for _, other := range n.w.nodes {
		stored := int64(0)
		for _, path := range other.disk.Files() {
			if strings.Contains(path, "/") && !strings.HasPrefix(path, format.JournalDir) {
				stored += other.disk.Size(path) + disk.Alignment
			}
		}
		if other != n && 2*stored > room {
			return false
		}
	}
	return true
}

// lacksRoom reports whether a cluster node is so short of disk space that it
// need not help to form a majority.
func (n *simNode) lacksRoom() bool { return n.disk.Free() < enoughSpace && n.room.fitsFor < healMax }

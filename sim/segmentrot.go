package sim

import (
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// segmentRot records the bits that faults have flipped in a cluster's segments.
// Each segment is hit on at most one node, so the others can repair it.
type segmentRot []flippedBit

type flippedBit struct {
	disk   *simdisk.Disk
	path   string
	offset int64
	whole  byte
}

func injectSegmentRot(n *simNode, e *plan.Event) {
	w, r := n.w, prng.New(e.Seed)
	paths := slices.DeleteFunc(n.ownSegments(), func(path string) bool {
		size := n.disk.Size(path)
		return size == 0 || slices.ContainsFunc(w.rot, func(f flippedBit) bool { return f.path == path }) ||
			slices.ContainsFunc(w.nodes, func(o *simNode) bool { return o.disk.Size(path) < size })
	})
	if len(paths) == 0 {
		return
	}
	path := paths[r.Intn(len(paths))]
	offset := r.Range(0, n.disk.Size(path)-1)
	w.rot = append(w.rot, flippedBit{n.disk, path, offset, n.disk.ReadFile(path)[offset]})
	n.disk.Rot(path, offset, []byte{1})
	w.Trace("a bit flips in %s at %d", path, offset)
}

// explains reports whether a line of a node's log names a segment that was hit.
// The reported offset must not be after the flipped bit, or the node itself has
// caused the damage.
func (s segmentRot) explains(n *simNode, line string) bool {
	return slices.ContainsFunc(s, func(f flippedBit) bool {
		_, rest, _ := strings.Cut(line, f.path+" offset ")
		number, _, _ := strings.Cut(rest, " ")
		offset, err := strconv.ParseInt(number, 10, 64)
		return f.disk == n.disk && err == nil && offset <= max(f.offset, format.SegmentHeaderSize)
	})
}

// undoUnnoticed restores the flipped bits that remain after the nodes have
// stopped without known damage. Then all files must verify, and be equal.
func (s segmentRot) undoUnnoticed(nodes []*simNode) {
	for _, f := range s {
		if !slices.ContainsFunc(nodes, f.isRightOn) {
			f.disk.Restore(f.path, f.offset, f.whole^1, f.whole)
		}
	}
}

// isRightOn reports whether another node has the same byte as the flip left.
// Then the byte was part of a torn write, and recovery has since rewritten it.
func (f flippedBit) isRightOn(n *simNode) bool {
	var b [1]byte
	return n.disk != f.disk && n.disk.ReadAt(f.path, f.offset, b[:]) == 1 && b[0] == f.whole^1
}

// awaitRepairs waits until no node of a cluster knows of damage. It reports
// false when the run has ended.
func awaitRepairs(w *world) bool {
	if w.clustered() && !w.runUntil(w.Now.Add(convergeMax), func() bool { return knownDamage(w) == "" }) && !w.Stopped {
		w.Fail(PropertyRepair, "%s", knownDamage(w))
	}
	return !w.Stopped
}

// knownDamage describes damage that a node knows of, "" for none.
func knownDamage(w *world) string {
	for _, n := range w.nodes {
		if n.process != nil && len(n.process.Damages()) > 0 {
			d := n.process.Damages()[0]
			return n.net.Name() + " has not repaired " + d.Path + ": " + d.What
		}
	}
	return ""
}

package sim

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
)

// ownSegments returns the paths of the node's segments, without shared ones.
// Those of a partition are in order.
func (n *simNode) ownSegments() (paths []string) {
	for _, path := range n.files("topics/") {
		if strings.HasSuffix(path, format.SegmentSuffix) && !strings.HasPrefix(path, "topics/0/") && !strings.HasPrefix(path, "topics/old-") {
			paths = append(paths, path)
		}
	}
	slices.SortStableFunc(paths, func(a, b string) int {
		return cmp.Or(cmp.Compare(disk.Parent(a), disk.Parent(b)), len(a)-len(b))
	})
	return paths
}

// compareSegments checks that the stopped nodes have the same segments, byte
// for byte. Only the last one of a partition may be shorter than another
// node's: the rest is in the checkpoint or in the journal. So may one that was
// cut before it was written to its end, and waits for its removal.
func (w *world) compareSegments() {
	if !w.clustered() || w.stopped {
		return
	}
	for _, n := range w.nodes {
		paths := n.ownSegments()
		for i, path := range paths {
			sealed := i+1 < len(paths) && disk.Parent(paths[i+1]) == disk.Parent(path) && !w.retained.isTrimmedBefore(paths[i+1])
			own := n.disk.ReadFile(path)
			for _, other := range w.nodes {
				if other == n || other.disk.Size(path) < int64(len(own)) {
					continue
				}
				if w.excused(PropertySameFiles, "segments are equal", cmp.Or(w.model.ifSpoiled(n), w.model.ifSpoiled(other))) {
					continue
				}
				w.coverage.Reach("sim.segments_compared")
				if b := other.disk.ReadFile(path); !bytes.HasPrefix(b, own) || sealed && len(b) > len(own) {
					w.fail(PropertySameFiles, "%s differs: %s has %d bytes, and %s has %d", path, n.net.Name(), len(own), other.net.Name(), len(b))
					return
				}
			}
		}
	}
}

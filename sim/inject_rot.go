package sim

import (
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// segmentRot records the bits that faults have flipped in a cluster's segments.
// Each record stays intact on at least one node, so all damage can be repaired.
type segmentRot []flippedBit

type flippedBit struct {
	disk   *simdisk.Disk
	path   string
	offset int64
	whole  byte
}

func injectSegmentRot(n *simNode, e *plan.Event) {
	r := prng.New(e.Seed)
	if e.On("crosswise") {
		rotCrosswise(n, r)
	} else if paths := n.wholeEverywhere(); len(paths) > 0 {
		path := paths[r.Intn(len(paths))]
		n.flipBit(path, r.Range(0, n.disk.Size(path)-1))
	}
}

// wholeEverywhere returns the segments of n that all nodes have undamaged.
func (n *simNode) wholeEverywhere() []string {
	w := n.w
	return slices.DeleteFunc(n.ownSegments(), func(path string) bool {
		size := n.disk.Size(path)
		if size == 0 || slices.ContainsFunc(w.rot, func(f flippedBit) bool { return f.path == path }) ||
			slices.ContainsFunc(w.nodes, func(o *simNode) bool { return o.disk.Size(path) < size }) {
			return true
		}
		// After a compaction, the smaller file may have more records.
		last := n.lastRecordIn(path)
		isAhead := slices.ContainsFunc(w.nodes, func(o *simNode) bool { return o != n && o.lastRecordIn(path) < last })
		if isAhead {
			w.Coverage.Reach("sim.smaller_segment_is_ahead")
		}
		return isAhead
	})
}

// lastRecordIn returns the sequence of the last record in a segment's file that
// can be read without meeting damage.
func (n *simNode) lastRecordIn(path string) (last op.Sequence) {
	file := n.disk.ReadFile(path)
	for at := format.SegmentHeaderSize; at < len(file); {
		rec, size, err := format.DecodeRecord(file[at:])
		if err != nil {
			break
		}
		last = rec.Sequence
		at += size
	}
	return last
}

func (n *simNode) flipBit(path string, offset int64) {
	w := n.w
	w.rot = append(w.rot, flippedBit{n.disk, path, offset, n.disk.ReadFile(path)[offset]})
	n.disk.Rot(path, offset, []byte{1})
	w.Trace("a bit flips in %s at %d", path, offset)
}

// rotCrosswise waits until a segment has removed records (holes) that no node
// has compacted away. It then corrupts one record on all nodes but n, and the
// preceding record on n. So n has the only good copy of a record, directly
// after a record that n cannot read.
func rotCrosswise(n *simNode, r *prng.Rand) {
	w := n.w
	losesCopy := func(e plan.Event) bool { return e.Kind.Beyond || e.Kind.Name == "wipe" }
	if w.Quiesced || slices.ContainsFunc(w.Plan.Events, losesCopy) {
		return
	}
	for _, path := range n.wholeEverywhere() {
		file := n.disk.ReadFile(path)
		offsets := n.keptBehindHole(file)
		if len(offsets) == 0 || slices.ContainsFunc(w.nodes, func(o *simNode) bool { return !slices.Equal(o.disk.ReadFile(path), file) }) {
			continue
		}
		at := offsets[r.Intn(len(offsets))]
		n.flipBit(path, at-1)
		for i, other := range w.nodes {
			if other != n {
				other.flipBit(path, at+int64(i)) // a different byte on each node: see isRightOn
				// The kill empties the other node's cache, and gives n time to
				// write a checkpoint with the holes.
				other.crash(crash{kind: simdisk.Kill, down: 3 * clock.Second, why: "kill"})
			}
		}
		return
	}
	w.After(5*clock.Millisecond, func() { rotCrosswise(n, r) })
}

// keptBehindHole returns the offsets in a segment's file of the retained
// records that come after its first removed record.
func (n *simNode) keptBehindHole(file []byte) (offsets []int64) {
	h, err := format.DecodeSegmentHeader(file)
	if err != nil || n.process == nil {
		return nil
	}
	gaps, behindHole := n.process.Machine().View().Retention().Gaps(h.Topic, h.Partition), false
	for at := format.SegmentHeaderSize; ; {
		rec, size, err := format.DecodeRecord(file[at:])
		switch {
		case err != nil:
			return offsets
		case gaps.Has(rec.Sequence):
			behindHole = true
		case behindHole:
			offsets = append(offsets, int64(at))
		}
		at += size
	}
}

// explains reports whether a flipped bit explains the damage that a line of n's
// log reports. The line must name a segment that was hit, at an offset that is
// not after the flipped bit. Otherwise the node itself has caused the damage.
func (s segmentRot) explains(n *simNode, line string) bool {
	return slices.ContainsFunc(s, func(f flippedBit) bool {
		_, rest, _ := strings.Cut(line, f.path+" offset ")
		number, _, _ := strings.Cut(rest, " ")
		offset, err := strconv.ParseInt(number, 10, 64)
		return f.disk == n.disk && err == nil && offset <= max(f.offset, format.SegmentHeaderSize)
	})
}

// undoUnnoticed restores the flipped bits that no node has noticed. It runs
// after the nodes have stopped without known damage. Afterwards all files must
// verify, and be equal across the nodes.
func (s segmentRot) undoUnnoticed(nodes []*simNode) {
	for _, f := range s {
		if !slices.ContainsFunc(nodes, f.isRightOn) {
			f.disk.Restore(f.path, f.offset, f.whole^1, f.whole)
		}
	}
}

// isRightOn reports whether n is another node whose copy of the file has the
// flipped value at the same offset. In that case the value is correct: the
// flipped byte was part of a torn write, and recovery has since rewritten it.
func (f flippedBit) isRightOn(n *simNode) bool {
	var b [1]byte
	return n.disk != f.disk && n.disk.ReadAt(f.path, f.offset, b[:]) == 1 && b[0] == f.whole^1
}

// awaitRepairs waits until no node of a cluster has known damage left. It
// returns false if the run has ended.
func awaitRepairs(w *world) bool {
	if w.clustered() && !w.runUntil(w.Now.Add(convergeMax), func() bool { return knownDamage(w) == "" }) && !w.Stopped {
		w.Fail(PropertyRepair, "%s", knownDamage(w))
	}
	return !w.Stopped
}

// knownDamage describes unrepaired damage that some node has detected, or
// returns "" if there is none.
func knownDamage(w *world) string {
	for _, n := range w.nodes {
		if n.process != nil && len(n.process.Damages()) > 0 {
			d := n.process.Damages()[0]
			return n.net.Name() + " has not repaired " + d.Path + ": " + d.What
		}
	}
	return ""
}

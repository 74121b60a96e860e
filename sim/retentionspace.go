package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// awaitSpace waits until retention has taken all that it may take now, and all
// nodes have removed the files. It reports false when the run has ended.
func (r *retentionWatch) awaitSpace() bool {
	if r == nil || r.w.excused(PropertySpace, "retention takes what it may", r.w.model.ifBeyondAlone()) {
		return true
	}
	w := r.w
	if !w.replicas.converge() {
		return false
	}
	wall, reason := w.leader.clock.Read().Wall, ""
	logTime := w.leader.late.delayTime(w.leader.process.Machine().View())
	end := w.now.Add(clock.Minute + 2*r.rules.longestGrace + 2*w.plan.Span("checkpoint_every"))
	for !w.stopped && w.now < end {
		if reason = r.kept(wall, logTime); reason == "" {
			return true
		}
		w.runUntil(w.now.Add(200*clock.Millisecond), func() bool { return false })
	}
	w.fail(PropertySpace, "%s", reason)
	return false
}

// kept describes something that awaitSpace waits for, "" for nothing.
func (r *retentionWatch) kept(wall clock.WallMillis, logTime op.LogMillis) string {
	w := r.w
	if !w.leader.serving() {
		return "no node serves"
	}
	v, wall := w.leader.process.Machine().View(), min(wall, w.leader.clock.Read().Wall)
	for t, ok := v.NextTopic(0); ok && v.Settings().Version >= format.VersionOperable; t, ok = v.NextTopic(t.ID) {
		if age, size := r.rules.limits(t.ID); age == 0 && size == 0 && !r.rules.takesSettled(t.ID) {
			continue // without a rule nothing is removed, not even a file
		}
		settled := r.rules.takesSettled(t.ID) && len(v.Readers(t.ID)) > 0
		for p := range op.PartitionID(t.Partitions) {
			first, at := v.FirstSeq(t.ID, p), wall
			if r.isYoungByDelay(r.log(t.ID, p), first, logTime) {
				at = 0 // size alone takes it
			}
			if first <= min(lowestFloor(v, t.ID, p), v.DueTo(t.ID, p)) && (settled || r.isOld(r.log(t.ID, p), first, at, 80)) {
				return fmt.Sprintf("%s partition %d still has sequence %d", t.Name, p, first)
			}
			if file := r.keptFile(format.PartitionDir(t.ID, p)+"/", first, v.LastSeq(t.ID, p)); file != "" {
				return fmt.Sprintf("%s, though the partition begins at %d", file, first)
			}
		}
	}
	return ""
}

// keptFile describes a file in dir that has only records below first.
func (r *retentionWatch) keptFile(dir string, first, last op.Sequence) string {
	bases := func(n *simNode) (list []op.Sequence) {
		for _, path := range n.files(dir) {
			base, _, _ := format.ParseSegmentName(strings.TrimPrefix(path, dir))
			list = append(list, base)
		}
		return list
	}
	// Segments of an older version go together.
	upgraded := slices.ContainsFunc(r.w.plan.Events, func(e plan.Event) bool { return e.Kind.Name == "upgrade" })
	needed := op.Sequence(0)
	for _, base := range append(bases(r.w.leader), last+1) {
		if base <= first && (base > last || !upgraded) {
			needed = max(needed, base)
		}
	}
	for _, n := range r.w.nodes {
		if own := bases(n); len(own) > 0 && slices.Min(own) < needed && !r.w.excused(PropertySpace, "no trimmed segment stays", r.w.model.ifSpoiled(n)) {
			return fmt.Sprintf("%s keeps segment %s%d", n.net.Name(), dir, slices.Min(own))
		}
	}
	return ""
}

// isTrimmedBefore reports whether retention has taken all records before the
// segment at path.
func (r *retentionWatch) isTrimmedBefore(path string) bool {
	if r == nil {
		return false
	}
	for p, log := range r.logs { // order-free: any of them
		if name, ok := strings.CutPrefix(path, format.PartitionDir(log.topic, op.PartitionID(p.Partition))+"/"); ok {
			if base, _, _ := format.ParseSegmentName(name); base <= log.trimmed+1 {
				return true
			}
		}
	}
	return false
}

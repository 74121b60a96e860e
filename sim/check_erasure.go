package sim

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// This file has the part of retentionWatch that looks at the disks while
// delayed messages still wait. At the end of a run nothing holds a segment.

const (
	// markerSize is how much of a value is searched for in the files.
	markerSize = 24
	// markersMax bounds these searches for a partition.
	markersMax = 16
)

// finishedRecords is the records of a partition that nothing kept at the end of
// the fault phase, but their grace.
type finishedRecords struct {
	topic machine.TopicView
	part  op.PartitionID
	seqs  []op.Sequence
	oldTo op.Sequence // age takes no later record
}

// awaitFinished waits until the disks are rid of finished records, for as long
// as the knob shrinks_within says. It reports false when the run has ended.
func (r *retentionWatch) awaitFinished() bool {
	if r == nil || r.w.Plan.Span("shrinks_within") == 0 {
		return true
	}
	w := r.w
	if !w.runUntil(w.Now.Add(clock.Minute), func() bool { return w.leader.serving() }) {
		return !w.Stopped // drain says why
	}
	all, reason := r.finished(w.leader.process.Machine().View()), ""
	for end := w.Now.Add(w.Plan.Span("shrinks_within") + 2*r.rules.longestGrace); w.Now < end && !w.Stopped; {
		w.runUntil(w.Now.Add(2*clock.Second), func() bool { return false })
		for len(all) > 0 {
			if reason = r.stillStored(all[0]); reason != "" {
				break
			}
			all = all[1:]
		}
		if len(all) == 0 {
			return !w.Stopped
		}
	}
	if w.Stopped {
		return false
	}
	older := waiver.When(!slices.ContainsFunc(all, r.keepsNewer), "segments of an old layout go only together")
	if !w.Waived(PropertySpace, "retention takes what it may", older, w.model.ifRolledBack(), waiver.When(!w.clustered(), w.model.IfDamage())) {
		w.Fail(PropertySpace, "%s", reason)
	}
	return !w.Stopped
}

// keepsNewer reports whether finished records are left in segments that can
// have holes.
func (r *retentionWatch) keepsNewer(f finishedRecords) bool {
	older, _ := slices.BinarySearch(f.seqs, r.log(f.topic.ID, f.part).olderTo+1)
	f.seqs = f.seqs[older:]
	return r.stillStored(f) != ""
}

func (r *retentionWatch) finished(v machine.View) (all []finishedRecords) {
	for t, ok := v.NextTopic(0); ok && v.Settings().Version >= feature.Erasure; t, ok = v.NextTopic(t.ID) {
		for p := range op.PartitionID(t.Partitions) {
			f, l := finishedRecords{topic: t, part: p}, r.log(t.ID, p)
			f.oldTo = r.oldTo(l)
			for seq := op.Sequence(1); int(seq) <= len(l.records); seq++ {
				if l.isGone(seq) || r.isFinished(v, f, seq) {
					f.seqs = append(f.seqs, seq)
				}
			}
			all = append(all, f)
		}
	}
	return all
}

// oldTo returns the sequence before the first record that is too young to go.
// Records age in their order, even dead letters after the clock was set back.
func (r *retentionWatch) oldTo(l *copiedLog) op.Sequence {
	wall := r.w.leader.clock.Read().Wall
	seq := op.Sequence(1)
	for int(seq) <= len(l.records) && (l.isGone(seq) || r.isOld(l, seq, wall, 0)) {
		seq++
	}
	return seq - 1
}

// isFinished reports whether a rule takes an undelayed record, now or after its
// grace.
func (r *retentionWatch) isFinished(v machine.View, f finishedRecords, seq op.Sequence) bool {
	id := f.topic.ID
	l := r.log(id, f.part)
	isOld := seq <= f.oldTo && r.isOld(l, seq, r.w.leader.clock.Read().Wall, 0)
	ruled := r.rules.takesSettled(id) && len(v.Readers(id)) > 0 || isOld
	return ruled && l.due[seq] == 0 && settledByAll(v, id, f.part, seq)
}

// stillStored describes what is left of finished records, "" for nothing.
func (r *retentionWatch) stillStored(f finishedRecords) string {
	if !r.w.leader.serving() {
		return "no node serves"
	}
	v, l := r.w.leader.process.Machine().View(), r.log(f.topic.ID, f.part)
	if t, ok := v.Topic(f.topic.ID); !ok || t.Generation != f.topic.Generation {
		return ""
	}
	var left, allowed uint64
	for _, seq := range f.seqs {
		if !l.isGone(seq) && r.isFinished(v, f, seq) {
			left++
		}
	}
	erases := r.w.Plan.Span("erase_within") > 0
	if !erases { // two for each record that stays, and a short last segment
		allowed = 2*(v.Kept(f.topic.ID, f.part)-left) + uint64(r.w.Plan.Knob("segment_bytes")/16/format.RecordHeaderSize)
	}
	if left > allowed {
		return fmt.Sprintf("%s partition %d keeps %d finished messages, and may keep %d", f.topic.Name, f.part, left, allowed)
	}
	// A queue keeps parts of its jobs elsewhere, by other settings.
	isShared := func(id op.GroupID) bool { g, _ := v.Group(id); return g.Shared }
	if erases && !slices.ContainsFunc(v.Readers(f.topic.ID.Source()), isShared) {
		return fileWith(r.w, r.markers(l, f.seqs))
	}
	return r.fileInGap(format.PartitionDirOf(f.topic.ID, f.topic.Generation, f.part)+"/", l)
}

// markers returns the beginnings of the values of some removed records. It
// leaves out those that another record has too, such as a dead letter.
func (r *retentionWatch) markers(l *copiedLog, seqs []op.Sequence) (markers [][]byte) {
	for i := len(seqs) - 1; i >= 0; i -= 1 + len(seqs)/markersMax {
		if seq := seqs[i]; int(seq) <= len(l.records) && l.isGone(seq) && len(l.records[seq-1].Value) >= markerSize {
			markers = append(markers, l.records[seq-1].Value[:markerSize])
		}
	}
	return slices.DeleteFunc(markers, func(marker []byte) bool {
		n := 0
		for _, other := range r.logs { // order-free: a sum
			for i := range other.records {
				if bytes.HasPrefix(other.records[i].Value, marker) {
					n++
				}
			}
		}
		return n > 1
	})
}

// fileWith describes a file of any node that has one of the markers.
func fileWith(w *world, markers [][]byte) string {
	if len(markers) == 0 {
		return ""
	}
	for _, n := range w.nodes {
		for _, path := range n.files("") {
			file := n.disk.ReadFile(path)
			has := slices.ContainsFunc(markers, func(marker []byte) bool { return bytes.Contains(file, marker) })
			if has && !w.Waived(PropertySpace, "no trimmed segment stays", w.model.ifSpoiled(n)) {
				return fmt.Sprintf("%s keeps the value of a removed message in %s", n.net.Name(), path)
			}
		}
	}
	w.Coverage.Reach("sim.erased")
	return ""
}

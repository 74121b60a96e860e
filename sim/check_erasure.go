package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has the part of retentionWatch that checks that removed messages
// leave the disks. It runs under load, and while delayed messages still wait,
// because at the end of a run no remaining message keeps a segment alive.

const (
	// markerSize is the length of a marker: the last bytes of a value, which
	// are searched for in the files.
	markerSize = 16
	// markersMax roughly limits how many values of one partition are searched
	// for.
	markersMax = 16
)

// finishedRecords lists the records of a partition that retention could remove
// at the end of the fault phase, apart from their grace period.
type finishedRecords struct {
	topic machine.TopicView
	part  op.PartitionID
	seqs  []op.Sequence
	oldTo op.Sequence // the last record that retention by age may remove
}

// awaitFinished waits until the finished records are gone from the disks, and
// fails the run if that takes longer than the knob shrinks_within allows. It
// returns false if the run has ended.
func (r *retentionWatch) awaitFinished() bool {
	if r == nil || r.w.Plan.Span("shrinks_within") == 0 {
		return true
	}
	w := r.w
	if !w.runUntil(w.Now.Add(clock.Minute), func() bool { return w.leader.serving() }) {
		return !w.Stopped // world.drain runs later, and reports why no node serves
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
	if !w.Waived(PropertySpace, "retention takes what it may", w.model.ifRolledBack(), waiver.When(!w.clustered(), w.model.IfDamage())) {
		w.Fail(PropertySpace, "%s", reason)
	}
	return !w.Stopped
}

func (r *retentionWatch) finished(v machine.View) (all []finishedRecords) {
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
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

// oldTo returns the sequence before the first record that is too young for
// retention by age. Records expire in sequence order, even dead letters after
// the clock was set back.
func (r *retentionWatch) oldTo(l *copiedLog) op.Sequence {
	wall := r.w.leader.clock.Read().Wall
	seq := op.Sequence(1)
	for int(seq) <= len(l.records) && (l.isGone(seq) || r.isOld(l, seq, wall, 0)) {
		seq++
	}
	return seq - 1
}

// isFinished reports whether the record seq has no delay, is settled by all
// groups, and may be removed by a retention rule, now or after its grace
// period.
func (r *retentionWatch) isFinished(v machine.View, f finishedRecords, seq op.Sequence) bool {
	id := f.topic.ID
	l := r.log(id, f.part)
	isOld := seq <= f.oldTo && r.isOld(l, seq, r.w.leader.clock.Read().Wall, 0)
	ruled := r.rules.takesSettled(id) && len(v.Readers(id)) > 0 || isOld
	return ruled && l.due[seq] == 0 && settledByAll(v, id, f.part, seq)
}

// stillStored describes what is wrongly still stored of the records in f. It
// returns "" if there is nothing.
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
	if !erases { // allow two finished records for each record that stays, plus a short last segment
		allowed = 2*(v.Retention().Kept(f.topic.ID, f.part)-left) + uint64(r.w.Plan.Knob("segment_bytes")/16/format.RecordHeaderSize)
	}
	if left > allowed {
		return fmt.Sprintf("%s partition %d keeps %d finished messages, and may keep %d", f.topic.Name, f.part, left, allowed)
	}
	// A queue also keeps parts of its jobs elsewhere, under other settings, so
	// the files are not searched for its values.
	isShared := func(id op.GroupID) bool { g, _ := v.Group(id); return g.Shared }
	if erases && !slices.ContainsFunc(v.Readers(f.topic.ID.Source()), isShared) {
		return fileWith(r.w, r.markers(l, f.seqs))
	}
	return r.fileInGap(format.PartitionDirOf(f.topic.ID, f.topic.Generation, f.part)+"/", l)
}

// markers returns byte strings to search the files for. They are the last bytes
// of the values of a sample of the removed records in seqs. Each occurs in only
// one record.
func (r *retentionWatch) markers(l *copiedLog, seqs []op.Sequence) (markers [][]byte) {
	for i := len(seqs) - 1; i >= 0; i -= 1 + len(seqs)/markersMax {
		if seq := seqs[i]; int(seq) <= len(l.records) && l.isGone(seq) && len(l.records[seq-1].Value) >= markerSize {
			markers = appendMarker(markers, l.records[seq-1].Value)
		}
	}
	return r.unique(markers)
}

// unique removes the markers that occur in more than one record. That can
// happen with a dead letter, or with an actor that numbers its own messages.
func (r *retentionWatch) unique(markers [][]byte) [][]byte {
	return slices.DeleteFunc(markers, func(marker []byte) bool {
		n := 0
		for _, other := range r.logs { // order-free: a sum
			for i := range other.records {
				if bytes.Contains(other.records[i].Value, marker) {
					n++
				}
			}
		}
		return n > 1
	})
}

// fileWith searches the files of all nodes for the markers. It returns a
// description of the first match, or "".
func fileWith(w *world, markers [][]byte) string {
	if len(markers) == 0 {
		return ""
	}
	for _, n := range w.nodes {
		if found := findMarker(n.disk, markers); found != "" && !w.Waived(PropertySpace, "no trimmed segment stays", w.model.ifSpoiled(n)) {
			return fmt.Sprintf("%s keeps %s", n.net.Name(), found)
		}
	}
	w.Coverage.Reach("sim.erased")
	return ""
}

// appendMarker appends the last markerSize bytes of value to markers, unless
// they have so few distinct bytes that a file may contain them by chance.
func appendMarker(markers [][]byte, value []byte) [][]byte {
	marker := bytes.Clone(value[len(value)-markerSize:])
	if len(slices.Compact(slices.Sorted(slices.Values(marker)))) < markerSize/2 {
		return markers
	}
	return append(markers, marker)
}

// findMarker searches all files of d for the markers. It returns a description
// of the first match, or "".
func findMarker(d *simdisk.Disk, markers [][]byte) string {
	for _, path := range d.Files() {
		file := d.ReadFile(path)
		if i := slices.IndexFunc(markers, func(marker []byte) bool { return bytes.Contains(file, marker) }); i >= 0 {
			return fmt.Sprintf("the removed content %q in %s", markers[i], path)
		}
	}
	return ""
}

// erasureSlack is the time that an erasure may take beyond erase_within. Plans
// make erase_within shorter than a few passes of retention, so it needs this
// margin.
const erasureSlack = 5 * clock.Second

// checkErased checks erase_within while the load runs, and reschedules itself
// every second. markers identify records that were removed before the instant
// since. If all nodes then stay healthy for long enough, no disk may contain
// the markers.
func (r *retentionWatch) checkErased(markers [][]byte, since clock.Instant) {
	if r == nil || r.w.Plan.Span("erase_within") == 0 {
		return
	}
	w := r.w
	switch {
	case !w.Ready || !w.wasCalmSince(since):
		markers, since = nil, w.Now
	case len(markers) == 0:
		since = w.Now
		for _, id := range w.TopicIDs {
			if l := r.log(op.TopicID(id), 0); l.trimmed > 0 {
				markers = append(markers, r.markers(l, []op.Sequence{l.trimmed/2 + 1, l.trimmed})...)
			}
		}
	case len(markers) > 0 && w.Now.Sub(since) >= w.Plan.Span("erase_within")+r.rules.longestGrace+erasureSlack:
		w.Coverage.Reach("sim.erased_in_time")
		markers = r.unique(markers) // records were added meanwhile
		if found := fileWith(w, markers); found != "" {
			w.Fail(PropertySpace, "after erase_within, %s", found)
		}
		markers = nil
	}
	if !w.Quiesced || len(markers) > 0 {
		w.After(clock.Second, func() { r.checkErased(markers, since) })
	}
}

// wasCalmSince reports whether, since the given instant, no node has had any
// trouble (see stage.Trouble), and no files were pinned for a backup or for a
// transfer to another node.
func (w *world) wasCalmSince(since clock.Instant) bool {
	isTroubled := func(n *simNode) bool {
		return n.process == nil || n.health.Last(stage.AnyTrouble) >= since || n.shadow.pinnedSince(since)
	}
	return w.Service.Last(stage.AnyTrouble) < since && !slices.ContainsFunc(w.nodes, isTroubled)
}

// MemberWith implements actor.World. It cuts the power of a copy of each disk,
// so the run goes on.
func (a actorWorld) MemberWith(marker []byte) string {
	w := a.w
	for _, n := range w.machines {
		if len(w.machines) > 1 && !w.members.current().Node(n.id).Role.IsMember() && (len(w.joiners) > 0 || w.changesVoters()) {
			continue
		}
		cut := n.disk.Clone()
		cut.Crash(simdisk.PowerLoss)
		found := cmp.Or(findMarker(n.disk, [][]byte{marker}), findMarker(cut, [][]byte{marker}))
		if found != "" && !w.Waived(PropertyErasure, "no file has what is erased", w.model.ifSpoiled(n)) {
			return fmt.Sprintf("%s keeps %s", n.net.Name(), found)
		}
	}
	return ""
}

// followErasure notes what an erasure has removed. The shop checks whether it
// may.
func (r *retentionWatch) followErasure(v machine.View, o *op.Op, res *machine.Result) {
	if !o.Removes() || res.Code != wire.CodeOK || o.Partition >= op.ResultsPartition {
		return
	}
	l := r.log(o.Topic, o.Partition)
	if l.gaps.taken == nil {
		l.gaps.taken = map[op.Sequence]bool{}
	}
	if l.gaps.sparse == nil {
		l.gaps.sparse = map[op.Sequence]bool{}
	}
	for _, erased := range o.Erasure.Records {
		l.gaps.taken[erased.Sequence] = true
		delete(l.due, erased.Sequence)
	}
	if l.trimmed, l.gaps.sparse[o.Erasure.Segment.First] = res.Sequence, true; res.Gap.Last > 0 {
		l.gaps.whole = l.gaps.whole.With(res.Gap)
	}
	r.noteGroups(v)
}

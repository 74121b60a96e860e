package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
)

// This file has the part of retentionWatch that checks gaps: records that
// retention removes while an earlier record stays.

// copiedGaps tracks the gaps of a copiedLog: records that retention has removed
// while an earlier record stays.
type copiedGaps struct {
	taken     map[op.Sequence]bool
	whole     op.Gaps                       // the gaps that are whole segments
	sparse    map[op.Sequence]bool          // the first sequences of the segments with holes
	settledAt map[op.Sequence]clock.Instant // the uptime at which all groups had first settled each record
	open      []op.Sequence                 // the records up to the sequence in seen that some group has not settled yet
	seen      op.Sequence
}

// isGone reports whether retention has removed a record.
func (l *copiedLog) isGone(seq op.Sequence) bool { return seq <= l.trimmed || l.gaps.taken[seq] }

// bytesInGaps returns the size of the records above seq that are in gaps.
func (l *copiedLog) bytesInGaps(seq op.Sequence) (n int64) {
	for i := int(seq); i < len(l.records); i++ {
		if l.gaps.taken[op.Sequence(i+1)] {
			n += l.ends[i] - l.ends[i-1]
		}
	}
	return n
}

// settledByAll reports whether every group of the topic has settled the record
// seq.
func settledByAll(v machine.View, t op.TopicID, p op.PartitionID, seq op.Sequence) bool {
	return !slices.ContainsFunc(v.Readers(t), func(g op.GroupID) bool { return !v.Settled(g, p, seq) })
}

// noteSettledAlone notes the records that all groups have settled by now, even
// if earlier records are unsettled.
func (r *retentionWatch) noteSettledAlone(v machine.View, t op.TopicID, p op.PartitionID) {
	x, reached := &r.log(t, p).gaps, v.LastSeq(t, p)
	for _, g := range v.Readers(t) {
		if c, _ := v.Cursor(g, p); !v.Retention().SettledAheadIn(g, p, op.Gap{First: c.NextFirst, Last: c.LastSeq}) {
			reached = min(reached, c.NextFirst-1)
		}
	}
	for x.seen < reached {
		x.seen++
		x.open = append(x.open, x.seen)
	}
	if x.settledAt == nil {
		x.settledAt = map[op.Sequence]clock.Instant{}
	}
	x.open = slices.DeleteFunc(x.open, func(seq op.Sequence) bool {
		settled := settledByAll(v, t, p, seq)
		if settled {
			x.settledAt[seq] = r.w.uptime()
		}
		return settled
	})
}

// checkSegment checks the removal of a whole segment from the middle of a
// partition, and records the gap.
func (r *retentionWatch) checkSegment(v machine.View, o *op.Op, gap op.Gap) {
	r.w.Coverage.Reach("sim.gap")
	r.checkGap(v, o, gap)
	x := &r.log(o.Topic, o.Partition).gaps
	x.whole = x.whole.With(gap)
}

// checkHoles checks an op that removes single records from a segment, leaving
// holes. If the holes are at the start of the partition, the op also trims the
// partition up to the sequence to.
func (r *retentionWatch) checkHoles(v machine.View, o *op.Op, to op.Sequence) {
	r.w.Coverage.Reach("sim.holes")
	for i := range o.Holes().Len() {
		r.checkGap(v, o, o.Holes().At(i))
	}
	l := r.log(o.Topic, o.Partition)
	if l.gaps.sparse == nil {
		l.gaps.sparse = map[op.Sequence]bool{}
	}
	l.gaps.sparse[o.Gap().First] = true
	for ; l.trimmed < to; l.trimmed++ {
		if !l.gaps.taken[l.trimmed+1] {
			r.fail("topic %d partition %d loses sequence %d, which is in no hole", o.Topic, o.Partition, l.trimmed+1)
		}
	}
}

// checkGap checks that each record of a new gap is settled and due, and that a
// retention rule removes it.
func (r *retentionWatch) checkGap(v machine.View, o *op.Op, gap op.Gap) {
	l := r.log(o.Topic, o.Partition)
	if l.gaps.taken == nil {
		l.gaps.taken = map[op.Sequence]bool{}
	}
	_, _, now := v.Applied()
	now += v.Delays().Downtime()
	isOld := r.mayTake(l, gap.Last)
	if slices.ContainsFunc(v.Readers(o.Topic), func(g op.GroupID) bool { return v.Retention().SettledAheadIn(g, o.Partition, gap) }) {
		r.w.Coverage.Reach("sim.gap_ahead")
	}

	for seq := gap.First; seq <= gap.Last; seq++ {
		at, seen := l.gaps.settledAt[seq]
		graceIsOver := seen && r.w.uptime().Sub(at) >= r.rules.grace(o.Topic)-stage.Rounding
		young := r.isYoungByDelay(l, seq, now) && !r.isOld(l, seq, 0, 110)
		switch {
		case l.isGone(seq):
		case !settledByAll(v, o.Topic, o.Partition, seq):
			r.fail("topic %d partition %d loses sequence %d in a gap, which a group has not settled", o.Topic, o.Partition, seq)
		case l.due[seq] > now:
			r.fail("topic %d partition %d loses sequence %d in a gap before it is due", o.Topic, o.Partition, seq)
		case r.rules.takesSettled(o.Topic) && graceIsOver, r.isSpent(l, seq):
		case young || !isOld && !r.mayTake(l, seq):
			r.fail("topic %d partition %d loses sequence %d in a gap too early", o.Topic, o.Partition, seq)
		case !isOld: // age or size removes this record, and retention_settled the newer end of the same gap
			r.w.Coverage.Reach("sim.gap_by_two_rules")
		}
		l.gaps.taken[seq] = true
	}
}

// noteStart records in the history which removed records a new group will skip.
func (r *retentionWatch) noteStart(v machine.View, g *machine.GroupView) {
	for p := range op.PartitionID(g.Partitions) {
		l := r.log(g.Topic, p)
		c, _ := v.Cursor(g.ID, p)
		skips := checker.Skips{Group: g.Name, Partition: stage.Partition(uint16(g.Topic), uint16(p))}
		for _, seq := range sortedKeys(l.gaps.taken) {
			if seq >= c.NextFirst {
				skips.Sequences = append(skips.Sequences, uint64(seq))
			}
		}
		if len(skips.Sequences) > 0 {
			r.w.Coverage.Reach("sim.group_before_gap")
		}
		if len(l.gaps.taken) > 0 {
			r.w.Rec.History.Skips = append(r.w.Rec.History.Skips, skips)
		}
	}
}

// fileInGap describes a segment in dir, on any node, that lies entirely in a
// gap or still contains removed records. It returns "" if there is none. A node
// may keep its last segment, because its checkpoint ends there.
func (r *retentionWatch) fileInGap(dir string, l *copiedLog) string {
	for _, n := range r.w.nodes {
		var bases []op.Sequence
		for _, path := range n.files(dir) {
			base, _, _ := format.ParseSegmentName(strings.TrimPrefix(path, dir))
			bases = append(bases, base)
		}
		for _, base := range bases {
			stays := l.gaps.whole.Has(base) || l.gaps.sparse[base] && l.hasHoles(n.disk.ReadFile(dir+format.SegmentName(base, format.SegmentSuffix)))
			if stays && base < slices.Max(bases) && !r.w.Waived(PropertySpace, "no trimmed segment stays", r.w.model.ifSpoiled(n)) {
				return fmt.Sprintf("%s keeps segment %s%d, which is in a gap or has holes", n.net.Name(), dir, base)
			}
		}
	}
	return ""
}

// hasHoles reports whether a segment's file still contains a record that
// retention has removed.
func (l *copiedLog) hasHoles(file []byte) bool {
	for b := file[min(len(file), format.SegmentHeaderSize):]; len(b) > 0; {
		rec, n, err := format.DecodeRecord(b)
		if err != nil || l.gaps.taken[rec.Sequence] {
			return err == nil
		}
		b = b[n:]
	}
	return false
}

// lackAlike reports whether two copies of a segment were compacted equally far.
// Only then must their bytes be equal.
func lackAlike(a, b []byte) bool {
	x, _ := format.DecodeSegmentHeader(a)
	y, _ := format.DecodeSegmentHeader(b)
	return x.Lacks == y.Lacks
}

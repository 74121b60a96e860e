package operator

import (
	"math"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/gapset"
	"github.com/mortarmq/mortarmq/node/op"
)

// KeptPerLot limits how many kept messages a reset has in Skip ops that are in
// flight. A reset to a time keeps the delayed messages that were not due at
// that time.
const KeptPerLot = 32 * op.KeptMax

// resetPlan has the work of a reset other than moving the group's cursors.
// Every reset counts the messages that it skips. A reset to a time also keeps
// the earlier messages that were delayed and not yet due at that time.
//
// A partition with kept messages is reset to the first of them, and Skip ops
// then advance it to its target. So an interrupted reset loses no kept message.
type resetPlan struct {
	since      int64 // the time to which the group is reset, as log time
	partitions []partitionPlan
	planned    int // the number of partitions whose plan is complete
	freed      int // deferred messages that the reset forgets
	reserved   int // kept messages that have memory reserved, but are in no Skip op yet
	begun      bool
	proposed   bool // all ops that move the cursors are proposed
	hasLetters bool // the group may have dead letters
	purges     bool // the cursors have moved, and purgeLetters has begun
}

// partitionPlan is the plan for the reset of one partition.
type partitionPlan struct {
	target    op.Sequence // the next message to deliver after the reset, apart from earlier delayed ones in kept
	kept      []op.Sequence
	nextFirst op.Sequence // the first message that the group had not reached before the reset
	gaps      gapset.Set  // the partition's gaps when the plan was made
	// lost counts the unsettled messages below both target and nextFirst that
	// are not kept.
	lost int64

	searched, counted  op.Sequence // the progress of findKept and of countLost
	letter, lastLetter op.Sequence // the dead letter that purgeLetters has examined last, and the one at which it ends
}

// skipped returns how many unsettled messages the group will not get because of
// the reset. next is the sequence at which the reset has actually put the
// cursor.
func (p *partitionPlan) skipped(next op.Sequence) uint64 {
	next = max(next, p.nextFirst)
	ahead := uint64(next-p.nextFirst) - p.gaps.Count(p.nextFirst, next-1)
	return uint64(max(0, p.lost+int64(ahead)))
}

// targetOf returns the sequence that a reset asks for in a partition.
func (c *resetting) targetOf(p int) op.Sequence {
	switch c.q.To {
	case ResetToEarliest:
		return 1
	case ResetToLatest:
		return math.MaxUint64
	case ResetToSequence:
		return op.Sequence(c.q.Value)
	}
	return c.searches[p].low
}

// planReset plans the reset of each partition until the turn's budget is spent.
// It returns true when all partitions are planned.
func (c *resetting) planReset(g machine.GroupView) bool {
	r := &c.reset
	keeps := c.q.To == ResetToTime
	for r.planned < len(r.partitions) {
		if c.yield() {
			return false
		}
		c.work.Visit(1)
		p, part := &r.partitions[r.planned], op.PartitionID(r.planned)
		p.target = c.targetOf(r.planned)
		if cursor, _ := c.view.Cursor(g.ID, part); c.q.KeepsBacklog {
			p.target = min(p.target, cursor.Floor+1)
		}
		switch {
		case !c.q.Partitions.Has(uint16(part)):
			r.planned++
		case keeps && p.searched+1 < p.target:
			r.findKept(c.view, g, part)
		case r.countLost(c.view, g.ID, part):
			p.gaps = c.view.Retention().GapSet(g.Topic, part)
			r.planned++
		}
	}
	return true
}

// findKept advances the search for the messages to keep, which lie below the
// target and were not yet due at r.since. One call adds at most one message.
func (r *resetPlan) findKept(v machine.View, g machine.GroupView, part op.PartitionID) {
	p := &r.partitions[part]
	seq, found := v.Retention().NextDueAfter(g.Topic, part, max(p.searched+1, v.FirstSeq(g.Topic, part)), p.target-1, r.since)
	if !found {
		p.searched = seq - 1
		return
	}
	p.searched = seq
	if v.Retention().GapSet(g.Topic, part).Has(seq) {
		return
	}
	p.kept = append(p.kept, seq)
	if !v.Settled(g.ID, part, seq) {
		p.lost--
	}
}

// countLost advances the count of the messages below the target that the group
// has reached but not settled. It returns true when the count is complete, and
// otherwise must be called again.
func (r *resetPlan) countLost(v machine.View, g op.GroupID, part op.PartitionID) bool {
	p := &r.partitions[part]
	c, _ := v.Cursor(g, part)
	if p.counted == 0 && p.target >= c.NextFirst {
		p.lost += int64(c.Handed)
	} else if d, ok := v.NextDelivery(g, part, p.counted); ok && d.Sequence < p.target {
		p.counted = d.Sequence
		p.lost++
		return false
	}
	p.nextFirst = c.NextFirst
	p.lost += int64(v.Delays().DeferredBelow(g, part, p.target))
	queue := v.Queue(g, part)
	r.freed += int(c.Deferred) - queue.Parked()
	return true
}

// proposeSkips proposes the next batch of Skips. After the last one it ends the
// change, unless the group may have dead letters.
func (c *resetting) proposeSkips() {
	r, batch := &c.reset, 0
	for part := range r.partitions {
		for p := &r.partitions[part]; len(p.kept) > 0; {
			if batch >= KeptPerLot {
				return // the results of these ops cause another turn
			}
			count := min(len(p.kept), op.KeptMax)
			o := op.Op{Kind: op.KindSkip, Group: c.group, Partition: op.PartitionID(part), Sequence: p.kept[0], Last: p.target - 1}
			if count < len(p.kept) {
				o.Last = p.kept[count] - 1
			}
			for _, seq := range p.kept[:count] {
				o.AppendKept(seq)
			}
			if !c.proposeOrEnd(&o) {
				return
			}
			c.node.Coverage().Reach("node.reset_keeps")
			c.work.Copy(o.Size())
			p.kept = p.kept[count:]
			r.reserved -= count
			batch += count
		}
	}
	r.proposed, c.ended = true, !r.hasLetters
}

// reportReset adds to the answer how many messages each partition skips.
func (c *resetting) reportReset() {
	c.reportLetters()
	c.node.Sessions().ReserveKept(-c.reset.reserved, 0)
	for p := range c.reset.partitions {
		c.a.SkippedIn = append(c.a.SkippedIn, c.reset.partitions[p].skipped(op.Sequence(c.a.Sequences[p])))
	}
}

package operator

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// ResetGroup moves a group to another position.
type ResetGroup struct {
	Group string
	To    ResetKind
	Value uint64

	Partitions Partitions // the partitions to reset; others stay, and have sequence 0 in the answer
	DryRun     bool       // answer where the group would go, and change nothing

	DiscardWorkflows bool // reset even if workflows lose their saved steps
	KeepsBacklog     bool // go no further than the first unsettled message
}

func (q ResetGroup) About() query.About { return query.About{Group: q.Group} }

// ResetKind is a position to which a group can be reset.
type ResetKind uint8

// The positions.
const (
	ResetToEarliest ResetKind = iota
	ResetToLatest             // after the last message at the time when the reset is applied
	ResetToSequence           // the sequence Value in every partition, clamped to the stored range
	ResetToTime               // the first message that is not older than Value, Unix ms
)

// Reset is the answer to ResetGroup.
type Reset struct {
	Sequences []uint64 // per partition, the sequence that is delivered next
	SkippedIn []uint64 // per partition, the unsettled messages that the group skips
	Workflows int      // how many workflows lose their saved steps
	Warning   string
}

// resetting is the progress of a ResetGroup.
type resetting struct {
	*Change
	q        ResetGroup
	a        *Reset
	group    op.GroupID
	searches []search // for a reset to a time: one for each partition
	reset    resetPlan
}

// search is a binary search for the first record of a partition that is not
// older than a given time. The record lies in [low, high]. The timestamps of a
// partition never decrease (invariant M3 of package machine), so each read
// halves the range, and at most 64 reads are needed.
type search struct{ low, high op.Sequence }

func (q ResetGroup) Answer(c *Change, a *Reset) {
	if g, ok := c.findGroup(q.Group); ok && (q.DryRun || c.checkUnused(g)) {
		(&resetting{Change: c, q: q, a: a, group: g.ID}).beginReset(g)
	}
}

func (c *resetting) beginReset(g machine.GroupView) {
	if !c.checkPartitions(c.q.Partitions, g.Partitions) || !c.checkTarget(g) {
		return
	}
	c.resume, c.onResult, c.onSuccess, c.onEnd = c.continueReset, c.onPurged, c.onReset, c.reportReset
	c.a.Sequences = make([]uint64, g.Partitions)
	c.reset.partitions = make([]partitionPlan, g.Partitions)
	if c.q.To != ResetToTime {
		return
	}

	ago := int64(c.node.Wall()) - int64(min(c.q.Value, 1<<62))
	c.reset.since = int64(c.node.Replica().LogTime(c.node.Now())) - ago
	for p := range g.Partitions {
		v, _ := c.view.Partition(g.Topic, op.PartitionID(p))
		s := search{1, v.LastSeq + 1}
		if v.LastTimestamp < c.q.Value || !c.q.Partitions.Has(p) {
			s.low = s.high // nothing has to be read
		}
		c.searches = append(c.searches, s)
	}
}

// clockSkewMillis is how far the time of a reset may be ahead of the broker's
// clock.
const clockSkewMillis = 60_000

// checkTarget ends a reset to a sequence or a time beyond the end with an
// error. Such a reset would drop the whole backlog, and is usually a mistake of
// unit, time zone or partition.
func (c *resetting) checkTarget(g machine.GroupView) bool {
	const wayOut = "To skip all messages, reset to latest"
	if c.q.To == ResetToTime && c.q.Value > uint64(c.node.Wall())+clockSkewMillis {
		c.end(wire.CodeMalformedPayload, "that time is in the future: check its zone and unit. "+wayOut)
	}
	if c.q.To != ResetToSequence {
		return !c.ended
	}
	c.work.Visit(int(g.Partitions))
	var isReached bool
	var short uint16
	for p := range g.Partitions {
		if !c.q.Partitions.Has(p) {
			continue
		}
		cursor, _ := c.view.Cursor(g.ID, op.PartitionID(p))
		if c.q.Value <= uint64(cursor.LastSeq)+1 {
			isReached = true
			continue
		}
		// A shorter partition does no harm if it has nothing to lose.
		short = p
		if cursor.Unsettled > 0 {
			isReached = false
			break
		}
	}
	if !isReached {
		c.end(wire.CodeMalformedPayload, fmt.Sprintf("the sequence %d is beyond the end of partition %d, whose last is %d: select a partition that has it, "+
			"or write a time like 2026-01-31, -15m or @SECONDS. %s", c.q.Value, short, c.view.LastSeq(g.Topic, op.PartitionID(short)), wayOut))
	}
	return isReached
}

// checkWorkflows counts the workflows that lose their steps, and ends the
// change with an error unless the reset asks for that.
func (c *resetting) checkWorkflows(g machine.GroupView) bool {
	for p := range g.Partitions {
		if c.q.Partitions.Has(p) {
			c.a.Workflows += c.view.Workflows().WorkflowsIn(g.ID, op.PartitionID(p))
		}
	}
	if c.a.Workflows == 0 || c.q.DiscardWorkflows {
		return true
	}
	text := fmt.Sprintf("this reset would discard the saved steps of unfinished or dead workflows (%d), and cancel their children; those that are "+
		"delivered again would repeat all their steps. To do that, add --discard-workflows (over HTTP, discard_workflows=true)", c.a.Workflows)
	if c.q.DryRun {
		c.a.Warning = text
	} else {
		c.end(wire.CodeGroupMemberLimit, text)
	}
	return c.q.DryRun
}

// continueSearches advances each partition's search for the reset time, until
// it needs a record from disk or the turn's budget is spent. It returns true
// when all searches are done.
func (c *resetting) continueSearches(g machine.GroupView) bool {
	done := true
	for p := range c.searches {
		s := &c.searches[p]
		s.low = max(s.low, c.view.FirstSeq(g.Topic, op.PartitionID(p)))
		gaps := c.view.Retention().GapSet(g.Topic, op.PartitionID(p))
		for s.low < s.high {
			if c.yield() {
				return false
			}
			middle := s.low + (s.high-s.low)/2
			kept := gaps.Skip(middle) // if retention has removed middle, use the next stored record
			if kept >= s.high {
				s.high = middle
				continue
			}
			rec, found := c.record(g.Topic, op.PartitionID(p), kept)
			if found == session.LookupPending {
				done = false
				break
			}
			if found != session.LookupHit {
				c.end(wire.CodeInternal, c.node.Unreadable(g.Topic, op.PartitionID(p), kept)+"; reset to a sequence instead")
				return false
			}
			c.work.Visit(1)
			if rec.Timestamp < c.q.Value {
				s.low = middle + 1
			} else {
				s.high = middle
			}
		}
	}
	return done
}

// continueReset plans the reset, proposes it, and then purges the dead letters
// that it supersedes.
func (c *resetting) continueReset() {
	g, ok := c.view.Group(c.group)
	isGone := !ok || g.Name != c.q.Group
	switch {
	case isGone && c.reset.proposed: // the results of the ops decide
		c.ended = true
	case isGone:
		c.end(wire.CodeUnknownGroup, inspect.NoGroup(c.q.Group))
	case c.reset.proposed:
		if c.reset.purges || c.inFlight == 0 {
			c.purgeLetters(g)
		}
	case c.reset.begun:
		if c.inFlight == 0 {
			c.proposeSkips()
		}
	case c.q.To == ResetToTime && !c.continueSearches(g): // a completed read causes another turn
	case c.planReset(g):
		c.proposeReset(g)
	}
}

// proposeReset proposes one op per partition, all of them in one turn. So no
// other op of the group comes between them in the log: when a member joins
// first, all of them are refused, not some.
func (c *resetting) proposeReset(g machine.GroupView) {
	c.work.Visit(int(g.Partitions))
	// Apply rejects the reset of a group that has members, but it does not know
	// about workers. So check for them here.
	if g.Shared && !c.q.DryRun && !c.checkUnused(g) {
		return
	}
	if !c.checkWorkflows(g) || !c.admitReset() {
		return
	}
	o := op.Op{Kind: op.KindGroupReset, Group: c.group}
	for p := range g.Partitions {
		if !c.q.Partitions.Has(p) {
			continue
		}
		plan := &c.reset.partitions[p]
		o.Partition = op.PartitionID(p)
		o.Sequence = plan.target
		c.reset.hasLetters = c.reset.hasLetters || c.hasLetters(g, o.Partition)
		if c.mayBeRemoved(g.Topic, o.Partition, plan.target) {
			c.a.Warning = cmp.Or(c.a.Warning, textRemoved)
		}
		// A dry run has no op, and the op for a partition with kept messages
		// stops before the target. So compute the final position here.
		if c.q.DryRun || len(plan.kept) > 0 {
			c.a.Sequences[p] = uint64(c.view.ResetSequence(g.Topic, o.Partition, o.Sequence))
		}
		if len(plan.kept) > 0 {
			o.Sequence = plan.kept[0] // Skip ops then advance the cursor to the target
		}
		if !c.q.DryRun && !c.proposeOrEnd(&o) {
			return
		}
	}

	c.reset.begun = true
	c.ended = c.q.DryRun
	if !c.ended {
		c.proposeSkips()
	}
}

const textRemoved = "messages may be missing, because retention or an erasure has removed some that may be from this position or later: " +
	"the group gets only those that are still stored (mortarmq topics describe shows the retention settings)"

// mayBeRemoved reports whether retention may have removed messages of a
// partition that a reset to a sequence or a time asks for.
func (c *resetting) mayBeRemoved(topic op.TopicID, part op.PartitionID, target op.Sequence) bool {
	v, _ := c.view.Partition(topic, part)
	switch {
	case c.q.To == ResetToTime && v.LastTimestamp >= c.q.Value:
		// The times of removed messages are not known. Only a stored one that
		// is too old proves that all before it are too old as well.
		target = max(target-1, 1)
	case c.q.To != ResetToSequence || target > v.LastSeq:
		return false
	}
	return target < c.view.FirstSeq(topic, part) || c.view.Retention().GapSet(topic, part).Count(target, v.LastSeq) > 0
}

// admitReset reports whether there is memory for the group's cursors and for
// the delayed messages that the reset keeps. Otherwise it ends the change with
// an error.
func (c *resetting) admitReset() bool {
	kept := 0
	for i := 0; i < len(c.reset.partitions) && !c.q.DryRun; i++ {
		kept += len(c.reset.partitions[i].kept)
	}
	code, why := c.node.Sessions().AdmitReset(c.group)
	if code == wire.CodeOK {
		code, why = c.node.Sessions().ReserveKept(kept, c.reset.freed)
	}
	if code != wire.CodeOK {
		c.end(code, why)
		return false
	}
	c.reset.reserved = kept
	return true
}

// onReset records where an op has put a partition's cursor. If the reset keeps
// delayed messages, its op stops at the first of them. proposeReset has then
// already stored the later, final sequence.
func (c *resetting) onReset(o *op.Op, res *machine.Result) {
	if o.Kind == op.KindGroupReset {
		c.a.Sequences[o.Partition] = max(c.a.Sequences[o.Partition], uint64(res.Sequence))
		c.noteLetters(o.Partition, res.Sequence)
	}
}

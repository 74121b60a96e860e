package operator

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// dropsPerBatch limits how many Drop ops of one purge are in flight at a time.
const dropsPerBatch = 64

// PurgeGroup drops all messages that a group has not settled.
type PurgeGroup struct{ Group string }

func (q PurgeGroup) About() query.About { return query.About{Group: q.Group} }

// groupPurge is the progress of a PurgeGroup. It drops each partition up
// to the last message that the partition had when the purge began. One Drop op
// settles only a limited number of the messages that the group has already
// reached, so a partition may need several ops.
type groupPurge struct {
	group machine.GroupView
	until []op.Sequence // the last sequence to drop, for each partition
	next  int           // the partitions below it are done
}

// Answer returns the number of dropped messages.
func (q PurgeGroup) Answer(c *Change, purged *uint64) {
	g, ok := c.findGroup(q.Group)
	if !ok {
		return
	}
	if c.view.PurgeForgetsIDs(g.ID) {
		generation := c.view.TopicOverrides(g.Topic).Value(op.SettingDedupGeneration)
		raise := op.NewSet(g.Topic, 0, op.Overrides("").With(op.SettingDedupGeneration, generation+1))
		if !c.proposeOrEnd(&raise) {
			return
		}
	}
	x := &groupPurge{group: g}
	c.work.Visit(int(g.Partitions))
	for p := range op.PartitionID(g.Partitions) {
		x.until = append(x.until, c.view.LastSeq(g.Topic, p))
	}
	c.resume = func() { c.continueGroupPurge(x) }
	c.onSuccess = func(o *op.Op, res *machine.Result) {
		if o.Kind == op.KindDrop {
			*purged += res.Count
		}
	}
}

// continueGroupPurge proposes the next batch of Drop ops once the previous
// batch is applied. It ends the change when nothing is left to drop.
func (c *Change) continueGroupPurge(x *groupPurge) {
	if c.inFlight > 0 {
		return
	}
	if g, ok := c.view.Group(x.group.ID); !ok || g.Name != x.group.Name || g.Topic != x.group.Topic {
		c.end(wire.CodeUnknownGroup, inspect.NoGroup(x.group.Name))
		return
	}
	for p := x.next; p < len(x.until) && c.inFlight < dropsPerBatch; p++ {
		if c.yield() {
			return
		}
		c.work.Visit(1)
		cursor, _ := c.view.Cursor(x.group.ID, op.PartitionID(p))
		hooks, firstHook := c.view.Workflows().WaitingHooks(x.group.ID, op.PartitionID(p))
		if cursor.Floor >= x.until[p] && (hooks == 0 || firstHook > x.until[p]) {
			if p == x.next {
				x.next++
			}
			continue
		}
		all := c.view.WorkflowCounts()
		tracked := min(c.view.Names().CountsOf(x.group.ID).Jobs/len(x.until)+all.Children+all.Living, int(x.until[p]-min(x.until[p], cursor.Floor)))
		drops := 1 + (int(cursor.Handed)+int(cursor.Deferred)+tracked+hooks)/machine.DropMax
		drop := op.Op{Kind: op.KindDrop, Topic: x.group.Topic, Group: x.group.ID, Partition: op.PartitionID(p), Sequence: x.until[p], Variant: op.VariantSelected}
		for range min(drops, dropsPerBatch-c.inFlight) {
			if !c.proposeOrEnd(&drop) {
				return
			}
		}
	}
	c.ended = c.inFlight == 0
}

package session

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// wakes notifies the groups of a topic of events in a partition, when there are
// too many groups for one step. Waiting events are merged, so many publishes
// cost one walk over the groups.
//
// Invariant 1: queue has the keys of waiting, each once. So the number of
// partitions bounds both.
type wakes struct {
	queue   container.FIFO[topicPartition]
	waiting map[topicPartition]partitionEvent

	// The walk under way:
	next  *group // nil: there is none
	part  op.PartitionID
	event partitionEvent
}

type topicPartition struct {
	topic op.TopicID
	part  op.PartitionID
}

// partitionEvent is what has happened to a partition.
type partitionEvent struct {
	bytes uint64 // were appended
	read  bool   // a read has ended

	settings bool // of the topic have changed, for all partitions
}

// pending reports whether the next turn has work.
func (w *wakes) pending() bool { return w.next != nil || !w.queue.Empty() }

// onAppended wakes the PULLs that a new record may complete. Every publish
// takes this path.
func (ts *topics) onAppended(o *op.Op, res *machine.Result) {
	ts.wake(res.Append.Topic, res.Append.Partition, partitionEvent{bytes: max(1, uint64(o.ContentSize()))})
}

// wake notifies all groups of a topic of an event: at once if they are few,
// otherwise over the next turns.
func (ts *topics) wake(id op.TopicID, part op.PartitionID, n partitionEvent) {
	g := ts.groupsOf(id)
	if g == nil || int(part) >= len(g.partitions) {
		return
	}
	if ts.list[id].groups.Len() > max(1, ts.work.Limit()/64) {
		ts.wakes.add(topicPartition{id, part}, n)
		return
	}
	for g != nil {
		g = ts.notifyGroup(g, part, n)
	}
}

func (w *wakes) add(key topicPartition, n partitionEvent) {
	before, ok := w.waiting[key]
	if !ok {
		w.queue.Push(key)
	}
	w.waiting[key] = partitionEvent{before.bytes + n.bytes, before.read || n.read, before.settings || n.settings}
}

// continueWakes notifies as many groups as this turn may.
func (ts *topics) continueWakes() {
	for w := &ts.wakes; w.pending() && !ts.work.Full(work.Wakes); {
		ts.work.Step(work.Wakes, "wake of a group")
		if w.next != nil {
			w.next = ts.notifyGroup(w.next, w.part, w.event)
			continue
		}
		ts.work.Visit(1)
		key := w.queue.Pop()
		w.next = ts.groupsOf(key.topic)
		if w.next != nil && int(key.part) >= len(w.next.partitions) {
			w.next = nil // the event belongs to an earlier topic with this id
		}
		w.part = key.part
		w.event = w.waiting[key]
		delete(w.waiting, key)
	}
}

// notifyGroup notifies one group of an event, and returns the next group.
func (ts *topics) notifyGroup(g *group, part op.PartitionID, n partitionEvent) *group {
	ts.work.Visit(1)
	if n.settings {
		g.wakePulls()
	}
	switch gp := g.partitions[part]; {
	case n.read:
		gp.reading = false
		gp.wakePull()
	case gp.owner != nil && gp.withinShare(0):
		gp.owner.addReady(n.bytes)
	}
	return g.inTopic.Next()
}

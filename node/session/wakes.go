package session

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// wakes tells the groups of a topic what is new in a partition, if they are too
// many for one step. News that wait are added up, so many publishes cost one
// walk over the groups.
//
// Invariant 1: queue has the keys of waiting, each once. So the partitions
// bound both.
type wakes struct {
	queue   container.FIFO[topicPartition]
	waiting map[topicPartition]news

	// The walk under way:
	next *group // nil: there is none
	part op.PartitionID
	news news
}

type topicPartition struct {
	topic op.TopicID
	part  op.PartitionID
}

// news is what happened to a partition.
type news struct {
	bytes uint64 // were appended
	read  bool   // a read has ended

	settings bool // of the topic have changed, for all partitions
}

// pending reports whether the next turn has work.
func (w *wakes) pending() bool { return w.next != nil || !w.queue.Empty() }

// onAppended wakes the PULLs that a new record may complete. Every publish
// takes this path.
func (ts *topics) onAppended(o *op.Op, res *machine.Result) {
	ts.wake(res.Append.Topic, res.Append.Partition, news{bytes: max(1, uint64(o.ContentSize()))})
}

// wake tells all groups of a topic the news: at once if they are few.
func (ts *topics) wake(id op.TopicID, part op.PartitionID, n news) {
	g := ts.groupsOf(id)
	if g == nil || int(part) >= len(g.partitions) {
		return
	}
	if ts.list[id].groups.Len() > max(1, ts.work.Limit()/64) {
		ts.wakes.add(topicPartition{id, part}, n)
		return
	}
	for g != nil {
		g = ts.tell(g, part, n)
	}
}

func (w *wakes) add(key topicPartition, n news) {
	before, ok := w.waiting[key]
	if !ok {
		w.queue.Push(key)
	}
	w.waiting[key] = news{before.bytes + n.bytes, before.read || n.read, before.settings || n.settings}
}

// continueWakes tells as many groups as this turn may.
func (ts *topics) continueWakes() {
	for w := &ts.wakes; w.pending() && !ts.work.Full(work.Wakes); {
		ts.work.Step(work.Wakes, "news for a group")
		if w.next != nil {
			w.next = ts.tell(w.next, w.part, w.news)
			continue
		}
		ts.work.Visit(1)
		key := w.queue.Pop()
		w.next = ts.groupsOf(key.topic)
		if w.next != nil && int(key.part) >= len(w.next.partitions) {
			w.next = nil // the news are of an earlier topic with this id
		}
		w.part = key.part
		w.news = w.waiting[key]
		delete(w.waiting, key)
	}
}

// tell tells one group the news, and returns the next one.
func (ts *topics) tell(g *group, part op.PartitionID, n news) *group {
	ts.work.Visit(1)
	if n.settings {
		g.wakePulls()
	}
	switch gp := g.partitions[part]; {
	case n.read:
		gp.reading = false
		gp.wakePull()
		return g.inTopic.Next()
	case gp.owner != nil && gp.mayHold(0):
		gp.owner.addReady(n.bytes)
	}
	if fault.On("one_group_woken") {
		return nil
	}
	return g.inTopic.Next()
}

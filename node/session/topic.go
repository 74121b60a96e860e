package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// topics holds the volatile state of topics, dead-letter topics included, and
// executes the requests that are about a topic: DECLARE and PUB.
//
// Invariant 1: the groups of a topic are exactly the groups of groups.byID
// that read it.
type topics struct {
	*env
	workflows   *workflows
	list        []topic // by topic id
	forgetting  int     // producers that ops in the log's queue forget, or shrink
	wakes       wakes
	shares      shares
	idsProposed int // message ids that ops in the log's queue may add

	shrinkCursor uint32        // where the pass over the dedup windows continues
	shrinkAt     clock.Instant // when the next pass may begin
}

type topic struct {
	nextPartition uint16                // of a PUB that leaves the choice to the broker
	groups        container.List[group] // that read the topic, the newest first
	publishes     container.TokenBucket // of publish_max_rate
}

// at returns a topic, which need not exist.
func (ts *topics) at(id op.TopicID) *topic {
	if int(id) >= len(ts.list) {
		ts.list = append(ts.list, make([]topic, int(id)+1-len(ts.list))...)
	}
	return &ts.list[id]
}

// forget is called when a topic is deleted and has no groups left. The next
// topic with its id starts with fresh state.
func (ts *topics) forget(id op.TopicID) {
	if int(id) < len(ts.list) {
		ts.list[id] = topic{}
	}
}

// groupsOf returns the first of the groups that read a topic, or nil.
func (ts *topics) groupsOf(id op.TopicID) *group {
	if int(id) >= len(ts.list) {
		return nil
	}
	return ts.list[id].groups.Front()
}

// addReader adds a group to those of its topic.
func (ts *topics) addReader(g *group) { ts.at(g.topic).groups.PushFront(&g.inTopic, g) }

// removeReader removes a group from those of its topic.
func (ts *topics) removeReader(g *group) {
	// If the walk of wakes was to visit this group next, it skips it.
	if ts.wakes.next == g {
		ts.wakes.next = g.inTopic.Next()
	}
	ts.at(g.topic).groups.Remove(&g.inTopic)
}

// forgetReaders removes all groups.
func (ts *topics) forgetReaders() {
	for id := range ts.list {
		ts.list[id].groups = container.List[group]{}
	}
	ts.wakes = wakes{waiting: map[topicPartition]partitionEvent{}}
}

// declare executes DECLARE, and DELETE and LOOKUP, which are flags of it.
func (ts *topics) declare(r request, payload []byte) {
	var m wire.Declare
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if !r.permitName(&m) {
		return
	}
	if m.Flags&wire.FlagDeclareLookup != 0 {
		ts.lookUp(r, &m)
		return
	}
	remove := m.Flags&wire.FlagDeclareDelete != 0
	if wire.IsDLQName(m.Topic) {
		ts.declareDeadLetterTopic(r, &m, remove)
		return
	}
	if err := wire.CheckTopicName(m.Topic); err != nil {
		r.refuseMalformed(err)
		return
	}
	if code := m.CheckPartitionCount(); code != wire.CodeOK {
		r.refuse(code, "partition_count is above 1024: ask for fewer")
		return
	}
	if remove {
		ts.proposal = op.Op{Kind: op.KindTopicDelete, Name: m.Topic}
		r.proposeBarrier()
		return
	}
	if !r.c.may(access.Create, m.Topic) {
		ts.declareExisting(r, &m)
		return
	}
	ts.proposal = op.Op{Kind: op.KindTopicCreate, Name: m.Topic, Partitions: m.PartitionCount}
	if m.Flags&wire.FlagDeclareQueue != 0 {
		if !r.takesQueues("a queue") {
			return
		}
		c := op.Configuration{Topic: string(m.Topic), Create: true, Partitions: m.PartitionCount, Queue: true, ByKey: m.Flags&wire.FlagDeclareByKey != 0}
		ts.proposal = c.Op()
	}
	r.proposeWithinQuota()
}

// declareDeadLetterTopic answers a DECLARE of a dead-letter topic. Such a topic
// is created and deleted with its source.
func (ts *topics) declareDeadLetterTopic(r request, m *wire.Declare, remove bool) {
	if remove {
		r.refuse(wire.CodeInvalidTopic, "a dead-letter topic is deleted with its source topic: delete that one")
		return
	}
	t, ok := ts.view.TopicByName(m.Topic)
	switch {
	case !ok:
		ts.refuseUnknown(r, "a dead-letter topic is created with its source topic: declare that one first (mortarmq topics create NAME)")
		return
	case m.PartitionCount != 0 && m.PartitionCount != t.Partitions:
		r.refuse(wire.CodeTopicExistsMismatch, "a dead-letter topic has the partition_count of its source topic: send that one, or 0")
		return
	}
	answerExisting(r, &t)
}

// lookUp answers a LOOKUP from the applied state. No op is needed to order it
// behind earlier requests of its connection: a DECLARE or DELETE holds back the
// frames behind it until its outcome is applied.
func (ts *topics) lookUp(r request, m *wire.Declare) {
	if !wire.IsDLQName(m.Topic) {
		if err := wire.CheckTopicName(m.Topic); err != nil {
			r.refuseMalformed(err)
			return
		}
	}
	t, ok := ts.view.TopicByName(m.Topic)
	if !ok {
		ts.refuseUnknown(r, textNoSuchName)
		return
	}
	answerExisting(r, &t)
}

const (
	textNoSuchName = "no topic has this name: declare it first (mortarmq topics create NAME)"
	textNoSuchID   = "no topic has this id: declare it first (mortarmq topics create NAME)"
)

// refuseUnknown answers that there is no such topic. A client may give up on
// that answer, and the leader of a cluster may be deposed without knowing it.
// So in a cluster the answer waits until a leaderCheck is committed.
func (e *env) refuseUnknown(r request, text string) {
	e.refuseUnknownAs(r, wire.CodeUnknownTopic, text)
}

// refuseUnknownAs is refuseUnknown with another code.
func (e *env) refuseUnknownAs(r request, code wire.Code, text string) {
	if !e.hasOtherVoters() {
		r.refuse(code, text)
		return
	}

	// The answer keeps the refusal until the op is applied.
	a := r.answer()
	a.Code = code
	a.Text = text
	e.proposal = leaderCheck()
	if code := e.propose(r.ref()); code != wire.CodeOK {
		r.refuse(code, "")
	}
}

// leaderCheck returns an op that changes nothing. Its commit proves that this
// node still leads. It is a Purge of topic 0, which never exists.
func leaderCheck() op.Op { return op.Op{Kind: op.KindPurge} }

// isLeaderCheck reports whether an op of a client's request is a committed
// leaderCheck. No request proposes any other Purge.
func isLeaderCheck(o *op.Op, res *machine.Result) bool {
	return o.Kind == op.KindPurge && res.Code == wire.CodeUnknownTopic
}

// refuseUnknownID is refuseUnknown for an id. The id of a deleted topic needs
// no commit. Even if another leader has reused it, this connection may not use
// it.
func (e *env) refuseUnknownID(r request, id op.TopicID) {
	if id == 0 || e.view.Deleted(id.Source()) {
		r.refuse(wire.CodeUnknownTopic, textNoSuchID)
		return
	}
	e.refuseUnknown(r, textNoSuchID)
}

// answerExisting answers with a topic that existed before.
func answerExisting(r request, t *machine.TopicView) {
	r.c.learn(t.ID)
	r.answer().setDeclared(t.ID, t.Partitions, wire.DeclareIdempotent)
	r.decided()
}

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

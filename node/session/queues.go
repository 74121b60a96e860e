package session

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// queues serves the shared groups (queues.md). It accepts receives
// (receives.go), plans rounds (round.go), sends what they have dealt
// (outbox.go), and executes what names a receipt (receipts.go). Deliveries and
// deadlines are in the machine alone.
//
// Invariants:
//
//  1. A shared group with receives, leases or ops of a round has a queue, or the
//     scan has not come to it yet.
//  2. A queue is runnable, or waits for the outcomes of its last round, or
//     sleeps. One that sleeps is woken by an op of its group, by its timer, and
//     if it has receives by news of its topic.
type queues struct {
	*env
	pauses pauses

	byID     []*queue // by group id
	byTopic  map[op.TopicID]*sleepers
	stirred  container.FIFO[*sleepers]
	runnable container.FIFO[*queue]
	timers   container.Deadlines // by group id
	receives int

	toSend  container.FIFO[*clientConn] // their outboxes may go on
	reading container.FIFO[*clientConn] // their outboxes wait for a record

	scanning bool       // at the start of an epoch, groups with leases get their queues
	scanned  op.GroupID // up to this one

	round round
}

// queue is a shared group that the leader attends to.
type queue struct {
	id   op.GroupID
	byID map[op.ReceiveID]*receive

	arrived, waiting, dealt container.List[receive]
	impatient               container.List[receive] // those of waiting without WAIT
	receives                int

	sleepsIn *sleepers // nil unless news of its topic wake it
	inTopic  container.Link[queue]
	runnable bool
	pending  int            // ops of its last round without an outcome
	inGrace  int            // overdue leases that its last round passed over
	nextPart op.PartitionID // where the next round begins
}

// sleepers are the queues that wait for news of one topic.
type sleepers struct {
	topic  op.TopicID
	list   container.List[queue]
	toWake int // the first ones of list have missed news
	listed bool
}

// reset forgets all queues: their leader epoch is over.
func (qs *queues) reset() {
	*qs = queues{env: qs.env, pauses: pauses{env: qs.env}, byTopic: map[op.TopicID]*sleepers{}}
}

// beginEpoch is called when this node begins to lead.
func (qs *queues) beginEpoch() {
	qs.scanning = qs.view.Leases() > 0
	qs.pauses.beginEpoch()
}

func (qs *queues) find(id op.GroupID) *queue {
	if int(id) >= len(qs.byID) {
		return nil
	}
	return qs.byID[id]
}

func (qs *queues) ensure(id op.GroupID) *queue {
	if q := qs.find(id); q != nil {
		return q
	}
	if int(id) >= len(qs.byID) {
		qs.byID = append(qs.byID, make([]*queue, int(id)+1-len(qs.byID))...)
	}
	qs.byID[id] = &queue{id: id}
	return qs.byID[id]
}

// wake makes a queue runnable. If its last round has no outcome yet, that will.
func (qs *queues) wake(q *queue) {
	if s := q.sleepsIn; s != nil {
		s.list.Remove(&q.inTopic)
		q.sleepsIn = nil
		if s.list.Len() == 0 {
			delete(qs.byTopic, s.topic)
		}
	}
	if !q.runnable && q.pending == 0 {
		q.runnable = true
		qs.runnable.Push(q)
	}
}

// sleep lets a queue wait for news of its topic.
func (qs *queues) sleep(q *queue, topic op.TopicID) {
	s := qs.byTopic[topic]
	if s == nil {
		s = &sleepers{topic: topic}
		qs.byTopic[topic] = s
	}
	s.list.PushBack(&q.inTopic, q)
	q.sleepsIn = s
}

// stir has the queues of a topic woken. Every publish takes this path, so it
// visits none of them.
func (qs *queues) stir(topic op.TopicID) {
	if len(qs.byTopic) == 0 || fault.On("publish_wakes_no_receive") {
		return
	}
	if s := qs.byTopic[topic]; s != nil {
		s.toWake = s.list.Len()
		if !s.listed {
			s.listed = true
			qs.stirred.Push(s)
		}
	}
}

// onRecords is called when a read of a topic has ended.
func (qs *queues) onRecords(topic op.TopicID) {
	qs.stir(topic)
	if qs.toSend.Empty() {
		qs.toSend, qs.reading = qs.reading, qs.toSend
	}
	for !qs.reading.Empty() {
		qs.toSend.Push(qs.reading.Pop())
	}
}

// onOutcome is called with the outcome of every op but a Publish.
func (qs *queues) onOutcome(o *op.Op, res *machine.Result) {
	switch o.Kind {
	case op.KindSet, op.KindConfigure, op.KindTopicDelete:
		if topic := max(o.Topic, res.TopicID); topic != 0 {
			qs.stir(topic)
			qs.stir(topic.Twin())
		}
	case op.KindDowntime:
		// Delayed messages are due earlier now. A receive needs no op, so it
		// may have come before this one.
		qs.scanning = qs.scanning || qs.receives > 0
		qs.scanned = 0
	case op.KindPause:
		qs.pauses.onOutcome(o, res)
	case op.KindExtend:
		if res.Code == wire.CodeOK && !fault.On("extend_sets_no_timer") {
			qs.ensure(o.Group)
			qs.timers.Lower(uint32(o.Group), qs.instantOf(res.Due))
		}
		return
	default:
	}
	q := qs.find(o.Group)
	if q == nil {
		return
	}
	if o.Kind == op.KindDeal {
		qs.onDealt(q, o, res)
	}
	ofRound := o.Kind == op.KindDeal || o.Kind == op.KindExpire
	if ofRound && res.Code != wire.CodeQuorumLost { // another outcome follows that one
		q.pending = max(0, q.pending-1)
	}
	// Without receives only the deadlines matter, and the last one has to go.
	if g, _ := qs.view.Group(q.id); ofRound || q.receives > 0 || g.Leases == 0 {
		qs.wake(q)
	}
}

// hasWork reports whether the next turn has something to do at once.
func (qs *queues) hasWork() bool {
	return qs.scanning || !qs.stirred.Empty() || !qs.runnable.Empty() || !qs.toSend.Empty()
}

// wakeDue wakes the queues that have news or whose timers are due, as many as
// this turn may.
func (qs *queues) wakeDue() {
	for !qs.work.Full(work.Wakes) {
		qs.work.Step(work.Wakes, "news for a shared group")
		if id, ok := qs.timers.Due(qs.now); ok {
			qs.wake(qs.byID[id])
		} else if !qs.stirred.Empty() {
			qs.wakeSleeper(*qs.stirred.First())
		} else if qs.scanning {
			qs.scanNext()
		} else {
			return
		}
		qs.work.Visit(1)
	}
}

// wakeSleeper wakes one queue of the first topic that has news. The topics take
// turns, so a busy one keeps no other waiting.
func (qs *queues) wakeSleeper(s *sleepers) {
	qs.stirred.Pop()
	if q := s.list.Front(); q != nil && s.toWake > 0 {
		s.toWake--
		qs.wake(q)
	}
	s.listed = s.toWake > 0 && s.list.Len() > 0
	if s.listed {
		qs.stirred.Push(s)
	}
}

func (qs *queues) scanNext() {
	g, ok := qs.view.NextGroup(qs.scanned)
	qs.scanned = g.ID
	qs.scanning = ok
	if g.Leases > 0 || qs.find(g.ID) != nil {
		qs.wake(qs.ensure(g.ID))
	}
}

// mayServe reports whether serve has something to do in this turn.
func (qs *queues) mayServe() bool {
	return (!qs.runnable.Empty() || !qs.toSend.Empty()) && !qs.work.Full(work.Pulls)
}

// serve plans the rounds of runnable queues and sends what was dealt, as much
// as this turn may. Rounds come first, so that they join the next write.
func (qs *queues) serve() {
	for !qs.runnable.Empty() && !qs.work.Full(work.Pulls) {
		q := qs.runnable.Pop()
		qs.work.Step(work.Pulls, "round of a shared group")
		qs.work.Visit(pullVisits)
		qs.attend(q)
	}
	for !qs.toSend.Empty() && !qs.work.Full(work.Pulls) {
		qs.work.Step(work.Pulls, "messages of a receive")
		qs.work.Visit(1)
		qs.continueOutbox(qs.toSend.Pop())
	}
}

// attend runs a queue, and decides what it waits for next. The queue counts as
// runnable meanwhile, so nothing lists it twice.
func (qs *queues) attend(q *queue) {
	g, exists := qs.view.Group(q.id)
	again := false
	if exists && g.Shared {
		again = qs.round.run(qs, q, &g)
	} else {
		again = qs.endOrphans(q)
	}
	q.runnable = false
	switch {
	case q.pending > 0:
	case again:
		qs.wake(q)
	case q.waiting.Len()+q.arrived.Len() > 0:
		qs.sleep(q, g.Topic)
	case q.receives == 0 && g.Leases == 0:
		qs.timers.Remove(uint32(q.id))
		qs.byID[q.id] = nil
	}
}

// endOrphans ends receives of a group that was deleted. It reports whether more
// are left.
func (qs *queues) endOrphans(q *queue) (more bool) {
	for range op.DealMax {
		r := q.arrived.Front()
		if r == nil {
			r = q.waiting.Front()
		}
		if r == nil {
			return false
		}
		qs.work.Visit(1)
		qs.endOrphan(r)
	}
	return true
}

func (qs *queues) endOrphan(r *receive) {
	if t, ok := qs.view.Topic(r.topic); ok && t.Serial == r.serial {
		qs.end(r, wire.CodeUnknownGroup, "the group was deleted")
	} else {
		qs.end(r, wire.CodeUnknownTopic, textTopicGone)
	}
}

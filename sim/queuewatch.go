package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// queueWatch follows the ops about the plan's queues, from the first op of the
// log to the last. It keeps a model of each shared group (jobmodel.go), and
// records the queues' contents and the jobs that their groups have dropped.
type queueWatch struct {
	blindCheck
	w      *world
	log    firstApplied
	topics map[op.TopicID]*queueTopic
	groups map[op.GroupID]*queueGroup
	models []*jobModel // of all shared groups

	pausedTo op.LogMillis // the start of the epoch plus all its pauses
}

// queueTopic is the topic of a queue.
type queueTopic struct {
	*stage.Queue
	messages [][]queueMessage // by partition, beside Queue.Records
}

// queueMessage holds the fields of a message that decide its order and
// readiness.
type queueMessage struct {
	key string
	due op.LogMillis // plus downtime; 0 without a delay

	source          *queueTopic // of a dead letter, or nil
	sourcePartition op.PartitionID
}

// queueGroup is a group of either kind that reads a queue's topic.
type queueGroup struct {
	topic   *queueTopic
	id      op.GroupID
	name    string      // "" for the default group
	models  []*jobModel // by partition; nil in a partitioned group
	changes int         // counts the ops that were about it
}

func newQueueWatch(w *world) queueWatch {
	return queueWatch{w: w, topics: map[op.TopicID]*queueTopic{}, groups: map[op.GroupID]*queueGroup{}}
}

func (q *queueWatch) started(n *simNode) { q.log.restarted(n) }

func (q *queueWatch) opApplied(n *simNode, h *op.Header, o *op.Op, res *machine.Result) {
	if q.w.model.ifBeyondAlone() != "" {
		q.allowMoved(o, res)
	}
	if !q.log.isNew(n, h) || res.Code != wire.CodeOK {
		return
	}
	if o.Kind == op.KindConfigure {
		q.addTopic(string(o.Name), res.TopicID)
	}
	if q.w.Waived(PropertyJobCounts, "the model follows the log", q.w.model.ifBeyondAlone()) {
		q.w.QueuesLost = true
		return
	}
	v := n.process.Machine().View()
	meter := *v.Work()
	if a := &res.Append; a.Present && q.topics[a.Topic] != nil {
		q.addRecord(v, o, res)
	}
	switch o.Kind {
	case op.KindConfigure, op.KindShare, op.KindJoin:
		q.addGroup(v, res.Group)
	case op.KindEpochStart:
		q.pausedTo = h.LogTime
	case op.KindPause:
		q.pause(h.LogTime, op.LogMillis(o.DelayMillis))
	default:
		if g := q.groups[o.Group]; g != nil {
			q.follow(v, g, o, res)
		}
	}
	*v.Work() = meter // this is not the node's work
}

// pause follows a Pause op. An epoch may pause leases for no longer than it has
// lasted. Otherwise every leader change would delay the redelivery of an
// abandoned job.
func (q *queueWatch) pause(now, span op.LogMillis) {
	q.pausedTo += span - 1 // the span is rounded up
	if q.pausedTo > now+op.LogMillis(lateMax.Millis()) {
		q.w.Fail(PropertyLate, "leases are paused for %d ms longer than the leader epoch has lasted", q.pausedTo-now)
	}
	for _, l := range q.models {
		l.pause(now, span)
	}
}

// allowMoved records in the history a job that moves to another queue after the
// model has stopped. Its outcome is unknown, because the log may be rolled
// back.
func (q *queueWatch) allowMoved(o *op.Op, res *machine.Result) {
	if t := q.topics[res.Append.Topic]; res.Append.Present && t != nil && o.Kind != op.KindPublish {
		q.w.Rec.Jobs.Enqueues = append(q.w.Rec.Jobs.Enqueues, checker.Enqueue{
			Topic: t.Name, Payload: stage.Identity(o.Key, o.Value), Key: string(o.Key), Return: checker.Forever, Outcome: checker.Unknown,
			Partition: uint16(res.Append.Partition), Sequence: uint64(res.Append.Sequence), Copy: true,
		})
	}
}

func (q *queueWatch) addTopic(name string, id op.TopicID) {
	if queue := q.w.Queue(name); queue != nil && q.topics[id] == nil {
		q.topics[id] = &queueTopic{Queue: queue, messages: make([][]queueMessage, len(queue.Records))}
	}
}

// addGroup begins to follow a group, unless it is known. The group never gets
// what retention has already removed.
func (q *queueWatch) addGroup(v machine.View, id op.GroupID) {
	view, _ := v.Group(id)
	t := q.topics[view.Topic]
	if t == nil || q.groups[id] != nil {
		return
	}
	g := &queueGroup{topic: t, id: id, name: view.Name}
	if wire.IsDefaultGroup(g.name) {
		g.name = ""
	}
	q.groups[id] = g
	for p := range op.PartitionID(view.Partitions) {
		if view.Shared {
			g.models = append(g.models, &jobModel{w: q.w, group: g, partition: p, jobs: make([]modelJob, len(t.messages[p]))})
		}
		q.drop(g, p, 1, v.FirstSeq(view.Topic, p)-1)
		gaps := v.Gaps(view.Topic, p)
		for i := range gaps.Len() {
			gap := gaps.At(i)
			q.drop(g, p, gap.First, gap.Last)
		}
	}
	for _, l := range g.models {
		l.noteReady(v)
	}
	q.models = append(q.models, g.models...)
}

func (q *queueWatch) addRecord(v machine.View, o *op.Op, res *machine.Result) {
	t, p := q.topics[res.Append.Topic], res.Append.Partition
	record, message := stage.QueueRecord{Payload: stage.Identity(o.Key, o.Value), Moved: o.Kind != op.KindPublish}, queueMessage{key: string(o.Key)}
	if res.Due != 0 {
		message.due = res.Due + v.Downtime()
	}
	if g := q.groups[o.Group]; g != nil && o.Kind == op.KindDeadLetter {
		q.w.Coverage.Reach("sim.dead_letter_in_queue")
		message.source, message.sourcePartition = g.topic, o.Partition
	}
	t.Records[p], t.messages[p] = append(t.Records[p], record), append(t.messages[p], message)
	for _, l := range q.models {
		if l.group.topic == t && l.partition == p {
			l.jobs = append(l.jobs, modelJob{})
			l.group.changes++
			l.compare(v, o)
			l.noteReady(v)
		}
	}
	if record.Moved {
		// The history records the move as a publish by the broker.
		q.w.Rec.Jobs.Enqueues = append(q.w.Rec.Jobs.Enqueues, checker.Enqueue{
			Topic: t.Name, Payload: record.Payload, Key: message.key, Return: checker.Time(q.w.Now),
			Outcome: checker.OK, Partition: uint16(p), Sequence: uint64(res.Append.Sequence), Copy: true,
		})
	}
}

// follow follows an op about a group.
func (q *queueWatch) follow(v machine.View, g *queueGroup, o *op.Op, res *machine.Result) {
	g.changes++
	switch o.Kind {
	case op.KindAck:
		g.topic.Acked[g.job(o.Partition, o.Sequence)] = true
	case op.KindDrop:
		q.drop(g, o.Partition, 1, res.Sequence)
	case op.KindDeadLetter:
		if !res.Append.Present {
			break // it is lost, and the history shows that
		}
		job := g.job(o.Partition, o.Sequence)
		g.topic.GivenUp[job] = true
		q.w.Rec.Jobs.Dead = append(q.w.Rec.Jobs.Dead, job)
	case op.KindMove:
		q.checkMove(v, g, o, &res.Append)
		job := g.job(o.Partition, o.Sequence)
		g.topic.GivenUp[job] = true
		q.w.Rec.Jobs.Moved = append(q.w.Rec.Jobs.Moved, job)
	default:
	}
	for _, l := range g.models {
		if o.Kind == op.KindDeal || l.partition == o.Partition {
			l.apply(v, o, res)
			l.compare(v, o)
			l.noteReady(v)
		}
	}
}

// checkMove checks that a job leaves its queue and arrives unchanged, in the
// queue that it came from or in the one that an operator chose.
func (q *queueWatch) checkMove(v machine.View, g *queueGroup, o *op.Op, a *machine.Append) {
	q.w.Coverage.Reach("sim.job_moved")
	model, i, to := g.models[o.Partition], int(o.Sequence)-1, q.topics[a.Topic]
	sent := to != nil && slices.ContainsFunc(q.w.Plan.Events, func(e plan.Event) bool {
		return e.Kind.Name == "redrive_jobs" && q.w.QueueOf(&e) == g.topic.Queue && e.Int("to") == to.Int("queue")
	})
	switch m, state := model.message(i), model.jobs[i].state; {
	case state == jobInFlight || state == jobSettled:
		model.fail(checker.PropertyMovedOnce, i, "it is moved while it is %v", state)
	case !v.Settled(g.id, o.Partition, o.Sequence):
		model.fail(checker.PropertyMovedOnce, i, "it is moved, and stays in its queue")
	case !a.Present || to == nil:
		model.fail(checker.PropertyMovedOnce, i, "it is moved, and reaches no queue")
	case to == m.source && a.Partition != m.sourcePartition || to != m.source && !sent:
		model.fail(checker.PropertyMovedOnce, i, "it is moved to partition %d of %s", a.Partition, to.Name)
	case stage.Identity(o.Key, o.Value) != g.topic.Records[o.Partition][i].Payload || len(o.Headers) > 0:
		model.fail(checker.PropertyMovedOnce, i, "it is moved with another content, or with the headers of a dead letter")
	}
}

// drop settles the messages of a partition from one sequence to another.
func (q *queueWatch) drop(g *queueGroup, p op.PartitionID, from, to op.Sequence) {
	for i := from - 1; i < to; i++ {
		if g.models != nil && g.models[p].jobs[i].state == jobSettled {
			continue
		}
		g.topic.GivenUp[g.job(p, i+1)] = true
		if g.models != nil {
			g.models[p].jobs[i].state = jobSettled
		}
	}
	if now := checker.Time(q.w.Now); to > 0 {
		q.w.Rec.Jobs.Purges = append(q.w.Rec.Jobs.Purges, checker.JobPurge{Topic: g.topic.Name, Group: g.name, Call: now, Return: now})
	}
}

func (g *queueGroup) job(p op.PartitionID, seq op.Sequence) checker.Job {
	return checker.Job{Topic: g.topic.Name, Group: g.name, Partition: uint16(p), Sequence: uint64(seq)}
}

// sharedGroup returns the shared group that a receive names, if its model has
// the state that a node has applied. Otherwise it returns nil.
func (q *queueWatch) sharedGroup(n *simNode, topic, name string) *queueGroup {
	if q.w.QueuesLost || n.process.Applied() != q.log.seen.entry {
		return nil
	}
	for _, l := range q.models {
		if l.group.topic.Name == topic && l.group.name == name {
			return l.group
		}
	}
	return nil
}

// judge checks the history of the queues, at the end of the run.
func (q *queueWatch) judge() checker.Verdict {
	w, h := q.w, &q.w.Rec.Jobs
	h.Drained, h.ClockPermille = !q.w.QueuesLost, w.delays.fastest
	for _, step := range w.Rec.History.FalseDowntimes {
		h.ClockSteps += step.Length
	}
	h.Groups = w.actors.SharedGroups()
	if !q.w.QueuesLost {
		w.actors.CheckApplications()
	}
	return checker.CheckJobs(h, checker.Options{})
}

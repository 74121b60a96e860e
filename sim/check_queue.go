package sim

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// queueWatch follows the ops about the plan's queues, from the first op of the
// log to the last. It keeps a model of each shared group (model_job.go), and
// records the queues' contents and the jobs that their groups have dropped.
type queueWatch struct {
	blindCheck
	w      *world
	log    firstApplied
	topics map[op.TopicID]*queueTopic
	groups map[op.GroupID]*queueGroup
	models []*jobModel // of all shared groups

	pausedTo op.LogMillis // the start of the epoch plus all its pauses

	namedPublishes map[namedPublish]bool
	ids            idModel
	dueAt          map[uint64]uint64 // by payload: Unix ms, of the delayed jobs that expire
}

// queueTopic is the topic of a queue.
type queueTopic struct {
	*stage.Queue
	messages [][]queueMessage // by partition, beside Queue.Records
	own      op.Overrides     // its settings
}

// queueMessage holds the fields of a message that decide its order and
// readiness.
type queueMessage struct {
	key      string
	priority wire.Priority // that its producer gave it, in this queue or in another
	due      op.LogMillis  // plus downtime; 0 without a delay

	options     stage.JobOptions
	latestStart uint64 // Unix ms; 0 unless it expires
	storedIn    uint8  // the format version

	source          *queueTopic // of a dead letter, or nil
	sourcePartition op.PartitionID
	onlyFor         op.GroupID // that has retried it beside other groups, or 0
}

// queueGroup is a group of either kind that reads a queue's topic.
type queueGroup struct {
	topic   *queueTopic
	id      op.GroupID
	name    string      // "" for the default group
	models  []*jobModel // by partition; nil in a partitioned group
	changes int         // counts the ops that were about it

	own               op.Overrides // its settings
	keyed             bool         // what needsKeys said after the last change
	starts, keyStarts rateModel
	keyLimits         map[string]op.Overrides
	pausedKeys        map[string]bool
	deal              op.DeliveryID // the first id of its last dispatch batch, from format 6 on
	choices           dispatchWatch
	acks              []proposedAck // the last ones
}

func newQueueWatch(w *world) queueWatch {
	return queueWatch{w: w, topics: map[op.TopicID]*queueTopic{}, groups: map[op.GroupID]*queueGroup{},
		namedPublishes: map[namedPublish]bool{}, ids: idModel{}, dueAt: map[uint64]uint64{}}
}

func (q *queueWatch) started(n *simNode) { q.log.restarted(n) }

func (q *queueWatch) opApplied(n *simNode, h *op.Header, o *op.Op, res *machine.Result) {
	if q.w.model.ifRolledBack() != "" {
		q.allowMoved(o, res)
		q.allowReset(n.process.Machine().View(), o)
	}
	if q.log.isNew(n, h) {
		q.followOp(n.process.Machine().View(), h, o, res)
	}
}

// followOp must get each op of the log once.
func (q *queueWatch) followOp(v machine.View, h *op.Header, o *op.Op, res *machine.Result) {
	if res.Code != wire.CodeOK {
		if g := q.groups[o.Group]; g != nil && o.Kind == op.KindExtend && int(o.Partition) < len(g.models) && q.w.model.ifRolledBack() == "" {
			g.models[o.Partition].extendRefused(o)
		}
		return
	}
	if o.Kind == op.KindConfigure {
		q.addTopic(o, res.TopicID, v.Settings().Version)
	}
	q.noteRunningLimits(v, o)
	upgraded := q.noteVersion(v.Settings().Version)
	if q.w.Waived(PropertyJobCounts, "the model follows the log", q.w.model.ifRolledBack()) {
		q.w.QueuesLost = true
		return
	}
	meter := *v.Work()
	if t := q.topics[o.Topic]; t != nil && o.Kind == op.KindPublish {
		q.w.requests.checkPublish(t, o)
		if o.Flags&op.FlagID != 0 {
			q.ids.publish(q.w, h.LogTime, o, res, o.ProducerID != 0 && q.namedPublishes[publishOf(o)])
		}
	}
	if o.Kind == op.KindPublish && len(o.Name) > 0 {
		q.publishNamed(v, o, res)
	}
	if a := &res.Append; a.Present && q.topics[a.Topic] != nil && !o.HasResult {
		q.addRecord(v, o, res)
	}
	switch o.Kind {
	case op.KindConfigure, op.KindShare, op.KindJoin:
		q.addGroup(v, o, res.Group)
	case op.KindEpochStart:
		q.pausedTo = h.LogTime
		q.startEpoch(v, o, upgraded)
	case op.KindSet:
		q.set(v, o)
	case op.KindRetime:
		q.retime(v, o)
	case op.KindDowntime:
		if v.Settings().Version >= feature.QueueDowntime {
			q.creditDowntime(op.LogMillis(o.DelayMillis))
		}
	case op.KindPause:
		q.pause(h.LogTime, op.LogMillis(o.DelayMillis))
	default:
		if g := q.groups[o.Group]; g != nil {
			q.follow(v, g, o, res)
		}
	}
	*v.Work() = meter // this is not the node's work
}

// noteRunningLimits notes the queues whose groups get a limit of running jobs.
// It asks the node, because the checker also needs this when the model is lost.
func (q *queueWatch) noteRunningLimits(v machine.View, o *op.Op) {
	if o.Kind != op.KindSet && o.Kind != op.KindShare && o.Kind != op.KindConfigure {
		return
	}
	meter := *v.Work()
	defer func() { *v.Work() = meter }() // this is not the node's work
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		if t := q.topics[g.Topic]; t != nil && v.GroupSetting(g.ID, op.SettingMaxRunning, 0)+v.GroupSetting(g.ID, op.SettingMaxRunningPerKey, 0) > 0 {
			t.HadRunningLimit = true
		}
	}
}

// noteVersion notes the format version of the log, and reports whether that has
// risen for a queue.
func (q *queueWatch) noteVersion(version uint8) (upgraded bool) {
	for _, queue := range q.w.Queues {
		if queue.Version != 0 && queue.Version < version {
			queue.Version, upgraded = version, true
		}
	}
	return upgraded
}

// startEpoch follows an EpochStart. After an upgrade the leader must read the
// keys of the jobs that a group has not come to.
func (q *queueWatch) startEpoch(v machine.View, o *op.Op, upgraded bool) {
	for _, m := range q.models {
		m.group.choices = newDispatchWatch()
		if !upgraded {
			continue
		}
		if slices.ContainsFunc(m.jobs, func(j modelJob) bool { return j.state == jobFresh && j.passed }) {
			q.w.Coverage.Reach("sim.upgraded_with_blocked_keys")
		}
		m.mayLag = true
		m.observe(v, o)
	}
}

// set follows a change of settings.
func (q *queueWatch) set(v machine.View, o *op.Op) {
	g, t := q.groups[o.Group], q.topics[o.Topic]
	switch {
	case g != nil:
		g.own = g.own.Changed(o.Changes())
	case t != nil && o.Group == 0:
		t.own = t.own.Changed(o.Changes())
	default:
		return
	}
	q.w.requests.checkSet(v, o)
	changed := func(m *jobModel) bool { return m.group == g || g == nil && m.group.topic == t }
	for _, m := range q.models {
		if changed(m) {
			m.mayLag = m.mayLag || !m.group.keyed && m.group.needsKeys()
			m.observe(v, o)
		}
	}
	for _, m := range q.models {
		if changed(m) {
			m.group.keyed, m.group.choices = m.group.needsKeys(), newDispatchWatch()
			m.group.changes++
		}
	}
}

// retime follows a Retime: jobs that are not due yet become so at the times
// that their producers gave.
func (q *queueWatch) retime(v machine.View, o *op.Op) {
	t := q.topics[o.Topic]
	if t == nil {
		return
	}
	_, _, now := v.Applied()
	now += v.Downtime()
	for i := o.Sequence - 1; i < o.Cut; i++ {
		message, at := &t.messages[o.Partition][i], q.w.Jobs[t.Records[o.Partition][i].Payload].At
		if at != 0 && message.due > now {
			q.w.Coverage.Reach("sim.job_retimed")
			message.due = now + op.LogMillis(at-min(at, o.At)) + 1
		}
	}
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

// creditDowntime follows a Downtime op: backoffs and rates have run meanwhile.
func (q *queueWatch) creditDowntime(span op.LogMillis) {
	for _, g := range q.groups { // order-free: each on its own
		g.starts.downtime += span
		g.keyStarts.downtime += span
	}
	for _, m := range q.models {
		for i := range m.jobs {
			if j := &m.jobs[i]; j.state == jobWaiting {
				j.until -= min(j.until, span)
			}
		}
	}
}

// allowMoved records in the history a job that moves to another queue after the
// model has stopped. Its outcome is unknown, because the log may be rolled
// back.
func (q *queueWatch) allowMoved(o *op.Op, res *machine.Result) {
	if t := q.topics[res.Append.Topic]; res.Append.Present && t != nil && o.Kind != op.KindPublish && !o.HasResult {
		q.w.Rec.Jobs.Enqueues = append(q.w.Rec.Jobs.Enqueues, checker.Enqueue{
			Topic: t.Name, Payload: stage.Identity(o.Key, o.Value), Key: string(o.Key), Return: checker.Forever, Outcome: checker.Unknown,
			Partition: uint16(res.Append.Partition), Sequence: uint64(res.Append.Sequence), Copy: true,
		})
	}
}

// allowReset notes a group that is reset after the model has stopped.
func (q *queueWatch) allowReset(v machine.View, o *op.Op) {
	if o.Kind != op.KindGroupReset {
		return
	}
	if g, ok := v.Group(o.Group); ok && q.topics[g.Topic] != nil {
		q.topics[g.Topic].WasReset[nameInHistory(g.Name)] = true
	}
}

// nameInHistory returns the name of a group, "" for a default group.
func nameInHistory(group string) string {
	if wire.IsDefaultGroup(group) {
		return ""
	}
	return group
}

func (q *queueWatch) addTopic(o *op.Op, id op.TopicID, version uint8) {
	if queue := q.w.Queue(string(o.Name)); queue != nil && q.topics[id] == nil {
		queue.FirstVersion, queue.Version = version, version
		q.topics[id] = &queueTopic{Queue: queue, messages: make([][]queueMessage, len(queue.Records)), own: o.Changes()}
	}
}

// addGroup begins to follow a group, unless it is known. The group never gets
// what retention has already removed.
func (q *queueWatch) addGroup(v machine.View, o *op.Op, id op.GroupID) {
	view, _ := v.Group(id)
	t := q.topics[view.Topic]
	if t == nil || q.groups[id] != nil {
		return
	}
	g := &queueGroup{
		topic: t, id: id, name: nameInHistory(view.Name), choices: newDispatchWatch(),
		keyLimits: map[string]op.Overrides{}, pausedKeys: map[string]bool{},
	}
	g.keyed = g.needsKeys()
	q.groups[id] = g
	for p := range op.PartitionID(view.Partitions) {
		if view.Shared {
			g.models = append(g.models, &jobModel{w: q.w, group: g, partition: p, jobs: make([]modelJob, len(t.messages[p])), mayLag: true})
		}
		q.dropRemoved(v, g, p)
	}
	for _, l := range g.models {
		l.observe(v, o)
	}
	q.models = append(q.models, g.models...)
}

// dropRemoved settles the messages that retention has removed.
func (q *queueWatch) dropRemoved(v machine.View, g *queueGroup, p op.PartitionID) {
	view, _ := v.Group(g.id)
	q.drop(g, p, 1, v.FirstSeq(view.Topic, p)-1)
	gaps := v.Gaps(view.Topic, p)
	if g.models != nil {
		g.models[p].hasGaps = gaps != ""
	}
	for i := range gaps.Len() {
		gap := gaps.At(i)
		q.drop(g, p, gap.First, gap.Last)
	}
}

// reset follows a reset of a partition: all from a sequence on are fresh again.
func (q *queueWatch) reset(v machine.View, m *jobModel, next op.Sequence) {
	q.w.Coverage.Reach("sim.jobs_reset")
	g := m.group
	g.topic.WasReset[g.name], g.choices = true, newDispatchWatch()
	clear(m.jobs)
	m.resets++
	m.mayLag, m.looksUp = true, m.looksUp || !m.predatesIndex()
	q.drop(g, m.partition, 1, next-1)
	q.dropRemoved(v, g, m.partition)
}

// skip follows a reset to a time, which keeps some delayed jobs, or a redrive,
// which keeps those that it cannot move. They take turns as due ones.
func (q *queueWatch) skip(m *jobModel, o *op.Op) {
	kept := map[op.Sequence]bool{}
	for i := range o.Kept() {
		kept[o.KeptAt(i)] = true
	}
	for seq := m.next; seq <= min(o.Cut, op.Sequence(len(m.jobs))); seq++ {
		if kept[seq] {
			m.jobs[seq-1].deferred = true
		} else {
			q.drop(m.group, m.partition, seq, seq)
		}
	}
	m.mayLag = true
}

// deal follows a dispatch batch.
func (q *queueWatch) deal(v machine.View, g *queueGroup, o *op.Op) {
	g.beginDeal(o)
	for n := range o.Steps() {
		s := o.Step(n)
		if g.isPending(&s) { // its publish has stored nothing
			continue
		}
		if s.Action == op.ActionSkip {
			q.skipRetried(v, g.models[s.Partition], s.Sequence)
		} else if s.Action == op.ActionTooLate {
			q.endTooLate(v, g.models[s.Partition], s.Sequence)
		} else if started := g.models[s.Partition].step(v, &s, o.Delivery+op.DeliveryID(n)); !started && s.Action == op.ActionLease {
			g.choices = newDispatchWatch()
		}
	}
}

func (q *queueWatch) addRecord(v machine.View, o *op.Op, res *machine.Result) {
	t, p := q.topics[res.Append.Topic], res.Append.Partition
	record, message := stage.QueueRecord{Payload: stage.Identity(o.Key, o.Value), Moved: o.Kind != op.KindPublish}, queueMessage{key: string(o.Key)}
	message.priority = q.w.Jobs[record.Payload].Priority
	if o.Priority != message.priority {
		q.w.Note(PropertyPriority, "the op %v stores a job in %s with the priority %v, and its producer gave it %v", o.Kind, t.Name, o.Priority, message.priority)
	}
	message.storedIn = v.Settings().Version
	q.noteOptions(&message, record.Payload, o, &res.Append)
	if res.Due != 0 {
		message.due = res.Due + v.Downtime()
	}
	if g := q.groups[o.Group]; g != nil && o.Kind == op.KindDeadLetter {
		q.w.Coverage.Reach("sim.dead_letter_in_queue")
		message.source, message.sourcePartition = g.topic, o.Partition
	}
	if o.Origin.Group != 0 {
		message.onlyFor = q.retryDead(v, o, res)
	}
	t.Records[p], t.messages[p] = append(t.Records[p], record), append(t.messages[p], message)
	for _, l := range q.models {
		if l.group.topic == t && l.partition == p {
			l.jobs = append(l.jobs, modelJob{})
			l.addNamed(v, o, q.nameOfNew(v, l, o))
			l.mayLag = l.mayLag || o.Unindexed || l.isOverBudget()
			l.group.changes++
			l.observe(v, o)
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
	if g.models != nil {
		q.w.requests.checkGroupOp(g, o)
	}
	switch o.Kind {
	case op.KindAck:
		g.topic.Acked[g.job(o.Partition, o.Sequence)] = uint64(o.Delivery)
	case op.KindExpire:
		g.topic.ExpiredAt[uint64(o.Delivery)] = q.w.Now
	case op.KindDeal:
		q.deal(v, g, o)
	case op.KindLimit:
		g.changeLimit(v, o.LimitChange())
	case op.KindCancel, op.KindRetry:
		q.changeJobs(v, g.models[o.Partition], o, res)
	case op.KindGroupReset:
		q.reset(v, g.models[o.Partition], res.Sequence)
	case op.KindSkip:
		if g.models != nil {
			q.skip(g.models[o.Partition], o)
		}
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
	_, givenUp := givenUpTo(v, o, res)
	for i := range int(givenUp) {
		q.freeDelay(v, g, o.Partition, i)
	}
	for _, l := range g.models {
		if l.partition == o.Partition && !q.endsCancelled(v, g, o) {
			l.apply(v, o, res)
		}
	}
	for _, l := range g.models { // a limit binds all partitions
		l.observe(v, o)
	}
	g.choices.forgetIdleKeys(g)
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
	case stage.Identity(o.Key, o.Value) != g.topic.Records[o.Partition][i].Payload ||
		len(stage.WithoutEventID(o.Headers)) > len(joboption.Only(o.Headers)):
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
			g.models[p].jobs[i].state, g.models[p].jobs[i].dropped = jobSettled, true
		}
	}
	if now := checker.Time(q.w.Now); to > 0 {
		q.w.Rec.Jobs.Purges = append(q.w.Rec.Jobs.Purges, checker.JobPurge{Topic: g.topic.Name, Group: g.name, Call: now, Return: now})
	}
}

func (g *queueGroup) job(p op.PartitionID, seq op.Sequence) checker.Job {
	return checker.Job{Topic: g.topic.Name, Group: g.name, Partition: uint16(p), Sequence: uint64(seq)}
}

// ifElsewhere waives a check unless the model has the state of a node.
func (q *queueWatch) ifElsewhere(n *simNode) waiver.Reason {
	return waiver.When(q.w.QueuesLost || n.process.Applied() != q.log.seen.entry, "the model has another state")
}

// sharedGroup returns the shared group that a receive names, if its model has
// the state that a node has applied. Otherwise it returns nil.
func (q *queueWatch) sharedGroup(n *simNode, topic, name string) *queueGroup {
	if q.ifElsewhere(n) != "" {
		return nil
	}
	for _, l := range q.models {
		if l.group.topic.Name == topic && l.group.name == name {
			return l.group
		}
	}
	return nil
}

// judge checks the history of the queues so far.
func (q *queueWatch) judge(drained bool) checker.Verdict {
	w, h := q.w, &q.w.Rec.Jobs
	h.Drained, h.ClockPermille = drained && !q.w.QueuesLost, w.delays.fastest
	h.ClockSteps = 0
	for _, step := range w.Rec.History.FalseDowntimes {
		h.ClockSteps += step.Length
	}
	h.Groups = w.actors.SharedGroups()
	for _, g := range h.Groups { // package checker leaves these out
		w.Waived(checker.PropertyReceipts, "the history of a shared group has an order", waiver.When(g.WasReset, "the group has begun anew"))
	}
	w.actors.CheckLeases()
	if drained && !w.Waived(PropertyHandlers, "applications have seen what the log has", w.IfQueuesLost()) {
		w.actors.CheckApplications()
	}
	return checker.CheckJobs(h, checker.Options{})
}

// idModel has the message ids of all queues, each with the last log time at
// which it must be known. Package checker finds an id with two records. This
// also finds one that is forgotten after it was answered with a named job.
type idModel map[op.MessageID]op.LogMillis

// publish follows a Publish with an id. isRepeat says that its producer has
// sent it before.
func (ids idModel) publish(w *world, now op.LogMillis, o *op.Op, res *machine.Result, isRepeat bool) {
	switch until, known := ids[o.ID]; {
	case known && now <= until:
		if res.Append.Present && !w.Waived(checker.PropertyOneRecord, "an id is known within its window", w.model.IfLoss()) {
			w.Fail(checker.PropertyOneRecord, "topic %d stores sequence %d, and its id is known for %d ms more", o.Topic, res.Append.Sequence, until-now)
		}
	case res.Append.Present || len(o.Name) > 0 && !isRepeat:
		ids[o.ID] = now + op.LogMillis(cmp.Or(o.WindowMillis, machine.RetryIDMillis))
	}
}

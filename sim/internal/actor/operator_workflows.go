package actor

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// workflowQueues are the queues that run the plan's workflows. Unlike the
// queues that a plan creates explicitly, they may be deleted. workflowOperator
// creates the first two, which keep the records of settled jobs. entityOperator
// creates the other two.
var workflowQueues = [...]string{"workflows0", "workflows1", entityQueue, hookQueue}

const (
	workflowAttempts         = 3
	workflowBackoffMillis    = 50
	workflowBackoffMaxMillis = 500
	workflowLease            = clock.Second
	workflowKeep             = clock.Second // keep_finished_ms
	workflowReceiveWait      = 500 * clock.Millisecond
	// changesWaitingMax limits the operator's backlog of changes, so that a
	// slow broker does not fall ever further behind.
	changesWaitingMax = 8
	// workflowFreedWithin is how long the broker may keep workflow state after
	// the last job has ended and the last dead letter is purged.
	workflowFreedWithin = clock.Minute
)

// workflowOperator publishes the plan's workflows, and signals, cancels,
// retries and otherwise changes them, one change at a time. After the fault
// phase it sends the signals that they still wait for, purges the dead ones,
// and waits until the broker has freed all their state.
type workflowOperator struct {
	w       *Actors
	rand    *prng.Rand                 // nil before the first event
	workers map[string]*workflowWorker // the most recently started worker of each queue
	makes   []string                   // the queues to create: the first two of workflowQueues, once an event names either
	ready   bool                       // the queues in makes exist
	ended   bool

	changes      []query.Query
	asked        query.Query // the last query sent; its ID is set to 0 by the response
	term         int         // Node.Term of the node that got the query
	withoutRoom  []string    // the deleted queues that cannot be made again
	refusals     int         // how often changes[0] has been rejected
	tree         []deadChild // the dead children that the retry in asked must redrive
	unsure       bool        // a change has failed, and may still be applied
	unsurePurges []string    // the groups of failed purges that may still be applied
	hasRival     bool        // a second operator may have redriven a parent without its children

	tried map[situation]int

	signals   int
	jobsSeen  int
	drainedAt clock.Instant
	searchAt  clock.Instant // when the disks are next searched for values that should be erased
	keptSince clock.Instant // since when a segment has existed that no workflow needs, or 0
}

func (k *workflowOperator) begin(e *plan.Event) {
	r, queue := prng.New(e.Seed), workflowQueues[e.Int("queue")]
	k.start(r)
	if !hasEntities(queue) {
		k.makes = workflowQueues[:2]
	}
	for i := range clock.Duration(e.Int("n")) {
		if e.Kind.Name == "change_workflows" {
			k.changeAfter(i*e.Span("gap"), r, queue, e.Word("do"))
			continue
		}
		p := workflowProgram{Seed: r.Uint64(), First: e.Word("first"), Depth: int(e.Int("depth")), Children: int(e.Int("children")), Branches: e.On("branches")}
		p.Improvises = e.On("improvises")
		k.add(query.New(operator.Publish{Topic: queue, Value: p.encode()}))
	}
	k.send()
}

// limit sets or removes the max_started of a queue. The limit outlasts the
// fault phase, so a deadlock would keep the workflows from finishing.
func (k *workflowOperator) limit(e *plan.Event) {
	k.start(prng.New(e.Seed))
	k.makes = workflowQueues[:2]
	changes := op.Overrides("").With(op.SettingMaxStarted, uint64(e.Int("started")))
	k.add(query.New(operator.Set{Topic: workflowQueues[e.Int("queue")], Changes: changes}))
	k.send()
}

func (k *workflowOperator) start(r *prng.Rand) {
	if k.rand == nil {
		k.rand = r.Fork("operator")
		k.w.After(0, k.pursue)
	}
}

func hasEntities(queue string) bool { return queue == entityQueue || queue == hookQueue }

// madeQueues returns the queues in workflowQueues that currently exist.
func madeQueues(v machine.View) []string {
	return slices.DeleteFunc(slices.Clone(workflowQueues[:]), func(queue string) bool { _, ok := v.DefaultGroup(queue); return !ok })
}

// keep changes how long a queue keeps its ended workflows, and whether its
// history keeps their steps.
func (k *workflowOperator) keep(queue string, span clock.Duration, inHistory uint64) {
	k.add(query.New(operator.Set{Topic: queue, Changes: op.Overrides("").With(op.SettingKeepFinished, uint64(span.Millis()))}))
	k.add(query.New(operator.Set{Topic: queue, Changes: op.Overrides("").With(op.SettingHistorySteps, inHistory)}))
}

func (k *workflowOperator) add(q query.Query) { k.changes = append(k.changes, q) }

func (k *workflowOperator) changeAfter(pause clock.Duration, r *prng.Rand, queue, do string) {
	if pause == 0 {
		k.change(r, queue, do)
		return
	}
	k.w.After(pause, func() {
		if !k.w.Quiesced && len(k.changes) < changesWaitingMax {
			k.change(r, queue, do)
			k.send()
		}
	})
}

func (k *workflowOperator) change(r *prng.Rand, queue, do string) {
	switch group := wire.DefaultGroupName(queue); do {
	case "any":
		k.change(r, queue, [...]string{"signal", "retry", "from_step", "skip_failed", "redrive", "cancel"}[k.w.choose(r, "changes", 28, 4, 6, 2, 2, 1)])
	case "untried":
		k.changeUntried(r)
	case "redrive":
		k.add(query.New(operator.Redrive{Topic: queue, Batch: operator.Batch{Max: 100}}))
	case "purge_dead":
		k.add(query.New(operator.Purge{Topic: queue}))
	case "purge":
		k.add(query.New(operator.PurgeGroup{Group: group}))
	case "reset":
		to := [...]operator.ResetKind{operator.ResetToEarliest, operator.ResetToLatest}[r.Intn(2)]
		k.add(query.New(operator.ResetGroup{Group: group, To: to, DiscardWorkflows: true}))
	case "delete":
		if worker := k.workers[queue]; worker != nil {
			k.w.refusals.hasDeleted = true
			worker.send(core.Input{Kind: core.InputDelete, Topic: queue})
		}
	case "keep":
		k.keep(queue, oneOf[clock.Duration](r, 1, 3, 15)*workflowKeep, r.Uint64n(2))
	case "proceed":
		if job, ok := k.oneJobOf(r, queue, func(j *workflowJob) bool { return j.holds > 0 }); ok {
			k.add(query.New(operator.Proceed(job)))
		}
	case "wake":
		if job, ok := k.oneJobOf(r, queue, func(j *workflowJob) bool { return j.holds > 0 || j.waitsAt != nil }); ok {
			k.add(query.New(operator.Wake(job)))
		}
	case "cancel_tree", "retry_tree":
		k.changeTree(r, queue, do == "cancel_tree")
	default:
		k.changeJob(r, queue, do)
	}
}

// oneJobOf selects a random unfinished job of the queue for which suits returns
// true.
func (k *workflowOperator) oneJobOf(r *prng.Rand, queue string, suits func(*workflowJob) bool) (none operator.Selection, ok bool) {
	jobs := slices.DeleteFunc(slices.Clone(k.w.workflows.open), func(j *workflowJob) bool { return j.queue != queue || j.end != wire.JobAny || !suits(j) })
	if len(jobs) > 0 {
		j := oneOf(r, jobs...)
		return oneJob(queue, j.id(j.at)), true
	}
	return none, false
}

// changeJob signals, cancels or retries a random job.
func (k *workflowOperator) changeJob(r *prng.Rand, queue, do string) {
	jobs := slices.DeleteFunc(slices.Clone(k.w.workflows.open), func(j *workflowJob) bool {
		return j.queue != queue || do != "signal" && do != "cancel" && j.end != wire.JobDead
	})
	if len(jobs) == 0 {
		return
	}
	j := jobs[r.Intn(1+r.Intn(len(jobs)))] // prefer older jobs, which are the parents
	switch job := oneJob(queue, j.id(j.at)); do {
	case "signal":
		k.signal(j, workflowSignals[r.Weighted(3, 1)])
	case "from_step":
		if len(j.steps) > 0 {
			k.add(query.New(operator.Retry{Selection: job, RetryOptions: operator.RetryOptions{FromStep: j.steps[r.Intn(len(j.steps))].name}}))
		}
	case "cancel":
		k.add(query.New(operator.Cancel(job)))
	default:
		k.add(query.New(operator.Retry{Selection: job, RetryOptions: operator.RetryOptions{SkipFailed: do == "skip_failed"}}))
	}
}

// changeTree cancels or retries a random tree of workflows in which a job has
// died. It names the tree by the original job id of its root. Some cancels race
// with redrives of a second operator.
func (k *workflowOperator) changeTree(r *prng.Rand, queue string, cancels bool) {
	roots := slices.DeleteFunc(slices.Clone(k.w.workflows.open), func(j *workflowJob) bool {
		return j.queue != queue || j.spawner != nil || j.letter == 0 && len(j.deadTree()) == 0
	})
	if len(roots) == 0 {
		return
	}
	j := roots[r.Intn(len(roots))]
	q := cancelOrRetry(cancels, oneJob(queue, j.id(j.first)))
	n := k.w.Leader()
	if !cancels || !n.Serving() || r.Bool(400) {
		k.add(q)
		return
	}
	race := []query.Query{q}
	for _, name := range workflowQueues[slices.Index(workflowQueues[:], queue)/2*2:][:2] {
		race = slices.Insert(race, r.Weighted(1, 3), query.New(operator.Redrive{Topic: name, Batch: operator.Batch{Max: 100}}))
	}
	for _, q := range race {
		n.Query(q)
	}
	k.hasRival, k.tree = true, nil
}

// signal sends a signal with the given name to job j, once or twice. Its value
// and its id are usually the same unique number.
func (k *workflowOperator) signal(j *workflowJob, name string) {
	k.signals++
	s := &api.Signal{Name: name, Value: k.w.workflows.enlarge(k.rand, fmt.Append(nil, k.signals), mediumSizes), ID: fmt.Sprint(k.signals)}
	if !k.w.Quiesced {
		// After the fault phase the signal must end a wait, so it keeps its
		// unique id and is never deduplicated.
		s.ID = string(k.w.vary(k.rand, []byte(s.ID)))
	}
	if k.w.leavesOut(k.rand) {
		s.Value = nil
	}
	if k.w.knobs.variety && !k.w.Quiesced && len(j.sent) > 0 && k.rand.Bool(250) { // a late repeat
		s = oneOf(k.rand, j.sent...)
	}
	j.sent = append(j.sent, s)
	k.w.workflows.sentSignals[string(s.Value)] = s
	for range 1 + k.rand.Intn(2) {
		to := [...]op.Origin{j.first, j.at}[k.rand.Intn(2)]
		k.add(query.New(operator.Signal{In: inspect.In{Topic: j.queue}, Job: j.id(to), Signal: s}))
	}
}

// answerSoon answers a question that a workflow has asked, if request q is one.
// Like the admin API, it lists the job's open questions, and looks up the
// signal name of one by its id. The answer may be sent twice, or after the
// question has closed.
func (k *workflowOperator) answerSoon(q *wire.WorkflowRequest) {
	m := &k.w.workflows
	j := m.jobOf(q.Receipt)
	if !q.Question || j == nil || k.rand == nil || k.w.Quiesced || k.w.Plan.Knob("answers") == 0 {
		return
	}
	in := inspect.In{Topic: j.queue}
	list, awaited := inspect.Asked{In: in}, inspect.AwaitedSignal{In: in}
	list.Job, awaited.Job = j.id(j.at), j.id(oneOf(k.rand, j.first, j.at))
	ops := k.w.ops
	whenAnswered(k.w, list, func(asked inspect.AskedBy) {
		if len(asked.Waits) == 0 {
			return
		}
		wait := oneOf(k.rand, asked.Waits...)
		awaited.QuestionID = wait.QuestionID
		whenAnswered(k.w, awaited, func(name string) {
			if name == "" || len(k.changes) >= changesWaitingMax {
				return
			}
			if s := j.step([]byte(wait.Name)); ops == k.w.ops && m.lost == "" && s != nil && (!s.isQuestion || s.signals[0] != name) {
				m.fail(PropertySignalOnce, j, "the step %s is listed as a question that waits for %s", wait.Name, name)
			}
			k.w.Coverage.Reach("sim.question_listed")
			k.signals++
			s := &api.Signal{Name: name, Question: wait.QuestionID, Value: fmt.Append(nil, k.signals), ID: oneOf(k.rand, "", "again")}
			for range 1 + k.rand.Intn(2) {
				k.add(query.New(operator.Signal{In: inspect.In{Topic: j.queue}, Job: awaited.Job, Signal: s}))
			}
			k.send()
		})
	})
}

// wants reports whether a worker should send receives now. It should not before
// its queues exist, or while a group reset is next, because the broker rejects
// a reset while workers are active.
func (k *workflowOperator) wants(worker *workflowWorker) bool {
	hasQueues := k.ready && !k.ended
	if worker.entities != nil {
		hasQueues = k.w.entities.ready
	}
	return hasQueues && (len(k.changes) == 0 || !is[operator.ResetGroup](k.changes[0]))
}

func (k *workflowOperator) pursue() {
	if k.ended {
		return
	}
	k.w.After(operatorPause, k.pursue)
	if n := k.w.Leader(); k.w.Quiesced && n.Serving() {
		k.finish(n.Process().Machine().View())
	}
	k.send()
}

// send creates a missing queue, or else sends the next change. It sends nothing
// while a query is in flight, unless there was a failover.
func (k *workflowOperator) send() {
	n := k.w.Leader()
	if k.ended || !k.w.Ready || !n.Serving() || k.asked.ID != 0 && k.term == n.Term() {
		return
	}
	v := n.Process().Machine().View()
	for i, queue := range k.makes {
		if _, ok := v.GroupByName([]byte(wire.DefaultGroupName(queue))); !ok && !slices.Contains(k.withoutRoom, queue) {
			k.ask(n, query.New(operator.Configure{Configuration: *workflowQueue(i)}))
			return
		}
	}
	k.ready = k.makes != nil
	if len(k.changes) > 0 {
		k.ask(n, k.changes[0])
	}
}

func workflowQueue(i int) *op.Configuration {
	c := &op.Configuration{Topic: workflowQueues[i], Create: true, Queue: true, Partitions: uint16(1 + i)}
	c.Settings = c.Settings.With(op.SettingGroupIdle, 0).With(op.SettingAttempts, workflowAttempts).With(op.SettingRetentionSettled, 0).
		With(op.SettingBackoffBase, workflowBackoffMillis).With(op.SettingBackoffMax, workflowBackoffMaxMillis).
		With(op.SettingLease, uint64(workflowLease.Millis())).With(op.SettingKeepFinished, uint64(workflowKeep.Millis()))
	return c
}

func (k *workflowOperator) ask(n Node, q query.Query) {
	k.tree, k.unsure = nil, k.unsure && n.Process().Pending() > 0
	if !k.unsure {
		k.unsurePurges = nil
	}
	if retry, ok := q.Request.(operator.Retry); ok && !retry.SkipFailed && retry.FromStep == "" && !k.unsure && !k.hasRival && !hasEntities(retry.Topic) {
		for _, j := range k.w.workflows.open {
			if j.id(j.at) == retry.IDs[0] && j.end == wire.JobDead {
				k.tree = j.deadTree()
			}
		}
	}
	k.w.workflows.expect(n.Process().Machine().View(), q)
	q.ID = n.Query(q)
	k.asked, k.term = q, n.Term()
}

func (k *workflowOperator) takeAnswer(a *query.Reply) {
	q := k.asked
	if q.ID == 0 || a.ID != q.ID {
		return
	}
	of := q.Request.About()
	k.w.Trace("workflow: %T of %s%s: %v %s", q.Request, of.Topic, of.Group, a.Code, a.Message)
	k.asked.ID = 0
	if a.Code == wire.CodeOK {
		k.w.workflows.checkRetried(k.tree)
		k.w.workflows.checkChanged()
	} else {
		k.unsure = true
	}
	if c, ok := q.Request.(operator.Configure); ok {
		// Other groups may have taken what a deleted queue has freed, and after
		// the fault phase nobody deletes them.
		isFull := k.w.Quiesced && a.Code == wire.CodeQuotaExceeded && k.w.Plan.Knob("groups_bytes") < 1<<20
		if k.w.Waived(PropertySpace, "a deleted queue of workflows is made again", waiver.When(isFull, "groups have used up their memory")) {
			k.w.Coverage.Reach("sim.workflow_queue_refused")
			k.withoutRoom = append(k.withoutRoom, c.Configuration.Topic)
		}
		return
	}
	isEarly := a.Code == wire.CodeUnknownTopic && of.Topic == hookQueue
	if a.Code != wire.CodeOK && selectionOf(q).IDs == nil && !isEarly && clock.Duration(k.refusals)*operatorPause < 2*workflowLease {
		k.refusals++
		return
	}
	if s, ok := q.Request.(operator.Signal); ok && a.Code == wire.CodeOK && (s.Signal.Question == "" || s.Signal.ID == "") {
		k.w.workflows.checkSignalled(s.Signal)
	}
	if is[operator.PurgeGroup](q) && k.unsure {
		k.unsurePurges = append(k.unsurePurges, of.Group)
	}
	k.changes, k.refusals = k.changes[1:], 0
	k.w.After(0, k.send)
}

// finish is called repeatedly after the fault phase. Each call takes the next
// step to end all workflows, and finally checks that the broker has freed their
// state.
func (k *workflowOperator) finish(v machine.View) {
	m := &k.w.workflows
	lacksWorker := func(queue string) bool { return k.workers[queue] == nil }
	idle := waiver.When(slices.ContainsFunc(slices.Concat(k.makes, madeQueues(v)), lacksWorker), "no worker has started")
	noRoom := waiver.When(k.w.entities.lacksRoomForHooks(v), "a hook waits for a queue that does not fit")
	if m.lost != "" || idle != "" || noRoom != "" {
		k.ended = k.w.Waived(PropertyWorkflowFreed, "all state is freed", m.lost, idle, noRoom)
		return
	}
	if len(k.changes) > 0 || k.awaitsRetention(v) {
		return
	}
	for _, j := range m.open {
		if s := j.waitsAt; s != nil && len(s.signals) > 0 && s.deadline == noDeadline {
			k.signal(j, s.signals[0])
			if k.w.Waived(PropertyWakeUp, "a signal ends a wait without a deadline",
				waiver.When(j.waitingSignals() >= m.limits.signals, "the workflow has too many waiting signals")) {
				k.add(cancelOrRetry(true, oneJob(j.queue, j.id(j.at))))
			}
		}
	}
	keepsSteps := func(queue string) bool {
		g, _ := v.DefaultGroup(queue)
		return v.History().KeepsSteps(g.ID)
	}
	switch isLate := k.w.Now.Sub(k.drainedAt) > workflowFreedWithin; {
	case k.busyQueue(v) != "" || len(m.jobs) != k.jobsSeen: // a hook job may start and die between two calls
		k.drainedAt, k.jobsSeen = 0, len(m.jobs)
	case k.drainedAt == 0 || slices.ContainsFunc(madeQueues(v), keepsSteps):
		// Restart the wait. A job history that was turned off for lack of space
		// may have resumed, and may be keeping workflow steps again.
		k.drainedAt = k.w.Now
		for _, queue := range madeQueues(v) {
			k.change(k.rand, queue, "purge_dead")
			if g, _ := v.DefaultGroup(queue); v.Results().KeepFinished(g.ID) != op.LogMillis(workflowKeep.Millis()) || v.History().KeepsSteps(g.ID) {
				k.keep(queue, workflowKeep, 0)
			}
		}
	case k.w.entities.ready && isLate && k.w.Waived(PropertyHookOnce, "each end gets its hook", k.w.faults.IfDamage()):
		k.ended = true
	case len(k.w.entities.owed) > 0 && k.w.entities.lost == "":
		if isLate {
			k.w.Fail(PropertyHookOnce, "%d ends have no hook, long after the last job", len(k.w.entities.owed))
		}
	case m.leftover(v) == "":
		k.w.Judged(PropertyWorkflowFreed, "all state is freed")
		k.ended = !k.awaitsErasure()
	case isLate:
		k.w.Fail(PropertyWorkflowFreed, "a minute after the end of the last job, the broker has %s", m.leftover(v))
	}
}

// awaitsRetention reports whether retention has yet to remove values that no
// workflow needs. Until it has, the operator leaves suspended and dead
// workflows alone, to check that they pin only their own values.
func (k *workflowOperator) awaitsRetention(v machine.View) bool {
	kept := k.w.workflows.unneededSegment(v)
	switch {
	case k.w.Waived(PropertyWorkflowFreed, "retention takes unneeded values", waiver.When(kept != "", k.w.faults.IfDamage())) || kept == "":
		k.keptSince = 0
	case k.keptSince == 0:
		k.keptSince = k.w.Now
	case k.w.Now.Sub(k.keptSince) > workflowFreedWithin:
		k.w.Fail(PropertyWorkflowFreed, "the broker keeps %s for a minute, and no workflow needs them", kept)
	}
	return k.keptSince != 0
}

// awaitsErasure reports whether the values of freed steps may still be on the
// disks. It fails the run if their erasure takes too long.
func (k *workflowOperator) awaitsErasure() bool {
	within := k.w.Plan.Span("erase_within")
	if within == 0 {
		return false
	}
	if k.w.Now < k.searchAt {
		return true
	}
	if k.w.Waived(PropertySpace, "freed steps are erased", k.w.faults.IfUnrepaired()) {
		return false
	}
	k.searchAt = k.w.Now.Add(within)
	file := k.w.FileWith(k.w.workflows.saved)
	if file != "" && k.w.Now.Sub(k.drainedAt) > workflowFreedWithin+within {
		k.w.Fail(PropertySpace, "long after the last workflow, %s", file)
	}
	return file != ""
}

// busyQueue returns a queue that has unsettled jobs, or "".
func (k *workflowOperator) busyQueue(v machine.View) string {
	for _, queue := range madeQueues(v) {
		g, _ := v.GroupByName([]byte(wire.DefaultGroupName(queue)))
		for p := range op.PartitionID(g.Partitions) {
			if c, _ := v.Cursor(g.ID, p); c.Unsettled > 0 {
				return queue
			}
		}
	}
	return ""
}

func (k *workflowOperator) unfinished() string {
	if k.rand == nil || k.ended {
		return ""
	}
	return fmt.Sprintf("%d workflows live or can be retried, and %d changes of them wait", len(k.w.workflows.open), len(k.changes))
}

package actor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// workflowWatch is a simple reference model of workflows. It checks the
// responses that clients get, and the node's state after each op. It takes the
// order of requests from the log, and reads the deliveries and ends of
// individual jobs from the node. It derives values, counts, wake-ups and the
// fate of children from its own rules.
type workflowWatch struct {
	w      *Actors
	lost   waiver.Reason // why the model has stopped following the log, or ""
	now    op.LogMillis  // log time plus the time in which no node was serving
	limits workflowLimits
	// largeValues counts the oversized values that enlarge has produced.
	largeValues int64
	// wasAtLimit is true once a request was rejected because of a workflow
	// limit or workflows_max_bytes. Unlike a full disk, those limits still
	// apply after the fault phase.
	wasAtLimit bool

	jobs      map[op.Origin]*workflowJob      // by the position of the original job, and of each job that a retry has created
	open      []*workflowJob                  // unfinished jobs, and dead jobs with a dead letter; oldest first
	ended     []*workflowJob                  // ended jobs whose steps the node has not freed yet
	runs      map[uint64]*workflowJob         // by the id of each delivery that has made a request
	resetIDs  map[op.Origin][]droppedSignal   // consumed signals of jobs that a group reset has removed
	retries   map[op.Origin]joboption.Retries // the retry options of entity and hook jobs
	signalled map[string]bool                 // the values of all accepted signals
	saved     [][]byte                        // the last 16 bytes of recent step values and chunks

	started map[string]startedLimit // by queue

	streams     streamModel
	expected    expectedChange
	asked       map[askedChange]bool
	sentSignals map[string]*api.Signal  // by their values
	signalIDs   map[uint64]string       // the sender's id of each signal, by its hash in the op
	versions    map[op.ReceiveID]string // the worker's version, for receives of workers that check replays
}

// workflowJob is the model of a workflow's job. It also stands for the
// successors that retries of the dead job create.
type workflowJob struct {
	queue     string
	ids       map[op.Origin]wire.JobID
	first, at op.Origin // the positions of the original job and of the current one
	value     string
	end       wire.JobState // wire.JobAny until the job ends
	state     wire.JobState // as of the last op, while the job is unfinished or dead
	due       op.LogMillis  // when the job is due; 0 if an op has made it ready
	endedAt   op.LogMillis
	ops       int         // the number of ops that have referred to the job
	result    string      // the result that its parent gets, if the job is done
	vanished  bool        // a group reset or deletion has ended it, and a sweep must notify its parent
	failures  int         // upper bound of its failed attempts since its last new step or child
	outcome   op.Sequence // the record that stores its result or error for its parent

	parent *workflowJob
	in     *workflowStep // the parent's set that contains this job
	expiry op.LogMillis  // the earliest time at which it may expire; 0 if it never does

	spawner *workflowJob // like parent, but kept if the job is redriven after its outcome became final
	// leaves is the job's former parent while that parent restarts, because the
	// broker may not have unlinked its children yet. Otherwise it is nil.
	leaves     *workflowJob
	spawned    []*workflowJob
	children   int         // the number of children since its last restart
	cutOff     bool        // the broker may have lost its state, so a cancel need not propagate through it
	letter     op.Sequence // the sequence of its latest dead letter
	depth      int         // its depth in the tree; an upper bound, as an ancestor's restart may lower it
	wasOverdue bool        // the broker's cleanup has run after the job's keep_finished_ms had passed
	stepBegan  bool        // the node knows that it has begun a step, even if none is saved

	steps   []*workflowStep
	signals []*workflowSignal
	sent    []*api.Signal // the signals that the operator has sent to it
	waitsAt *workflowStep // the step at which it is suspended, or nil
	voided  op.DeliveryID // the delivery whose receipt its last suspension has invalidated

	jobBranches
	jobReceipt
	jobRestarts
	jobReplay
	jobStream
	jobLimit
}

type workflowStep struct {
	name       string
	kind       workflows.StepKind
	state      string // as in api.Step; a set is never StepFailed
	value      string
	facts      string
	isQuestion bool
	opening    op.Sequence // the sequence of the record that began the step
	signals    []string    // the names of the signals that it waits for
	deadline   op.LogMillis
	index      int
	record     op.Sequence // the sequence of the record that stores the value

	// The following fields are used only for a set of children.
	children    []*workflowJob
	skipsFailed bool
	marked      uint32
	markRecord  op.Sequence
	toldIDs     map[uint32]wire.JobID

	stepBranches
	stepReplay
}

const noDeadline op.LogMillis = 1 << 62

func (j *workflowJob) id(job op.Origin) wire.JobID { return j.ids[job] }

func (j *workflowJob) canGoOn() bool { return j.end == wire.JobAny || j.end == wire.JobDead }

func (j *workflowJob) step(name []byte) *workflowStep {
	for _, s := range j.steps {
		if s.name == string(name) {
			return s
		}
	}
	return nil
}

func (s *workflowStep) isSet() bool { return s.kind == workflows.StepSet }

// counts returns how many children of set s were spawned, are done and have
// failed. vanished is the number of failed children that a group reset or
// deletion has ended.
func (s *workflowStep) counts() (c api.ChildCounts, vanished uint32) {
	for _, child := range s.children {
		c.Spawned++
		if child.end == wire.JobDone {
			c.Done++
		} else if child.end != wire.JobAny {
			c.Failed++
		}
		if child.vanished {
			vanished++
		}
	}
	return c, vanished
}

// isOver reports whether a job need not wait at step s, because the step is not
// waiting, its deadline has passed, or all its children have ended.
func (s *workflowStep) isOver(now op.LogMillis) bool {
	c, _ := s.counts()
	return s.state != api.StepWaiting || s.deadline <= now || s.isSet() && c.Done+c.Failed == c.Spawned
}

func newWorkflowWatch(w *Actors) workflowWatch {
	return workflowWatch{
		w: w, jobs: map[op.Origin]*workflowJob{}, runs: map[uint64]*workflowJob{}, signalled: map[string]bool{}, streams: newStreamModel(w.Plan),
		asked: map[askedChange]bool{}, sentSignals: map[string]*api.Signal{}, signalIDs: map[uint64]string{},
		versions: map[op.ReceiveID]string{}, resetIDs: map[op.Origin][]droppedSignal{}, limits: limitsOf(w.Plan), retries: map[op.Origin]joboption.Retries{},
		started: map[string]startedLimit{},
	}
}

func (m *workflowWatch) judges(property, check string) bool {
	return !m.w.Waived(property, check, m.lost)
}

func (m *workflowWatch) fail(property string, j *workflowJob, format string, args ...any) {
	m.w.Fail(property, "%s partition %d sequence %d: %s", j.queue, j.at.Partition, j.at.Sequence, fmt.Sprintf(format, args...))
}

// FollowWorkflows applies op o to the model of workflows, and checks the node's
// state against that model. Call it once for each op of the log. lost is the
// reason why the log no longer continues the earlier calls, or "".
func (w *Actors) FollowWorkflows(v machine.View, o *op.Op, res *machine.Result, lost waiver.Reason) {
	m := &w.workflows
	w.ops++
	w.lastEntry, _, _ = v.Applied()
	if !w.workflowOperator.ready && !w.entities.ready {
		return
	}
	m.lost = cmp.Or(m.lost, lost)
	if !m.judges(PropertyChildCounts, "the model of workflows follows the log") {
		return
	}
	_, _, now := v.Applied()
	m.now = now + v.Delays().Downtime()
	c := o.WorkflowChange()
	if c.Action == op.WorkflowSignal && o.Kind == op.KindPublish {
		c, res = publishedSignal(v, o, *res)
	}
	w.refusals.follow(v, o, &c, res)
	if j := m.jobs[c.Job]; j != nil && c.Action == op.WorkflowSpawn {
		m.checkChildLimit(v, j, o, res)
	}
	if res.Code == wire.CodeOK {
		m.follow(v, o, &c, res)
	} else if j := m.jobs[c.Job]; j != nil {
		m.checkRefusal(v, j, &c, res)
	}
	if res.Workflow.Refusal == workflows.WorkflowLacksRoom {
		w.Coverage.Reach("sim.workflow_lacks_room")
		m.wasAtLimit = m.wasAtLimit || c.Flags&op.WorkflowDiskFull == 0
	}
	if g, _ := v.Group(o.Group); w.IsPlanned(g.Topic) || w.IsPlanned(o.Topic) {
		// Most ops are for the plan's plain topics, and change no workflow.
		return
	}
	m.followLimits(v, o)
	for _, j := range m.open {
		m.observeEnd(v, j, o, res, c.Action == op.WorkflowSweep)
	}
	m.open = slices.DeleteFunc(m.open, func(j *workflowJob) bool { return !j.canGoOn() })
	for _, j := range m.open {
		m.checkOpen(v, j)
		m.checkUncancelled(v, j, o, res)
		m.checkExemption(v, j)
	}
	if j := m.jobs[cmp.Or(c.Job, o.Origin, jobNamedBy(o))]; j != nil && j.canGoOn() && !j.isRestarting {
		j.ops++
		m.checkRows(v, j)
	}
	if c.Action == op.WorkflowSweep {
		m.checkEnded(v)
	}
	m.followStreams(v, &c, res)
}

func jobNamedBy(o *op.Op) op.Origin {
	return op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}
}

// jobOf returns the model of a receipt's job, or nil.
func (m *workflowWatch) jobOf(x wire.Receipt) *workflowJob {
	return m.jobs[op.Origin{Group: op.GroupID(x.GroupID), Partition: op.PartitionID(x.Partition), Sequence: op.Sequence(x.Sequence)}]
}

// job returns the model of the job at the given position, and creates it on
// first use. It returns nil if the job is not in a queue of workflows.
func (m *workflowWatch) job(v machine.View, at op.Origin) *workflowJob {
	g, _ := v.Group(at.Group)
	if t, _ := v.Topic(g.Topic); m.jobs[at] == nil && slices.Contains(workflowQueues[:], t.Name) {
		// The job may already have failed attempts when the model first sees
		// it, so take their number from the node.
		d, _ := v.Delivery(at.Group, at.Partition, at.Sequence)
		m.jobs[at] = &workflowJob{queue: t.Name, ids: map[op.Origin]wire.JobID{at: m.idOf(v, at)}, first: at, at: at, failures: int(d.Charges)}
		m.jobs[at].seenAt = m.w.lastEntry
		m.open = append(m.open, m.jobs[at])
	}
	return m.jobs[at]
}

func (m *workflowWatch) idOf(v machine.View, job op.Origin) wire.JobID {
	g, _ := v.Group(job.Group)
	return v.JobID(v.JobTag(g.Topic, wire.ClusterTag(m.w.ClusterID)), g.Topic, job.Partition, job.Sequence)
}

func (m *workflowWatch) follow(v machine.View, o *op.Op, c *op.WorkflowChange, res *machine.Result) {
	if t, _ := v.Topic(res.Append.Topic); hasEntities(t.Name) {
		g, _ := v.DefaultGroup(t.Name)
		m.retries[op.Origin{Group: g.ID, Partition: res.Append.Partition, Sequence: res.Append.Sequence}] = joboption.RetriesIn(o.Headers)
	}
	var stored *workflowJob
	switch a := &res.Append; {
	case o.Kind == op.KindGroupReset || o.Kind == op.KindTopicDelete || o.Kind == op.KindGroupDelete:
		m.forget(v, o)
	case o.Kind == op.KindDeal:
		for i := range o.Steps() {
			s := o.Step(i)
			if j := m.jobs[op.Origin{Group: o.Group, Partition: s.Partition, Sequence: s.Sequence}]; j != nil && s.Action == op.ActionPostpone {
				j.waitsAt = nil // the dispatcher has postponed the job: it stays suspended, but waits only for a suitable worker
			}
		}
	case o.Kind == op.KindExpire || o.Kind == op.KindNack || o.Kind == op.KindAck:
		if j := m.jobs[jobNamedBy(o)]; j != nil {
			m.followReturn(v, j, o, res)
		}
	case c.Action == op.WorkflowSweep && c.Flags&op.WorkflowEarly != 0:
		m.ended = nil
		for _, j := range m.jobs { // order-free: each on its own
			j.loseState()
		}
	case a.Present && o.Origin.Group != 0:
		m.checkRedriven(o)
		// After a group reset, the redrive of an old dead letter creates an
		// unrelated job. The job at the letter's origin may have ended since
		// without the model seeing it, so it must not be added to the model.
		if origin := (workflowJob{at: o.Origin}); origin.view(v).Successor != a.Sequence {
			break
		}
		if j := m.job(v, o.Origin); j != nil {
			m.redrive(j, a.Sequence)
			j.ids[j.at] = m.idOf(v, j.at)
		}
	case a.Present && o.Kind == op.KindPublish && !m.w.IsPlanned(a.Topic):
		t, _ := v.Topic(a.Topic)
		g, _ := v.GroupByName([]byte(wire.DefaultGroupName(t.Name)))
		if stored = m.job(v, op.Origin{Group: g.ID, Partition: a.Partition, Sequence: a.Sequence}); stored != nil {
			stored.value = string(o.Value)
			if latest, expires := joboption.LatestStart(o.Headers, o.Timestamp); expires {
				stored.expiry = m.now + op.LogMillis(latest-o.Timestamp)
			}
		}
	}

	if c.Action == op.WorkflowHook { // c.Job is the ended job that the hook is for
		return
	}
	switch j := m.job(v, c.Job); {
	case j == nil:
	case c.Action == op.WorkflowSignal && c.Question:
		m.answer(v, j, c, res)
	case c.Action == op.WorkflowSignal:
		m.signal(v, j, c, res, o.Kind == op.KindPublish)
	case c.Action == op.WorkflowBegin:
		m.w.Coverage.Reach("sim.first_step_failed")
		j.stepBegan = true
	case c.Action == op.WorkflowForget:
		m.forgetSteps(j, c.Name)
		m.voidForgotten(j)
	case c.Action == op.WorkflowProceed:
		m.proceed(j)
	case c.Action == op.WorkflowWake:
		j.waitsAt = nil
	case c.Action == op.WorkflowSkipFailed && c.Job != j.first && c.Job != j.at:
		// Ignore the op. It names an intermediate retry of the job, and only
		// the original job or the current one identifies the workflow.
	case c.Action == op.WorkflowSkipFailed:
		for _, s := range j.steps {
			s.skipsFailed = s.skipsFailed || s.state == api.StepWaiting && s.hasEnded() && s.counted.Failed > 0
		}
	default:
		m.request(v, j, c, res, stored)
	}
}

// forget removes from the model the jobs of a partition whose group was reset
// or deleted. If they run again, they count as new jobs.
func (m *workflowWatch) forget(v machine.View, o *op.Op) {
	for at, j := range m.jobs { // order-free: each on its own
		isReset := o.Kind == op.KindGroupReset && o.Group == at.Group && o.Partition == at.Partition
		if _, exists := v.Group(at.Group); exists && !isReset {
			continue
		}
		delete(m.jobs, at)
		j.loseStream()
		m.resetIDs[at] = append(m.resetIDs[at], j.dropped...)
		j.loseState()
		if j.canGoOn() {
			m.w.Coverage.Reach("sim.workflow_vanished")
			j.end, j.vanished = wire.JobCancelled, j.end == wire.JobAny
		}
	}
}

// redrive updates the model when dead job j is retried, and continues as the
// job at sequence successor.
func (m *workflowWatch) redrive(j *workflowJob, successor op.Sequence) {
	if !j.canGoOn() {
		return
	}
	m.w.Coverage.Reach("sim.workflow_retried")
	if j.parent != nil && j.in.isFinal() { // the parent keeps the old outcome, so detach the job from its set
		j.in.children[slices.Index(j.in.children, j)] = &workflowJob{value: j.value, end: wire.JobDead, outcome: j.outcome}
		j.parent, j.in = nil, nil
	}
	if j.in != nil {
		j.in.revision++
		j.in.order = 0
	}
	j.at.Sequence, j.end, j.failures, j.outcome, j.result = successor, wire.JobAny, 0, 0, ""
	m.jobs[j.at] = j
	j.resetStepFailures()
	m.voidOpen(j, anyChunk)
	j.endHold()
}

// request applies an accepted op of a worker to the model of job j. child is
// the job that the op has spawned, or nil.
func (m *workflowWatch) request(v machine.View, j *workflowJob, c *op.WorkflowChange, res *machine.Result, child *workflowJob) {
	s := j.step(c.Name)
	if c.Delivery == j.voided && res.Workflow.Suspended && mayRepeatSuspension(s, c) {
		return
	}
	d, unsettled := v.Delivery(j.at.Group, j.at.Partition, j.at.Sequence)
	isStale := j.end != wire.JobAny || c.Delivery == j.voided || c.Delivery == j.givenBack || unsettled && d.Delivery != c.Delivery
	if m.judges(PropertyStepKept, "a stale receipt changes nothing") && isStale {
		m.fail(PropertyStepKept, j, "the stale delivery %x may %v at the step %s", c.Delivery, c.Action, c.Name)
	}
	if c.Action == op.WorkflowWrite {
		m.followWrite(j, c, res)
		return
	}
	m.runs[uint64(c.Delivery)] = j
	j.lastRun = c.Delivery
	m.w.Coverage.Reach("sim.workflow_called")
	if !m.checkAccepted(v, j, s, c, res) {
		return
	}
	before := s.progress()
	if !m.followBranch(v, j, s, c, res) {
		m.followStep(v, j, s, c, res, child)
	}
	m.followPlace(v, j, before, c, res)
}

// followStep applies an op to step s of the model. The op saves a step, spawns
// a child, marks a set of children (see workflowStep.mark), or waits. s is nil
// if the op creates the step.
func (m *workflowWatch) followStep(v machine.View, j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result, child *workflowJob) {
	if s == nil || child != nil {
		d, _ := v.Delivery(j.at.Group, j.at.Partition, j.at.Sequence)
		j.failures = 0
		if d.State != machine.DeliveryOut && !res.Workflow.Suspended { // the lease has expired, which still counts as a failure
			j.failures = 1
		}
	}
	if s == nil {
		s = m.addStep(v, j, c, res)
	}

	switch c.Action {
	case op.WorkflowSave:
		if !s.isFinal() {
			s.state, s.value, s.record = api.StepDone, string(c.Value), res.StepRecord.Sequence
			s.facts = string(c.Facts)
			m.noteSaved(s.value)
		}
	case op.WorkflowSpawn:
		isNew := s.state == api.StepSpawning && int(c.Index) == len(s.children)
		if m.judges(PropertyChildOnce, "only the next child is stored") && isNew != (child != nil) {
			m.fail(PropertyChildOnce, j, "the set %s is %s with %d children; child %d is stored: %t", s.name, s.state, len(s.children), c.Index, child != nil)
		}
		if child != nil {
			child.spawner, child.parent, child.in = j, j, s
			s.children = append(s.children, child)
			s.lastChild = child
			child.sharesStream = c.SharesStream
			j.spawned = append(j.spawned, child)
			j.children++
			child.depth = j.depth + 1
		}
	case op.WorkflowMark:
		s.mark(c, res)
	default:
		s.chooses = s.chooses || c.Flags&op.WorkflowCheck != 0 || c.Question
		wasFinal := s.isFinal()
		if !s.chooses || wasFinal || !m.choose(v, j, s, c, res) {
			m.wait(j, s, c, res)
		}
		if s.isFinal() && !wasFinal {
			m.markUnasked(j, s)
		}
	}
}

// noteSaved remembers the last 16 bytes of a value, which are random. It
// ignores shorter values, and keeps only the latest four. The operator later
// searches the disks for them, to check that they were erased.
func (m *workflowWatch) noteSaved(value string) {
	const size, older = 16, 3
	if len(value) >= size {
		m.saved = append(m.saved[max(len(m.saved)-older, 0):], []byte(value[len(value)-size:]))
	}
}

// mark applies a mark, which is a parent's note on the first children of a set,
// or seals the set. A mark can no longer be replaced once the next child is
// stored.
func (s *workflowStep) mark(c *op.WorkflowChange, res *machine.Result) {
	switch {
	case s.state != api.StepSpawning:
	case c.Flags&op.WorkflowSeal != 0:
		s.state, s.marked, s.markRecord = api.StepWaiting, c.Index, 0
	case c.Index > s.marked || int(c.Index) == len(s.children):
		s.marked, s.markRecord = c.Index, res.StepRecord.Sequence
	}
}

func (m *workflowWatch) addStep(v machine.View, j *workflowJob, c *op.WorkflowChange, res *machine.Result) *workflowStep {
	s := &workflowStep{name: string(c.Name), kind: stepKinds[c.Action], state: api.StepWaiting, deadline: noDeadline, index: res.Workflow.Step}
	s.facts, s.isQuestion, s.opening = string(c.Facts), c.Question, res.StepRecord.Sequence
	j.steps = append(j.steps, s)
	switch {
	case c.Action == op.WorkflowSave:
	case c.Action <= op.WorkflowWaitSet:
		s.state, s.toldIDs = api.StepSpawning, map[uint32]wire.JobID{}
	case c.Millis != op.NoTimeout: // log time is rounded down, so the broker adds 1 ms to a nonzero wait
		s.deadline = m.now + op.LogMillis(c.Millis+min(c.Millis, 1))
	}
	s.chooses = s.kind == workflows.StepFirst || c.Flags&op.WorkflowCheck != 0 || c.Question
	if s.kind == workflows.StepWait {
		s.signals = []string{string(c.Signal)}
		m.markUnasked(j, s)
		m.takeSignal(j, s)
	}
	return s
}

// wait checks that a wait op has suspended or continued the job correctly, and
// updates the state of step s.
func (m *workflowWatch) wait(j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) {
	switch counts, _ := s.counts(); {
	case res.Workflow.Suspended && (c.Flags&op.WorkflowHold != 0 || s.canGoOn(m.now)):
		m.fail(PropertyWakeUp, j, "it is suspended at the step %s, which is held or can go on", s.name)
	case res.Workflow.Suspended:
		j.waitsAt, j.voided = s, c.Delivery
		j.alsoWaitsAt = nil
	case c.Flags&op.WorkflowHold != 0 && !s.canGoOn(m.now):
	case !s.isOver(m.now):
		m.fail(PropertyWakeUp, j, "it passes the step %s, whose condition does not hold", s.name)
	case s.state != api.StepWaiting:
	case s.kind == workflows.StepWait || s.kind == workflows.StepFirst:
		s.state = api.StepTimedOut
	case counts.Failed == 0, c.Flags&op.WorkflowAllowFailures != 0, s.skipsFailed:
		s.state = api.StepDone
	}
}

func (j *workflowJob) view(v machine.View) machine.JobView {
	_, _, now := v.Applied()
	view, _ := v.Job(j.at.Group, j.at.Partition, j.at.Sequence, now)
	return view
}

// observeEnd checks whether op o has ended job j, and if so, records how it
// ended.
func (m *workflowWatch) observeEnd(v machine.View, j *workflowJob, o *op.Op, res *machine.Result, isSweep bool) {
	// A lookup already reports a job as dead before its dead letter is written,
	// so wait until the job is settled.
	if !j.canGoOn() || !v.Settled(j.at.Group, j.at.Partition, j.at.Sequence) {
		return
	}
	view := j.view(v)
	// A job that was cancelled while it ran gets no dead letter when it is
	// rejected.
	if j.end == wire.JobAny && (o.HasResult || o.Kind == op.KindDeadLetter && view.State != wire.JobCancelled) {
		j.outcome, j.result = res.StepRecord.Sequence, string(o.Value)
		if j.parent != nil && j.parent.canGoOn() && m.judges(PropertyChildCounts, "a parent gets each result") && j.outcome == 0 {
			m.fail(PropertyChildCounts, j, "it is %v, and its parent does not get the result or the error", view.State)
		}
	}
	if j.end == wire.JobDead && view.State == wire.JobCancelled && isSweep {
		m.w.Coverage.Reach("sim.dead_member_cancelled")
	}
	if j.end == wire.JobAny && view.State != wire.JobDead && len(j.steps) > 0 && !isSweep {
		j.endedAt = m.now
		m.ended = append(m.ended, j)
	}
	j.end, j.waitsAt = view.State, nil
	j.letter = cmp.Or(view.Letter.Sequence, j.letter)
	switch {
	case j.end == wire.JobDead && !view.LetterLive:
		j.end = wire.JobForgotten
	case view.Reason == wire.JobReasonTooLate && isSweep:
		if j.expiry == 0 || m.now < j.expiry || len(j.steps) > 0 {
			m.fail(PropertyChildCounts, j, "a sweep ends it as too late, and it has started or has not expired")
		}
	case j.end == wire.JobCancelled && isSweep: // m.open lists parents first, so the parent's end is already recorded
		m.w.Coverage.Reach("sim.child_cancelled")
		if !j.mayBeSwept() {
			m.fail(PropertyTreeCancelled, j, "a sweep cancels it, and it has no ancestor that is cancelled")
		}
	}
	m.endStream(v, j, o.Kind == op.KindAck && jobNamedBy(o) == j.at && res.Code == wire.CodeOK)
}

// checkEnded checks that the node keeps the steps of finished workflows for
// keep_finished_ms and then frees them, even if that setting has changed.
func (m *workflowWatch) checkEnded(v machine.View) {
	next, isPlanned := v.Workflows().NextSweep()
	isSwept := !isPlanned || next != 0 && next+v.Delays().Downtime() > m.now
	m.ended = slices.DeleteFunc(m.ended, func(j *workflowJob) bool {
		if m.jobs[j.at] != j {
			return true
		}
		w, _ := v.Workflows().Workflow(j.at)
		age, keep := m.now-j.endedAt, v.Results().KeepFinished(j.at.Group)
		mayBeNeeded := len(j.spawned) > 0 || j.spawner != nil || v.Workflows().MayHaveOnCancel(j.at) || j.letter != 0 || v.History().KeepsSteps(j.at.Group)
		isFreed := w.Steps < len(j.steps)
		j.wasOverdue = j.wasOverdue || age >= keep // raising keep_finished_ms later cannot stop the freeing
		if isFreed && !j.wasOverdue || !isFreed && isSwept && !mayBeNeeded && age > keep+2000 {
			m.fail(PropertyStepKept, j, "%d ms after its end its steps are freed: %t, with keep_finished_ms %d", age, isFreed, keep)
		}
		return isFreed
	})
}

// checkOpen compares the node's state of an unfinished or dead job with the
// model.
func (m *workflowWatch) checkOpen(v machine.View, j *workflowJob) {
	view := j.view(v)
	j.state = view.State
	// A job that has become ready because its due time passed keeps that time,
	// since the timer that wakes it may be late.
	if j.state != wire.JobReady || j.due+v.Delays().Downtime() > m.now {
		j.due = view.Due
	}
	m.expected.observe(j, &view)
	sweeping := isSweeping(v)
	if j.isRestarting && (view.State != wire.JobSuspended || !sweeping) {
		m.w.Coverage.Reach("sim.restarted_by_sweeps")
		m.finishRestart(j)
	}
	if j.parent != nil && (j.end == wire.JobAny || len(j.steps) > 0) {
		isOrphan := j.parent.end == wire.JobCancelled && !view.Cancelling
		if m.judges(PropertyTreeCancelled, "no child outlives a cancel") && isOrphan && !sweeping {
			m.fail(PropertyTreeCancelled, j, "it is %v, its parent is cancelled, and no sweep is due", view.State)
		}
	}
	if w, _ := v.Workflows().Workflow(j.at); j.at != j.first && m.judges(PropertyStepKept, "a redrive keeps the workflow's id") && w.ID != j.first.Sequence {
		m.fail(PropertyStepKept, j, "it began as sequence %d, and its workflow id has %d", j.first.Sequence, w.ID)
	}
	d, _ := v.Delivery(j.at.Group, j.at.Partition, j.at.Sequence)
	if m.judges(PropertyAttempts, "progress gives the attempts back") && int(d.Charges) > j.failures {
		m.fail(PropertyAttempts, j, "it has %d charges, and has failed %d times since its last new step or child", d.Charges, j.failures)
	}
	j.delivery, j.isCancelling = d, view.Cancelling
	for _, s := range j.steps {
		step, _ := v.Workflows().Step(j.at, s.index)
		m.checkBranch(j, s, &step)
		switch {
		case step.ValueRecord != s.record:
			m.fail(PropertyStepKept, j, "the step %s has the value of record %d, and not of %d", s.name, step.ValueRecord, s.record)
		case s.isSet() && m.judges(PropertyChildCounts, "a set counts each end once"):
			m.checkSet(v, j, s, &step, sweeping)
		}
	}
	m.checkSuspension(j, &view, sweeping)
}

func (m *workflowWatch) checkSuspension(j *workflowJob, view *machine.JobView, sweeping bool) {
	s := j.waitsAt
	if s == nil || !m.judges(PropertyWakeUp, "a job is suspended until its condition holds") {
		return
	}
	mayWake, mustWake := false, false
	for _, s := range append([]*workflowStep{s}, j.alsoWaitsAt...) {
		_, vanished := s.counts()
		over := s.isOver(m.now) || s.hasNews || s.hasEndedRival()
		mayWake = mayWake || over || s.kind == workflows.StepFirst // a wait for the first of several events may wake needlessly
		mustWake = mustWake || over && (vanished == 0 || !sweeping)
	}
	switch suspended := view.State == wire.JobSuspended; {
	case !suspended && mayWake:
		m.w.Coverage.Reach("sim.workflow_woken")
		j.waitsAt = nil
	case !suspended:
		m.fail(PropertyWakeUp, j, "it is %v, and the condition of its step %s does not hold", view.State, s.name)
	case mustWake:
		m.fail(PropertyWakeUp, j, "it stays suspended, and the condition of its step %s holds", s.name)
	}
}

func (m *workflowWatch) checkSet(v machine.View, j *workflowJob, s *workflowStep, step *workflows.StepView, sweeping bool) {
	got := api.ChildCounts{Spawned: step.Set.Spawned, Done: step.Set.Done, Failed: step.Set.Failed}
	want, vanished := s.counts()
	if sweeping && got.Failed < want.Failed {
		want.Failed = max(got.Failed, want.Failed-vanished)
	}
	if got != want {
		m.fail(PropertyChildCounts, j, "the set %s counts %+v, and its children are %+v", s.name, got, want)
		return
	}
	if got.Done+got.Failed > s.counted.Done+s.counted.Failed {
		s.lastEnd = m.now
	}
	s.counted = got
	for child := range v.Workflows().Children(j.at, s.index, 0) {
		if outcome := s.children[child.Index].outcome; child.Record != outcome {
			m.fail(PropertyChildCounts, j, "child %d of %s has the outcome of record %d, and not of %d", child.Index, s.name, child.Record, outcome)
		}
	}
}

// ReadyWorkflows returns the workflow jobs that are ready at log time now, and
// that any worker of their queue is able to run.
func (w *Actors) ReadyWorkflows(now op.LogMillis) (jobs []op.Origin) {
	for _, j := range w.workflows.open {
		if j.end != wire.JobAny || j.newerSince != 0 && w.hasOlderWorker || j.checkedSince != 0 || j.holds > 0 || w.workflows.lost != "" {
			continue
		}
		if j.due <= now && !w.workflows.awaitsRoom(j) && (j.state == wire.JobReady || j.due != 0 && j.state != wire.JobRunning) {
			jobs = append(jobs, j.at)
		}
	}
	return jobs
}

// RunningWorkflows returns the receipts of the workflow runs that still have
// their lease and have made at least one workflow call.
func (w *Actors) RunningWorkflows() (runs []wire.Receipt) {
	for _, j := range w.workflows.open {
		if run := w.refusals.runs[j.lastRun]; run != nil && j.runs(j.lastRun) {
			runs = append(runs, run.receipt)
		}
	}
	return runs
}

// deadChild is a dead child that a retry of its parent must redrive. at and
// parentAt are the positions of the two jobs before that retry.
type deadChild struct {
	job, parent  *workflowJob
	at, parentAt op.Origin
}

// deadTree returns the descendants that the retry of a dead job must redrive.
func (j *workflowJob) deadTree() (tree []deadChild) {
	for _, s := range j.steps {
		for _, child := range s.children {
			if child.end == wire.JobDead && !s.isFinal() && !s.cancelled && !child.gaveUp {
				tree = append(append(tree, child.deadTree()...), deadChild{child, j, child.at, j.at})
			}
		}
	}
	return tree
}

// checkRetried checks that a retry has redriven each dead child in tree whose
// parent it has redriven. It is called when the operator's retry has succeeded.
func (m *workflowWatch) checkRetried(tree []deadChild) {
	for _, c := range tree {
		if c.parent.at != c.parentAt && m.judges(PropertyTreeRetried, "a retry reaches all dead children") && c.job.at == c.at && c.job.end == wire.JobDead {
			m.fail(PropertyTreeRetried, c.job, "it stays dead, and its parent is retried")
		}
	}
}

// checkAnswer compares the response a to a worker's request q with the model.
// The response may be older than the model, so only final values can be
// compared.
func (m *workflowWatch) checkAnswer(q *wire.WorkflowRequest, a *workflowAnswer) {
	property := map[wire.WorkflowAction]string{
		wire.WorkflowSave: PropertyStepKept, wire.WorkflowSpawn: PropertyChildOnce, wire.WorkflowWaitSet: PropertyChildCounts,
		wire.WorkflowWaitTime: PropertyWakeUp, wire.WorkflowWaitSignal: PropertySignalOnce, wire.WorkflowFail: PropertyStepKept,
		wire.WorkflowCatch: PropertyBranchKept, wire.WorkflowWaitFirst: PropertyBranchKept,
	}[q.Action]
	if q.Action == wire.WorkflowSuspend && a.Suspended == (len(a.Ready) > 0) {
		m.w.Fail(PropertyWakeUp, "delivery %x is suspended: %t, and is told that %q can go on", q.Receipt.DeliveryID, a.Suspended, a.Ready)
	}
	if property == "" || !m.judges(property, "a worker is told what the model has") {
		return
	}
	j := m.runs[q.Receipt.DeliveryID]
	if j != nil && op.DeliveryID(q.Receipt.DeliveryID) <= j.forgottenRun {
		return
	}
	if j == nil || j.step(q.Name) == nil {
		m.w.Fail(property, "delivery %x has an answer for the step %s, which is not in the log", q.Receipt.DeliveryID, q.Name)
		return
	}
	s, told := j.step(q.Name), cmp.Or(a.Step, &api.Step{State: api.StepDone, Value: q.Value})
	switch counts, _ := s.counts(); {
	case q.Action == wire.WorkflowSpawn:
		for i, child := range q.Children {
			if at := int(q.First) + i; at >= len(s.children) || s.children[at].value != string(child.Value) {
				m.fail(property, j, "the spawn of child %d of %s has succeeded, and the set lacks that job", at, s.name)
			}
		}
	case a.Suspended, told.State == api.StepFailed && told.Children != nil && told.Children.Failed > 0:
	case told.Offer != 0:
		m.checkOffer(j, told)
	case told.State == api.StepWaiting && q.Flags&wire.FlagWorkflowHold != 0:
	case q.Action == wire.WorkflowCatch && (told.State == api.StepWaiting || told.State == api.StepSpawning || told.State == api.StepBegun):
	case told.Error != nil && told.State != api.StepCaught:
	case told.State == api.StepCaught || told.Winner != nil:
		m.checkBranchAnswer(j, s, told)
	case told.State != s.state || string(told.Value) != s.value:
		m.fail(property, j, "it is told that the step %s is %s with %q, and that is %s with %q", s.name, told.State, told.Value, s.state, s.value)
	case s.isSet() && (told.Children == nil || *told.Children != counts):
		m.fail(property, j, "it is told that the set %s has %+v, and that has %+v", s.name, told.Children, counts)
	case told.Child != nil:
		if got, want := *cmp.Or(told.Child.Result, new("")), s.children[0].result; got != want || len(got) > inlineResultMax {
			m.fail(property, j, "it is told that the child of %s has returned %d bytes %.50q, and that was %.50q", s.name, len(got), got, want)
		}
	}
}

// checkSignalled checks that signal s is in the log. It is called when its
// sender has got a successful response.
func (m *workflowWatch) checkSignalled(s *api.Signal) {
	if m.judges(PropertySignalOnce, "an accepted signal is stored") && !m.signalled[string(s.Value)] {
		m.w.Fail(PropertySignalOnce, "the signal %s is accepted, and is not in the log", s.Value)
	}
}

// unneededSegment describes a full segment of step values or chunks that no
// workflow needs, but that retention has not removed. It returns "" if there is
// none.
func (m *workflowWatch) unneededSegment(v machine.View) string {
	for _, queue := range madeQueues(v) {
		t, _ := v.TopicByName([]byte(queue))
		if kept := cmp.Or(m.unneededIn(v, &t, op.StepsPartition, v.Workflows().NextLiveValues),
			m.unneededIn(v, &t, op.StreamsPartition, v.Workflows().NextLiveChunks)); kept != "" {
			return kept
		}
	}
	return ""
}

func (m *workflowWatch) unneededIn(v machine.View, t *machine.TopicView, p op.PartitionID, nextLive func(op.TopicID, op.Sequence) (op.Gap, bool)) string {
	starts := m.w.Leader().Segments(t.ID, t.Generation, p)
	for i := 1; i < len(starts); i++ {
		live, ok := nextLive(t.ID, starts[i-1])
		if (!ok || live.First >= starts[i]) && v.Retention().NextKept(t.ID, p, starts[i-1]) < starts[i] {
			return fmt.Sprintf("the records %d to %d of %s partition %d", starts[i-1], starts[i]-1, t.Name, p)
		}
	}
	return ""
}

// leftover describes any workflow state that the node still has. It returns ""
// if all of it is freed.
func (m *workflowWatch) leftover(v machine.View) string {
	if c := v.WorkflowCounts(); c.Steps+c.Children+c.Suspended > 0 {
		return fmt.Sprintf("%+v", c)
	}
	for _, queue := range madeQueues(v) {
		t, _ := v.TopicByName([]byte(queue))
		if r, ok := v.Workflows().NextLiveValues(t.ID, 0); ok {
			return fmt.Sprintf("the values %d to %d of %s", r.First, r.Last, queue)
		}
	}
	for at := range m.jobs { // order-free: the text names none
		if _, ok := v.Workflows().Workflow(at); ok {
			return "a workflow without steps"
		}
	}
	return ""
}

package machine

import (
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// sweepRowsMax is how many rows one sweep handles.
const sweepRowsMax = 512

// workflowLog plays the leader and the workers of queues with one partition.
type workflowLog struct {
	*log
	parents, children op.GroupID
}

func newWorkflowLog(t testing.TB) *workflowLog { return newWorkflowLogOf(t, format.VersionEleventh) }

func newWorkflowLogOf(t testing.TB, version uint8) *workflowLog {
	l := &workflowLog{log: newLog(t, op.Settings{Version: version})}
	l.h.LogTime = 1
	l.parents, l.children = l.queue("parents"), l.queue("children")
	return l
}

func (l *workflowLog) queue(name string) op.GroupID {
	settings := op.Overrides("").With(op.SettingAttempts, 2).With(op.SettingKeepFinished, testKeepMillis)
	c := op.Configuration{Topic: name, Create: true, Queue: true, ByKey: name == "ordered", Settings: settings}
	o := c.Op()
	o.IDReuse = l.v.Mutation()
	return l.must(o).Group
}

func (l *workflowLog) topicOf(g op.GroupID) op.TopicID { return l.m.groups.find(g).topic }

func (l *workflowLog) add(g op.GroupID) op.Origin {
	return op.Origin{Group: g, Sequence: l.must(op.Op{Kind: op.KindPublish, Flags: op.FlagKey, Key: []byte("k"), Topic: l.topicOf(g)}).Sequence}
}

func (l *workflowLog) lease(job op.Origin) op.Op {
	l.id++
	o := op.Op{Kind: op.KindDeal, Group: job.Group, Delivery: op.DeliveryID(l.id)}
	o.AppendStep(op.Step{Sequence: job.Sequence, Receive: 1, LeaseMillis: 1000})
	return o
}

// next returns the job that the leader would start. Its sequence is 0 for none.
func (l *workflowLog) next(g op.GroupID) op.Origin {
	var plan Plan
	plan.Begin(l.v, g, l.h.LogTime, false)
	job, _ := plan.Next()
	return op.Origin{Group: g, Sequence: job.Sequence}
}

func (l *workflowLog) start(job op.Origin) op.Origin {
	l.t.Helper()
	l.want("the next job", l.next(job.Group), job)
	l.want("leases", l.must(l.lease(job)).Count, uint64(1))
	return job
}

func (l *workflowLog) delivery(job op.Origin) DeliveryView {
	d, _ := l.v.Delivery(job.Group, 0, job.Sequence)
	return d
}

// answer returns an op with the last receipt of a job.
func (l *workflowLog) answer(kind op.Kind, job op.Origin) op.Op {
	o := op.Op{Kind: kind, Topic: l.topicOf(job.Group), Group: job.Group, Sequence: job.Sequence, Delivery: l.delivery(job).Delivery}
	o.Flags, o.Cause, o.HasResult = op.FlagDelay, op.CauseReject, kind == op.KindAck
	return o
}

func (l *workflowLog) change(job op.Origin, action op.WorkflowAction, name string, c op.WorkflowChange) op.Op {
	c.Action, c.Job, c.Name, c.Signal, c.Delivery = action, job, []byte(name), []byte("go"), l.delivery(job).Delivery
	if action == op.WorkflowSpawn {
		return op.Op{Kind: op.KindPublish, Topic: l.topicOf(l.children), Workflow: c.Append(nil)}
	}
	return op.Op{Kind: op.KindWorkflow, Workflow: c.Append(nil)}
}

func (l *workflowLog) plain(job op.Origin, action op.WorkflowAction, name string) op.Op {
	return l.change(job, action, name, op.WorkflowChange{})
}

// fanOut spawns a set, and waits for it.
func (l *workflowLog) fanOut(parent op.Origin, n uint32) (children []op.Origin) {
	for i := range n {
		res := l.must(l.change(parent, op.WorkflowSpawn, "set", op.WorkflowChange{Index: i}))
		children = append(children, op.Origin{Group: l.children, Sequence: res.Sequence})
	}
	l.must(l.change(parent, op.WorkflowMark, "set", op.WorkflowChange{Index: n, Flags: op.WorkflowSeal}))
	l.want("suspended", l.must(l.plain(parent, op.WorkflowWaitSet, "set")).Workflow.Suspended, n > 0)
	return children
}

func (l *workflowLog) job(job op.Origin) JobView {
	j, _ := l.v.Job(job.Group, 0, job.Sequence, l.h.LogTime)
	return j
}

func (l *workflowLog) cancel(job op.Origin) op.Op {
	o := op.NewJobsOp(op.KindCancel, l.topicOf(job.Group), job.Group, 0, wire.JobAny)
	o.AppendJob(job.Sequence)
	return o
}

func (l *workflowLog) redrive(job op.Origin) op.Origin {
	letter := l.job(job).Letter
	job.Sequence = l.do(op.Op{Kind: op.KindRedrive, Topic: letter.Topic, Sequence: letter.Sequence, Origin: job}).Sequence
	return job
}

// sweep lets time pass, and proposes the sweeps that are due.
func (l *workflowLog) sweep(after op.LogMillis) (ops int) {
	l.h.LogTime += after
	for at, ok := l.v.Workflows().NextSweep(); ok && at <= l.h.LogTime; at, ok = l.v.Workflows().NextSweep() {
		l.must(l.plain(op.Origin{}, op.WorkflowSweep, ""))
		ops++
	}
	return ops
}

func (l *workflowLog) want(what string, got, want any) {
	l.t.Helper()
	if got != want {
		l.t.Fatalf("%s: %+v, want %+v", what, got, want)
	}
}

// Goal: the first save wins, resets the failures, and outlives a death. Its
// record is safe from retention until the workflow is freed.
func TestWorkflowSteps(t *testing.T) {
	l := newWorkflowLog(t)
	job := l.start(l.add(l.parents))
	stale := l.plain(job, op.WorkflowSave, "a")
	l.must(l.answer(op.KindNack, job))
	l.refused(wire.CodeUnknownDelivery, stale)
	l.start(job)
	l.refused(wire.CodeUnknownDelivery, stale)
	l.want("record", l.must(l.plain(job, op.WorkflowSave, "a")).StepRecord.Sequence, op.Sequence(1))
	l.want("failures", l.delivery(job).Charges, uint16(0))
	l.refused(wire.CodeMalformedPayload, l.plain(job, op.WorkflowWaitTime, "a"))

	l.must(l.answer(op.KindDeadLetter, job))
	l.sweep(10 * testKeepMillis)
	again := l.start(l.redrive(job))
	w, _ := l.v.Workflows().Workflow(again)
	l.want("id", w.ID, job.Sequence)
	res := l.must(l.change(again, op.WorkflowSave, "a", op.WorkflowChange{Flags: op.WorkflowNoRoom}))
	l.want("repeat", res.Deduplicated && !res.StepRecord.Present, true)
	l.refused(wire.CodeQuotaExceeded, l.change(again, op.WorkflowSave, "b", op.WorkflowChange{Flags: op.WorkflowNoRoom}))

	l.must(l.answer(op.KindAck, again))
	trim := op.Op{Kind: op.KindTrim, Topic: l.topicOf(l.parents), Partition: op.StepsPartition, Sequence: 1}
	l.sweep(testKeepMillis - 1)
	l.want("trimmed", l.must(trim).Sequence, op.Sequence(0))
	l.sweep(2000)
	l.want("trimmed", l.must(trim).Sequence, op.Sequence(1))
	l.want("left", l.v.WorkflowCounts(), workflows.WorkflowCounts{})
}

// Goal: a wait voids the receipt, keeps the key, counts downtime, and costs
// neither an attempt nor a place under the limits.
func TestWorkflowWait(t *testing.T) {
	for _, name := range []string{"plain", "ordered"} {
		l := newWorkflowLog(t)
		g := l.queue(name)
		l.must(op.Op{Kind: op.KindSet, Group: g, Changes: op.Overrides("").With(op.SettingMaxRunning, 1).With(op.SettingMaxUnsettled, 1)})
		job, other := l.start(l.add(g)), l.add(g)
		wait := op.WorkflowChange{Millis: 5000}
		for range 2 {
			l.want("suspended", l.must(l.change(job, op.WorkflowWaitTime, "nap", wait)).Workflow.Suspended, true)
		}
		for _, kind := range []op.Kind{op.KindAck, op.KindNack, op.KindExtend, op.KindDeadLetter} {
			l.refused(wire.CodeUnknownDelivery, l.answer(kind, job))
		}
		l.want("counted", l.v.Counts(g, 0, l.h.LogTime).Suspended, uint64(1))
		l.want("the other may start", l.next(g) == other, name == "plain")
		l.must(l.cancel(other))

		l.must(op.Op{Kind: op.KindDowntime, OutageMillis: 5000})
		l.want("state", l.job(job).State, wire.JobSuspended)
		l.h.LogTime++
		l.want("attempts", l.delivery(l.start(job)).Attempts, uint16(1))
		l.want("step", l.must(l.change(job, op.WorkflowWaitTime, "nap", wait)).Workflow.State, workflows.StepDone)
	}
}

// Goal: a job that sleeps after a new step shows no error from before it.
func TestWorkflowForgetsError(t *testing.T) {
	l := newWorkflowLog(t)
	job := l.start(l.add(l.parents))
	nack := l.answer(op.KindNack, job)
	nack.Text = []byte("broken")
	l.must(nack)
	l.want("error", string(l.v.NackText(job.Group, 0, job.Sequence)), "broken")
	l.fanOut(l.start(job), 1)
	l.want("error", string(l.v.NackText(job.Group, 0, job.Sequence)), "")
}

// Goal: signals are taken once and in order, and a late one stays for the next
// wait.
func TestWorkflowSignals(t *testing.T) {
	l := newWorkflowLog(t)
	job := l.add(l.parents)
	signal := func(id uint64) op.Sequence {
		return l.must(l.change(job, op.WorkflowSignal, "go", op.WorkflowChange{ID: id})).StepRecord.Sequence
	}
	wait := func(name string, millis uint64) workflows.StepView {
		s, _ := l.v.Workflows().Step(job, l.must(l.change(job, op.WorkflowWaitSignal, name, op.WorkflowChange{Millis: millis})).Workflow.Step)
		return s
	}
	first, _, second := signal(1), signal(1), signal(0)
	l.start(job)
	l.want("first", wait("a", 0).ValueRecord, first)
	l.want("second", wait("b", 0).ValueRecord, second)
	l.want("replay", wait("a", 0).ValueRecord, first)

	wait("c", 10)
	l.h.LogTime += 11
	late := signal(0)
	l.start(job)
	l.want("late", wait("c", 10).State, workflows.StepTimedOut)
	l.want("kept", wait("d", 0).ValueRecord, late)

	wait("e", op.NoTimeout)
	l.want("job", l.job(job), JobView{State: wire.JobSuspended, Attempts: 1})
	noRoom := l.change(job, op.WorkflowSignal, "go", op.WorkflowChange{ID: 2, Flags: op.WorkflowNoRoom})
	l.refused(wire.CodeQuotaExceeded, l.change(job, op.WorkflowSignal, "other", noRoom.WorkflowChange()))
	l.must(noRoom)
	l.want("affected", l.v.Workflows().Affected()[0], workflows.AffectedJob{Job: job, Effect: workflows.EffectWoken})
	l.must(l.answer(op.KindAck, l.start(job)))
	l.want("repeat", signal(2), op.Sequence(0))
	l.refused(wire.CodeUnknownDelivery, l.plain(job, op.WorkflowSignal, "go"))
}

// Goal: a set keeps its first mark too, and a mark can be rewritten until a
// child follows it.
func TestWorkflowMarks(t *testing.T) {
	l := newWorkflowLog(t)
	job := l.start(l.add(l.parents))
	mark := func(index uint32) op.Sequence {
		l.must(l.change(job, op.WorkflowMark, "set", op.WorkflowChange{Index: index, Value: []byte("mark")}))
		s, _ := l.v.Workflows().Step(job, 0)
		return s.Set.MarkRecord
	}
	l.want("first", mark(0), op.Sequence(1))
	l.want("rewritten", mark(0), op.Sequence(2))
	l.must(l.plain(job, op.WorkflowSpawn, "set"))
	l.want("repeat", mark(0), op.Sequence(2))
	l.want("next", mark(1), op.Sequence(3))
}

// jobEnds are the ways to end a job that has not started, or is suspended.
var jobEnds = map[string]func(l *workflowLog, job op.Origin) op.Op{
	"cancel": (*workflowLog).cancel,
	"purge": func(l *workflowLog, job op.Origin) op.Op {
		return op.Op{Kind: op.KindDrop, Topic: l.topicOf(job.Group), Group: job.Group, Sequence: job.Sequence + 1}
	},
	"reset": func(_ *workflowLog, job op.Origin) op.Op {
		return op.Op{Kind: op.KindGroupReset, Group: job.Group, Sequence: job.Sequence}
	},
	"delete": func(l *workflowLog, job op.Origin) op.Op {
		topic, _ := l.v.Topic(l.topicOf(job.Group))
		return op.Op{Kind: op.KindTopicDelete, Name: []byte(topic.Name)}
	},
}

// Goal: an unusual end of a child wakes its parent, and that of a parent
// cancels its tree in several ops.
func TestWorkflowEnds(t *testing.T) {
	for name, end := range jobEnds {
		l := newWorkflowLog(t)
		parent := l.start(l.add(l.parents))
		child := l.fanOut(parent, 1)[0]
		l.add(l.children)
		l.must(end(l, child))
		l.sweep(0)
		l.want(name, l.must(l.plain(l.start(parent), op.WorkflowWaitSet, "set")).Workflow.State, workflows.StepFailed)

		l = newWorkflowLog(t)
		parent = l.start(l.add(l.parents))
		child = l.start(l.fanOut(parent, 1)[0])
		running := l.start(l.fanOut(child, sweepRowsMax)[0])
		l.must(end(l, parent))
		l.want("sweeps", l.sweep(0), 2)
		l.want("cancelled", l.must(l.change(running, op.WorkflowWaitTime, "nap", op.WorkflowChange{Millis: 1})).Cancelled, true)
		l.want(name, l.cursor(l.children, 0).Unsettled, uint64(0))
	}
}

// Goal: a retry replaces the outcome of a child until its parent was told.
func TestWorkflowFailedChild(t *testing.T) {
	l := newWorkflowLog(t)
	parent := l.start(l.add(l.parents))
	children := l.fanOut(parent, 2)
	for _, child := range children {
		l.want("kept in", l.must(l.answer(op.KindDeadLetter, l.start(child))).StepRecord.Topic, l.topicOf(l.parents))
	}
	wait := func() workflows.WorkflowResult {
		return l.must(l.plain(l.start(parent), op.WorkflowWaitSet, "set")).Workflow
	}
	l.want("set", wait().State, workflows.StepFailed)
	l.must(l.answer(op.KindDeadLetter, parent))
	l.must(l.plain(parent, op.WorkflowSkipFailed, ""))
	retried := l.redrive(children[0])
	parent = l.redrive(parent)
	l.want("suspended", wait().Suspended, true)
	result := l.must(l.answer(op.KindAck, l.start(retried))).StepRecord.Sequence
	l.want("set", wait().State, workflows.StepDone)

	l.must(l.answer(op.KindAck, l.start(l.redrive(children[1]))))
	outcomes := slices.Collect(l.v.Workflows().Children(parent, 0, 0))
	told := l.idOf(retried)
	l.want("first", outcomes[0], workflows.ChildView{Job: retried, State: wire.JobDone, Record: result, ToldID: told})
	l.want("second", outcomes[1].State, wire.JobDead)
}

// Goal: the death of a workflow spares its children, and its cancel does not.
func TestWorkflowCancelDead(t *testing.T) {
	l := newWorkflowLog(t)
	parent := l.start(l.add(l.parents))
	child := op.Origin{Group: l.children, Sequence: l.must(l.plain(parent, op.WorkflowSpawn, "set")).Sequence}
	letter := l.must(l.answer(op.KindDeadLetter, parent)).Append
	l.sweep(2 * testKeepMillis)
	l.want("child", l.job(child).State, wire.JobReady)
	l.must(l.cancel(parent))
	l.sweep(0)
	l.want("parent", l.job(parent).State, wire.JobCancelled)
	l.want("child", l.job(child).State, wire.JobCancelled)
	l.refused(wire.CodeUnknownDelivery, op.Op{Kind: op.KindRedrive, Topic: letter.Topic, Sequence: letter.Sequence})
	l.must(l.change(op.Origin{}, op.WorkflowSweep, "", op.WorkflowChange{Flags: op.WorkflowEarly}))
	l.want("left", l.v.WorkflowCounts(), workflows.WorkflowCounts{})
}

// Goal: in version 6, the sweep cancels a child that was redriven before it.
func TestWorkflowCancelMeetsRedrive(t *testing.T) {
	for name, end := range jobEnds {
		l := newWorkflowLogOf(t, format.VersionSixth)
		parent := l.start(l.add(l.parents))
		child := l.start(l.fanOut(parent, 1)[0])
		l.must(l.answer(op.KindDeadLetter, child))
		l.must(end(l, parent))
		child = l.redrive(child)
		l.sweep(0)
		l.want(name, l.job(child).State, wire.JobCancelled)
	}
}

// Goal: a workflow reaches each of its limits, and is refused beyond it.
func TestWorkflowLimits(t *testing.T) {
	for steps, size := range map[int]int{wire.MaxWorkflowSteps: 0, wire.MaxWorkflowBytes / wire.MaxStepValue: wire.MaxStepValue} {
		l := newWorkflowLogOf(t, format.VersionSixth)
		job, c := l.start(l.add(l.parents)), op.WorkflowChange{Value: make([]byte, size)}
		for i := range steps {
			l.must(l.change(job, op.WorkflowSave, strconv.Itoa(i), c))
		}
		l.refused(wire.CodeQuotaExceeded, l.change(job, op.WorkflowSave, "more", c))
		l.refused(wire.CodeQuotaExceeded, l.change(job, op.WorkflowSignal, "go", c))
	}

	l := newWorkflowLog(t)
	job := l.start(l.add(l.parents))
	for range wire.MaxWorkflowDepth {
		job = l.start(l.fanOut(job, 1)[0])
	}
	l.refused(wire.CodeQuotaExceeded, l.plain(job, op.WorkflowSpawn, "set"))
	l.fanOut(job, 0)
	l.children = l.queue("ordered")
	l.refused(wire.CodeMalformedPayload, l.plain(l.start(l.add(l.parents)), op.WorkflowSpawn, "set"))
}

// Goal: waiting signals and the status have limits of their own, which leave a
// workflow all its steps.
func TestWorkflowLimitsApart(t *testing.T) {
	testtime.Heavy(t)
	l := newWorkflowLog(t)
	job := l.start(l.add(l.parents))
	fill := func(action op.WorkflowAction, n int) {
		c := op.WorkflowChange{Action: action}
		c.SetNumber(1)
		for i := range n {
			l.must(l.change(job, action, strconv.Itoa(i), c))
		}
		l.refused(wire.CodeQuotaExceeded, l.plain(job, action, "more"))
	}
	fill(op.WorkflowSignal, wire.MaxWorkflowSteps)
	fill(op.WorkflowStatus, wire.MaxStatusKeys)
	fill(op.WorkflowSave, wire.MaxWorkflowSteps)
	if res := l.do(l.plain(job, op.WorkflowSave, "more")); !strings.Contains(res.Message, "call restart") {
		t.Errorf("the refusal does not name the cure: %s", res.Message)
	}
}

// apply is must without its check, which is too slow for many jobs.
func (l *workflowLog) apply(o op.Op) {
	var res Result
	if l.m.Apply(&l.h, &o, &res); res.Code != wire.CodeOK {
		l.t.Fatal(res.Message)
	}
}

// suspendMany publishes and suspends n jobs.
func (l *workflowLog) suspendMany(n int) {
	for i := range n {
		job := op.Origin{Group: l.parents, Sequence: op.Sequence(i + 1)}
		l.apply(op.Op{Kind: op.KindPublish, Topic: l.topicOf(l.parents)})
		l.apply(l.lease(job))
		l.apply(l.change(job, op.WorkflowWaitTime, "nap", op.WorkflowChange{Millis: 1000}))
	}
}

// finishMany spawns n children of one parent, which end with results.
func (l *workflowLog) finishMany(n int) {
	parent := l.start(l.add(l.parents))
	for i := range n {
		child := op.Origin{Group: l.children, Sequence: op.Sequence(i + 1)}
		l.apply(l.change(parent, op.WorkflowSpawn, "set", op.WorkflowChange{Index: uint32(i)}))
		l.apply(l.lease(child))
		l.apply(l.answer(op.KindAck, child))
	}
}

// Goal: retention finds the suspended jobs of a segment without visiting all.
func TestUnsettledAmongSuspended(t *testing.T) {
	l := newWorkflowLog(t)
	l.suspendMany(4 * entriesBeforeLookups)
	const middle = 2 * entriesBeforeLookups
	l.must(l.cancel(op.Origin{Group: l.parents, Sequence: middle}))
	l.want("none", l.v.Retention().UnsettledIn(l.parents, 0, op.Gap{First: middle, Last: middle}), op.Sequence(0))
	l.want("first", l.v.Retention().UnsettledIn(l.parents, 0, op.Gap{First: middle, Last: middle + 9}), op.Sequence(middle+1))
}

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// Goal: suspended jobs and children take no more memory than is counted.
func TestWorkflowMemory(t *testing.T) {
	testtime.Heavy(t)
	const n = 50_000
	for name, fill := range map[string]func(*workflowLog, int){"suspended job": (*workflowLog).suspendMany, "child": (*workflowLog).finishMany} {
		l := newWorkflowLog(t)
		before := liveHeap()
		fill(l, n)
		used, counted := (liveHeap()-before)/n, int(l.v.WorkflowCounts().Bytes)/n
		if used > counted {
			t.Errorf("a %s takes %d bytes, and %d are counted", name, used, counted)
		}
	}
}

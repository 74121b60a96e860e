package machine

import (
	"iter"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// The methods of this file take the first or the current job of a workflow.

// WorkflowView is a job that has steps, or that was redriven.
type WorkflowView struct {
	ID, Current op.Sequence // its first and its last job, in one partition
	State       WorkflowState
	Steps       int // with all its signals
	WaitsFor    int // the step at which it is suspended, or -1
	Depth       int // the number of its ancestors
	User        uint32
	LastOrder   uint32 // that a call has got
}

func (v View) jobRef(job op.Origin) jobRef {
	g := v.m.groups.find(job.Group)
	if g == nil || job.Sequence > sequenceMask {
		return jobRef{}
	}
	return jobRef{workflowsOf(v.m).laneOf(g, job.Partition), job.Sequence}
}

// origin is the inverse of jobRef. It is zero unless the lane is open.
func (v View) origin(job jobRef) op.Origin {
	if g, p := v.m.partitionOfLane(job.lane); g != nil {
		return op.Origin{Group: g.id, Partition: p, Sequence: job.seq}
	}
	return op.Origin{}
}

func (v View) workflow(job op.Origin) (workflow, bool) {
	if ref := v.jobRef(job); ref.lane != 0 {
		if w, ok := workflowsOf(v.m).find(ref); ok && w.state != workflowFreeing {
			return w, true
		}
	}
	return workflow{}, false
}

// Workflow returns the workflow of a job.
func (v View) Workflow(job op.Origin) (WorkflowView, bool) {
	w, ok := v.workflow(job)
	view := WorkflowView{ID: w.id.seq, Current: w.current, State: w.state, Steps: int(w.steps), WaitsFor: -1, Depth: int(w.depth), User: w.user}
	view.State = min(view.State, WorkflowEnded) // the later ones only keep its rows
	view.LastOrder = w.replay.lastOrder
	if _, isHeld := workflowsOf(v.m).holdOf(w.job()); ok && !isHeld && v.m.suspendedEntry(&w) != nil {
		view.WaitsFor = int(w.waitsFor)
	}
	return view, ok
}

// CurrentJob returns the last job that retries have made of a job, or else that
// job. isWorkflow says whether it has begun a step. The group exists.
func (v View) CurrentJob(job op.Origin) (_ op.Origin, isWorkflow bool) {
	w, ok := v.m.workflowOfAnyJob(v.m.groups.find(job.Group), job.Partition, job.Sequence)
	if !ok {
		return job, false
	}
	job.Sequence = w.current
	return job, workflowsOf(v.m).hasBegun(&w)
}

// NeedsNewerWorker reports whether only a receive with
// wire.FlagReceiveWorkflows may get a job.
func (v View) NeedsNewerWorker(job op.Origin) bool {
	return workflowsOf(v.m).notes.Len() > 0 && v.isFlagged(job, flagNeedsNewerWorker)
}

// HasGivenUp reports whether a final failure has left the handler of a job.
func (v View) HasGivenUp(job op.Origin) bool { return v.isFlagged(job, flagGaveUp) }

func (v View) isFlagged(job op.Origin, flag workflowFlag) bool {
	_, ok := workflowsOf(v.m).flagged(v.jobRef(job), flag)
	return ok
}

// WorkflowsIn counts the living and the dead workflows of a partition that have
// steps.
func (v View) WorkflowsIn(group op.GroupID, p op.PartitionID) int {
	return workflowsOf(v.m).withSteps[v.jobRef(op.Origin{Group: group, Partition: p}).lane]
}

// NextWorkflow returns the first job of the next workflow in a partition, from
// a job on. Its Sequence is 0 if there is none.
func (v View) NextWorkflow(from op.Origin) op.Origin {
	job := v.jobRef(from)
	if job.lane == 0 {
		return op.Origin{}
	}
	from.Sequence = workflowsOf(v.m).workflows.nextJob(job)
	return from
}

// StepView is a step of a workflow. Its records are in op.StepsPartition of the
// workflow's topic.
type StepView struct {
	Kind        StepKind
	State       StepState
	Record      op.Sequence  // has its name and time
	ValueRecord op.Sequence  // has its value or its error, or is 0; for a wait it is the winner's
	Due         op.LogMillis // the deadline of a wait that is not final, or 0

	// HasEndTime says that it became final EndedAgo ms before the applied log
	// time.
	HasEndTime bool
	EndedAgo   op.LogMillis

	Set SetView

	Failures  int      // of a StepValue
	Version   uint32   // of a StepStatus
	Winner    StepKind // of a wait with a ValueRecord
	SetAside  bool     // of a StepSignal
	Forgotten bool     // it is no longer a step, and may have no Record

	Order          uint32 // of the call that has ended it, or 0
	DurationMillis uint32 // of a StepValue
	Patched        bool   // the answer of a StepPatch
}

// SetView counts the children of a set.
type SetView struct {
	Spawned, Done, Failed uint32
	Marked                uint32      // how many of them the last mark covers
	MarkRecord            op.Sequence // has that mark until the set is sealed, or is 0
	Topic                 op.TopicID  // of its first child; 0 if that was reset or deleted
	Revision              uint32
	Cancelled             bool // by the parent

	StartOrder, CancelOrder uint32
}

// Step returns a step by its number, which is below WorkflowView.Steps.
func (v View) Step(job op.Origin, index int) (StepView, bool) {
	w, _ := v.workflow(job)
	if index < 0 || index >= int(w.steps) {
		return StepView{}, false
	}
	t, ref := workflowsOf(v.m), stepRef{w.id, uint16(index)}
	s, _ := t.steps.Get(ref.key())
	view := StepView{Kind: s.kind, State: t.stateOf(ref, &s), Record: s.record, SetAside: s.has(stepSetAside), Forgotten: s.has(stepForgotten)}
	view.Order, view.DurationMillis, view.Patched = s.order, s.durationMillis, s.has(stepPatched)
	if s.state >= StepDone {
		view.HasEndTime, view.EndedAgo = true, op.LogMillis(v.m.retryTime()-s.at)
	} else if s.at != forever && s.kind != StepSignal && s.state != StepFailed {
		view.Due = max(v.m.logTimeOfRetry(s.at), 1)
	}

	switch {
	case s.kind == StepValue || s.kind == StepSignal:
		view.ValueRecord, view.Failures = s.record, int(s.number)
	case s.kind == StepStatus:
		view.ValueRecord, view.Version = s.record, uint32(s.detail)
	case s.hasWinner():
		winner, _ := t.steps.Get(stepRef{w.id, s.number}.key())
		view.ValueRecord, view.Winner = winner.record, winner.kind
	case s.kind == StepSet:
		set, _ := t.sets.Get(ref.key())
		view.Set = SetView{Spawned: set.spawned, Done: set.done, Failed: set.failed, Marked: set.marked, MarkRecord: set.markRecord}
		view.Set.Revision, view.Set.Cancelled = uint32(s.number), s.has(stepCancelled)
		view.Set.StartOrder, view.Set.CancelOrder = set.startOrder, set.cancelOrder
		if s.state == StepSpawning && set.marked == 0 && set.markRecord == 0 {
			view.Set.MarkRecord = s.record // a mark may have made the set
		}
		first, _ := t.children.Get(ref.key())
		if g, _ := v.m.partitionOfLane(first.lane); g != nil {
			view.Set.Topic = g.topic
		}
	}
	return view, true
}

// FindStep returns the number of the step that has a name. It finds no
// StepSignal.
func (v View) FindStep(job op.Origin, name []byte) (int, bool) {
	w, _ := v.workflow(job)
	v.m.work.Visit(int(w.steps) / entriesPerVisit)
	index, _, ok := workflowsOf(v.m).stepNamed(&w, hashName(name))
	return int(index), ok
}

// StatusRecord returns the record with the value of a key of the status, or 0.
func (v View) StatusRecord(job op.Origin, key string) op.Sequence {
	w, _ := v.workflow(job)
	v.m.work.Visit(int(w.steps) / entriesPerVisit)
	_, s, _ := workflowsOf(v.m).rowNamed(&w, StepStatus, hashName([]byte(key)))
	return s.record
}

// ReadySteps returns those in a list of wire.StepNames that can go on.
func (v View) ReadySteps(job op.Origin, list []byte) (ready []string) {
	w, _ := v.workflow(job)
	waits, names := v.m.waitsNamed(&w, list)
	for _, s := range waits {
		if v.m.canGoOn(&w, &s) {
			ready = append(ready, string(names[s.name]))
		}
	}
	return ready
}

// AwaitedChildren sums up the counts of the sets for which a job was suspended
// last.
func (v View) AwaitedChildren(job op.Origin) (sum SetView) {
	t := workflowsOf(v.m)
	w, _ := v.workflow(job)
	sets := []numberedStep{{index: w.waitsFor}}
	if next, _ := t.steps.Get(stepRef{w.id, w.waitsFor}.key()); next.has(stepAwaited) {
		sets = v.m.stepsWhere(&w, func(s step) bool { return s.has(stepAwaited) })
	}
	for _, s := range sets {
		set, _ := t.sets.Get(stepRef{w.id, s.index}.key())
		sum.Spawned += set.spawned
		sum.Done += set.done
		sum.Failed += set.failed
	}
	return sum
}

// ChildView is a child in a set.
type ChildView struct {
	Index  uint32
	Job    op.Origin     // zero if its queue was reset or deleted
	State  wire.JobState // JobDone, JobDead or JobCancelled; JobAny while it lives
	Reason wire.JobReason
	Record op.Sequence // has its result or error, among the records of the parent's steps; or 0
	ToldID wire.JobID  // its id once the set is final, which then never changes; or zero
}

// Children returns the children of a set, from a number on. The caller bounds
// and counts the work.
func (v View) Children(job op.Origin, step int, from uint32) iter.Seq[ChildView] {
	return func(yield func(ChildView) bool) {
		w, _ := v.workflow(job)
		t, set := workflowsOf(v.m), stepRef{w.id, uint16(step)}
		for key, c := range t.children.From(childRef{set, from}.key()) {
			if as := refOf(key); as.stepRef != set || !yield(ChildView{as.index, v.origin(c.job()), c.state, c.reason, c.record, v.m.toldID(as, c)}) {
				return
			}
		}
	}
}

// ParentView says whose child a job is.
type ParentView struct {
	Job   op.Origin // the parent's current one
	Step  int
	Index uint32
}

// Parent returns the parent of a job, while that has its state.
func (v View) Parent(job op.Origin) (ParentView, bool) {
	t := workflowsOf(v.m)
	as, ok := t.childOf(v.jobRef(job))
	if w, has := v.workflow(job); has && !ok {
		as, ok = t.childOf(w.job())
	}
	if !ok {
		return ParentView{}, false
	}
	parent, _ := t.find(as.jobRef)
	view := ParentView{v.origin(parent.job()), int(as.step), as.index}
	return view, view.Job.Sequence != 0 && parent.state != workflowFreeing
}

// AffectedJob is a job that an op has changed without naming it.
type AffectedJob struct {
	Job    op.Origin
	Effect Effect
}

// Effect is what has happened to an AffectedJob.
type Effect uint8

// The effects.
const (
	EffectWoken     Effect = iota // it was suspended, and is due
	EffectCancelled               // it has expired, or ended with a cancelled workflow
	EffectMarked                  // it is cancelled likewise, but still runs
	EffectReleased                // a hook for which it may have waited has ended
)

func (m *Machine) noteAffected(job jobRef, effect Effect) {
	workflowsOf(m).affected = append(workflowsOf(m).affected, AffectedJob{m.View().origin(job), effect})
}

// Affected returns the jobs of the op that was applied last, borrowed.
func (v View) Affected() []AffectedJob { return workflowsOf(v.m).affected }

// NextWorkflowSweep returns the log time from which on a WorkflowSweep has
// work.
func (v View) NextWorkflowSweep() (op.LogMillis, bool) {
	t := workflowsOf(v.m)
	if t.urgent.Len()+t.closed.Len()+t.replans.Len()+t.restarting.Len() > 0 {
		return 0, true
	}
	due := min(firstDue(&t.dead), firstDue(&t.ended), firstDue(&t.expiring), firstDue(&t.stopping), v.m.historyIsDue())
	return v.m.logTimeOfRetry(due), due != never
}

// NextLiveValues returns the first range of needed records in a topic's
// op.StepsPartition that ends at from or above. Any other record is never
// needed again.
func (v View) NextLiveValues(id op.TopicID, from op.Sequence) (op.Gap, bool) {
	topic, _ := v.m.topics.find(id)
	if topic == nil {
		return op.Gap{}, false
	}
	key := valuesKey(id, topic.serial)
	if r, ok := workflowsOf(v.m).values.Ceiling(keyValue{key, uint64(from)}); ok && r.Key.Key == key {
		return op.Gap{First: r.Value.seq, Last: op.Sequence(r.Key.Value)}, true
	}
	return op.Gap{}, false
}

// WorkflowCounts sum up the workflows of all queues.
type WorkflowCounts struct {
	Living, Dead, Ended int
	Steps, Children     int
	Suspended           int // also those that are due again, until they start

	Bytes      uint64 // the memory of the living and the dead ones
	EndedBytes uint64 // that of the others
}

// Workflows returns the counts.
func (v View) Workflows() WorkflowCounts {
	t := workflowsOf(v.m)
	ended := t.ended.Len() + t.urgent.Len() + t.inHistory.Len()
	return WorkflowCounts{
		Living: t.workflows.Len() - t.dead.Len() - ended - t.stopping.Len() - t.kept.Len(), Dead: t.dead.Len(), Ended: ended,
		Steps: t.steps.Len(), Children: t.children.Len(), Suspended: v.m.shared.tally.suspended,
		Bytes: t.bytes[0], EndedBytes: t.bytes[1],
	}
}

// WorkflowBytesOf returns a user's part of WorkflowCounts.Bytes.
func (v View) WorkflowBytesOf(user uint32) uint64 { return workflowsOf(v.m).shares[user] }

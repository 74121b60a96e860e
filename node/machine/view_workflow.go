package machine

// This file reads workflows and hooks. Package workflows has the full comment
// of each name. A method takes the first or the current job of a workflow.

import (
	"iter"

	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// The types of package workflows that programs know under these names.
type (
	WorkflowView    = workflows.WorkflowView
	WorkflowState   = workflows.WorkflowState
	WorkflowCounts  = workflows.WorkflowCounts
	WorkflowResult  = workflows.WorkflowResult
	WorkflowRefusal = workflows.WorkflowRefusal
	StepView        = workflows.StepView
	StepKind        = workflows.StepKind
	StepState       = workflows.StepState
	SetView         = workflows.SetView
	ChildView       = workflows.ChildView
	ParentView      = workflows.ParentView
	AffectedJob     = workflows.AffectedJob
	Effect          = workflows.Effect
	HookView        = workflows.HookView
	HookID          = workflows.HookID
	HookPhase       = workflows.HookPhase
	Letter          = workflows.Letter
)

// Their constants.
const (
	WorkflowLiving     = workflows.WorkflowLiving
	WorkflowDead       = workflows.WorkflowDead
	WorkflowCancelling = workflows.WorkflowCancelling
	WorkflowEnded      = workflows.WorkflowEnded

	WorkflowAtLimit    = workflows.WorkflowAtLimit
	WorkflowLacksRoom  = workflows.WorkflowLacksRoom
	WorkflowHasEnded   = workflows.WorkflowHasEnded
	WorkflowUnknownJob = workflows.WorkflowUnknownJob

	StepValue  = workflows.StepValue
	StepSet    = workflows.StepSet
	StepTime   = workflows.StepTime
	StepWait   = workflows.StepWait
	StepSignal = workflows.StepSignal
	StepFirst  = workflows.StepFirst
	StepStatus = workflows.StepStatus

	StepSpawning = workflows.StepSpawning
	StepWaiting  = workflows.StepWaiting
	StepFailed   = workflows.StepFailed
	StepDone     = workflows.StepDone
	StepTimedOut = workflows.StepTimedOut
	StepCaught   = workflows.StepCaught

	EffectWoken     = workflows.EffectWoken
	EffectCancelled = workflows.EffectCancelled
	EffectMarked    = workflows.EffectMarked
	EffectReleased  = workflows.EffectReleased

	HookAwaitsChildren = workflows.HookAwaitsChildren
	HookDue            = workflows.HookDue
	HookStored         = workflows.HookStored

	TextWorkflowSteps    = workflows.TextWorkflowSteps
	TextWorkflowBytes    = workflows.TextWorkflowBytes
	TextWorkflowChildren = workflows.TextWorkflowChildren
	TextWorkflowDepth    = workflows.TextWorkflowDepth
	TextWorkflowRoom     = workflows.TextWorkflowRoom
	TextWorkflowEnded    = workflows.TextWorkflowEnded
	TextWorkflowNoJob    = workflows.TextWorkflowNoJob
	TextWorkflowGroup    = workflows.TextWorkflowGroup
	TextHooksMax         = workflows.TextHooksMax
)

// Replays returns the places, patches and holds of workflows.
func (v View) Replays() workflows.Replays { return v.m.workflows.Replays }

// Streams returns the streams of jobs.
func (v View) Streams() *workflows.Streams { return &v.m.workflows.Streams }

// NextLiveChunks returns the next needed record of streams.
func (v View) NextLiveChunks(id op.TopicID, from op.Sequence) (op.Gap, bool) {
	return v.Streams().NextLiveChunks(id, from)
}

// Workflow returns the workflow of a job.
func (v View) Workflow(job op.Origin) (WorkflowView, bool) { return v.m.workflows.Workflow(job) }

// CurrentJob returns the last job that retries have made of a job, or else that
// job. isWorkflow says whether it has begun a step. The group exists.
func (v View) CurrentJob(job op.Origin) (_ op.Origin, isWorkflow bool) {
	if !v.m.workflows.HasLane(job.Group, job.Partition) || v.m.groups.find(job.Group).ends(job.Partition) == nil {
		return job, false
	}
	return v.m.workflows.CurrentJob(job)
}

// WorkflowID returns the workflow id of a job whose topic has a tag today. It
// is zero if the job has no workflow, and would begin one under its own id.
func (v View) WorkflowID(job op.Origin, tag wire.JobTag) wire.JobID {
	if !v.m.workflows.HasLane(job.Group, job.Partition) {
		return wire.JobID{}
	}
	return v.m.workflows.WorkflowID(job, tag)
}

// Workflows returns the counts of all queues.
func (v View) Workflows() WorkflowCounts {
	counts := v.m.workflows.Counts()
	counts.Suspended = v.m.shared.tally.suspended
	return counts
}

// WorkflowStamp returns the cluster and the Unix ms by the newest step's clock.
func (v View) WorkflowStamp(now op.LogMillis) (cluster, wall uint64, ok bool) {
	return v.m.workflows.Stamp(workflows.Time(v.m.retryTimeAt(now)))
}

// Affected returns the jobs that the last op has changed without naming them,
// borrowed.
func (v View) Affected() []AffectedJob { return v.m.workflows.Affected }

// DueHooks returns the hooks that the last op has made due, borrowed.
func (v View) DueHooks() []HookID { return v.m.workflows.DueHooks }

// IsFirstID reports whether a job of a group was published under an id.
//
// Deprecated: use IsJobID, which also accepts an id with today's tag.
func (v View) IsFirstID(group op.GroupID, id wire.JobID) bool {
	return v.m.workflows.IsFirstID(group, id)
}

// NeedsNewerWorker reports whether a worker of 0.5.0 would misread a job.
func (v View) NeedsNewerWorker(job op.Origin) bool {
	return v.m.workflows.HasLanes() && v.m.workflows.NeedsNewerWorker(job)
}

// HasGivenUp reports whether a final failure has left the handler of a job.
func (v View) HasGivenUp(job op.Origin) bool { return v.m.workflows.HasGivenUp(job) }

// Restarts returns how often a job has begun anew, and its last arguments.
func (v View) Restarts(job op.Origin) (count uint32, arguments op.Sequence) {
	return v.m.workflows.Restarts(job)
}

// Parent returns the parent of a job, while that has its state.
func (v View) Parent(job op.Origin) (ParentView, bool) { return v.m.workflows.Parent(job) }

// Step returns a step by its number, which is below WorkflowView.Steps.
func (v View) Step(job op.Origin, index int) (StepView, bool) { return v.m.workflows.Step(job, index) }

// FindStep returns the number of the step that has a name.
func (v View) FindStep(job op.Origin, name []byte) (int, bool) {
	return v.m.workflows.FindStep(job, name)
}

// OpenQuestions returns the records of the questions that a job's workflow
// would accept an answer to at now, oldest first.
func (v View) OpenQuestions(job op.Origin, now op.LogMillis) []op.Sequence {
	return v.m.workflows.OpenQuestions(job, workflows.Time(v.m.retryTimeAt(now)))
}

// StatusRecord returns the record with the value of a key of the status, or 0.
func (v View) StatusRecord(job op.Origin, key string) op.Sequence {
	return v.m.workflows.StatusRecord(job, key)
}

// ReadySteps returns the steps in a list of wire.StepNames that can go on.
func (v View) ReadySteps(job op.Origin, list []byte) (ready []string) {
	return v.m.workflows.ReadySteps(job, list)
}

// UntakenSignals counts the signals of a job that no wait has taken.
func (v View) UntakenSignals(job op.Origin) int { return v.m.workflows.UntakenSignals(job) }

// AwaitedChildren sums up the sets for which a job was suspended last.
func (v View) AwaitedChildren(job op.Origin) (sum SetView) { return v.m.workflows.AwaitedChildren(job) }

// Children returns the children of a set, from a number on.
func (v View) Children(job op.Origin, step int, from uint32) iter.Seq[ChildView] {
	return v.m.workflows.Children(job, step, from)
}

// NextWorkflow returns the first job of the next workflow in a partition.
func (v View) NextWorkflow(from op.Origin) op.Origin { return v.m.workflows.NextWorkflow(from) }

// WorkflowsIn counts the living and the dead workflows of a partition.
func (v View) WorkflowsIn(group op.GroupID, p op.PartitionID) int {
	return v.m.workflows.WorkflowsIn(group, p)
}

// FormerlyNamed finds a workflow that has lost a name by a death.
func (v View) FormerlyNamed(id op.GroupID, name string, state WorkflowState) (op.Origin, bool) {
	return v.m.workflows.FormerlyNamed(id, name, state)
}

// NextLiveValues returns the next range of needed records of steps.
func (v View) NextLiveValues(id op.TopicID, from op.Sequence) (op.Gap, bool) {
	return v.m.workflows.NextLiveValues(id, from)
}

// WorkflowBytesOf returns a user's part of WorkflowCounts.Bytes.
func (v View) WorkflowBytesOf(user uint32) uint64 { return v.m.workflows.BytesOf(user) }

// NextWorkflowSweep returns the log time from which on a sweep has work.
func (v View) NextWorkflowSweep() (op.LogMillis, bool) { return v.m.workflows.NextSweep() }

// Hook returns a hook, unless the queue of its ended job was reset or deleted.
func (v View) Hook(id HookID) (HookView, bool) { return v.m.workflows.Hook(id) }

// HooksOf returns the hooks of an ended job.
func (v View) HooksOf(job op.Origin) (hooks []HookView) { return v.m.workflows.HooksOf(job) }

// NextWaitingHook returns the next hook whose job is not stored yet.
func (v View) NextWaitingHook(after HookID) (HookID, bool) {
	return v.m.workflows.NextWaitingHook(after)
}

// WaitingHooks counts a partition's hooks whose jobs are not stored yet.
func (v View) WaitingHooks(id op.GroupID, p op.PartitionID) (count int, first op.Sequence) {
	return v.m.workflows.WaitingHooks(id, p)
}

// MayHaveOnCancel reports whether a job, or a later one, has on_cancel.
func (v View) MayHaveOnCancel(job op.Origin) bool { return v.m.workflows.MayHaveOnCancel(job) }

// HooksAreFull reports whether the limit of TextHooksMax is reached.
func (v View) HooksAreFull() bool { return v.m.workflows.HooksAreFull() }

// PinnedIn returns the first record of x that a hook needs, or 0.
func (v View) PinnedIn(id op.TopicID, p op.PartitionID, x op.Gap) op.Sequence {
	return v.m.workflows.PinnedIn(id, p, x)
}

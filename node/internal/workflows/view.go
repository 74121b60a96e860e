package workflows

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

func (t *tables) workflow(job op.Origin) (workflow, bool) {
	if ref := t.jobRef(job); ref.lane != 0 {
		if w, ok := t.find(ref); ok && w.state != workflowFreeing {
			return w, true
		}
	}
	return workflow{}, false
}

// Workflow returns the workflow of a job.
func (t *tables) Workflow(job op.Origin) (WorkflowView, bool) {
	w, ok := t.workflow(job)
	view := WorkflowView{ID: w.id.seq, Current: w.current, State: w.state, Steps: int(w.steps), WaitsFor: -1, Depth: int(w.depth), User: w.user}
	view.State = min(view.State, WorkflowEnded) // the later ones only keep its rows
	view.LastOrder = w.replay.lastOrder
	if _, isHeld := t.holdOf(w.job()); ok && !isHeld && t.sleeps(&w) {
		view.WaitsFor = int(w.waitsFor)
	}
	return view, ok
}

// CurrentJob returns the last job that retries have made of a job, or else that
// job. isWorkflow says whether it has begun a step. The group exists.
func (t *tables) CurrentJob(job op.Origin) (_ op.Origin, isWorkflow bool) {
	w, ok := t.workflowOfAnyJob(job)
	if !ok {
		return job, false
	}
	job.Sequence = w.current
	return job, t.hasBegun(&w)
}

// HasSteps reports whether a job is a workflow with a step of any kind.
func (t *tables) HasSteps(job op.Origin) bool {
	w, _ := t.find(t.jobRef(job))
	return w.steps > 0
}

// HasRun reports whether a handler has given a job a step. Such a job must not
// look unstarted again, or it could expire or be replaced.
func (t *tables) HasRun(job op.Origin) bool {
	w, _ := t.workflow(job)
	_, _, found := t.firstStep(&w, func(s step) bool { return s.kind != StepSignal })
	return found
}

// NeedsNewerWorker reports whether only a receive with
// wire.FlagReceiveWorkflows may get a job.
func (t *tables) NeedsNewerWorker(job op.Origin) bool {
	return t.notes.Len() > 0 && t.isFlagged(job, flagNeedsNewerWorker)
}

// HasGivenUp reports whether a final failure has left the handler of a job.
func (t *tables) HasGivenUp(job op.Origin) bool { return t.isFlagged(job, flagGaveUp) }

func (t *tables) isFlagged(job op.Origin, flag workflowFlag) bool {
	_, ok := t.flagged(t.jobRef(job), flag)
	return ok
}

// WorkflowsIn counts the living and the dead workflows of a partition that have
// steps.
func (t *tables) WorkflowsIn(group op.GroupID, p op.PartitionID) int {
	return t.withSteps[t.front.laneOf(group, p)]
}

// NextWorkflow returns the first job of the next workflow in a partition, from
// a job on. Its Sequence is 0 if there is none.
func (t *tables) NextWorkflow(from op.Origin) op.Origin {
	job := t.jobRef(from)
	if job.lane == 0 {
		return op.Origin{}
	}
	from.Sequence = nextJob(&t.workflows, job)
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
	WakeMask  uint64   // of an open StepFirst: the nameBit of each rival
	SetAside  bool     // of a StepSignal
	Forgotten bool     // it is no longer a step, and may have no Record

	Order          uint32 // of the call that has ended it, or 0
	DurationMillis uint32 // of a StepValue
	Patched        bool   // the answer of a StepPatch
	Waived         bool   // a run need not ask for that

	Begun    bool // a StepValue has no outcome yet
	Question bool // of a StepWait
	Unasked  bool // of a StepSignal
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
func (t *tables) Step(job op.Origin, index int) (StepView, bool) {
	w, _ := t.workflow(job)
	if index < 0 || index >= int(w.steps) {
		return StepView{}, false
	}
	ref := stepRef{w.id, uint16(index)}
	s, _ := t.steps.Get(ref.key())
	view := StepView{Kind: s.kind, State: t.stateOf(ref, &s), Record: s.record, SetAside: s.has(stepSetAside), Forgotten: s.has(stepForgotten)}
	view.Order, view.DurationMillis = s.order, s.durationMillis
	view.Patched, view.Waived = s.has(stepPatched), s.has(stepWaived)
	view.Begun, view.Question, view.Unasked = s.hasOnlyBegun(), s.has(stepQuestion), s.has(stepUnasked)
	if s.state >= StepDone {
		view.HasEndTime, view.EndedAgo = true, op.LogMillis(t.host.Now()-s.at)
	} else if s.at != Forever && s.kind != StepSignal && s.state != StepFailed {
		view.Due = max(t.host.LogTimeOf(s.at), 1)
	}

	switch won, hasWinner := s.winner(); {
	case view.Begun:
	case s.kind == StepValue:
		view.ValueRecord, view.Failures = s.record, int(s.failures())
	case s.kind == StepSignal:
		view.ValueRecord = s.record
	case s.kind == StepStatus:
		view.ValueRecord, view.Version = s.record, s.version()
	case hasWinner:
		winner, _ := t.steps.Get(stepRef{w.id, won}.key())
		view.ValueRecord, view.Winner = winner.record, winner.kind
	case s.kind == StepFirst && s.state == StepWaiting:
		view.WakeMask = s.rivals()
	case s.kind == StepSet:
		set, _ := t.sets.Get(ref.key())
		view.Set = SetView{Spawned: set.spawned, Done: set.done, Failed: set.failed, Marked: set.marked, MarkRecord: set.markRecord}
		view.Set.Revision, view.Set.Cancelled = s.revision(), s.has(stepCancelled)
		view.Set.StartOrder, view.Set.CancelOrder = set.startOrder, set.cancelOrder
		if s.state == StepSpawning && set.marked == 0 && set.markRecord == 0 {
			view.Set.MarkRecord = s.record // a mark may have made the set
		}
		first, _ := t.children.Get(ref.key())
		if l := t.lane(first.lane); !l.closed {
			view.Set.Topic = l.topic
		}
	}
	return view, true
}

// FindStep returns the number of the step that has a name. It finds no
// StepSignal.
func (t *tables) FindStep(job op.Origin, name []byte) (int, bool) {
	w, _ := t.workflow(job)
	t.work.Visit(int(w.steps) / entriesPerVisit)
	index, _, ok := t.stepNamed(&w, HashName(name))
	return int(index), ok
}

// StatusRecord returns the record with the value of a key of the status, or 0.
func (t *tables) StatusRecord(job op.Origin, key string) op.Sequence {
	w, _ := t.workflow(job)
	t.work.Visit(int(w.steps) / entriesPerVisit)
	_, s, _ := t.rowNamed(&w, StepStatus, HashName([]byte(key)))
	return s.record
}

// ReadySteps returns the waits in a list of wire.StepNames that can go on.
func (t *tables) ReadySteps(job op.Origin, list []byte) (ready []string) {
	w, _ := t.workflow(job)
	waits, names := t.waitsNamed(&w, list)
	for _, s := range waits {
		if t.canGoOn(&w, &s) {
			ready = append(ready, string(names[s.name]))
		}
	}
	return ready
}

// AwaitedChildren sums up the counts of the sets for which a job was suspended
// last.
func (t *tables) AwaitedChildren(job op.Origin) (sum SetView) {
	w, _ := t.workflow(job)
	sets := []numberedStep{{index: w.waitsFor}}
	if next, _ := t.steps.Get(stepRef{w.id, w.waitsFor}.key()); next.has(stepAwaited) {
		sets = t.stepsWhere(&w, func(s step) bool { return s.has(stepAwaited) })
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
func (t *tables) Children(job op.Origin, step int, from uint32) iter.Seq[ChildView] {
	return func(yield func(ChildView) bool) {
		w, _ := t.workflow(job)
		set := stepRef{w.id, uint16(step)}
		for key, c := range t.children.From(childRef{set, from}.key()) {
			job, _ := t.origin(c.job())
			if as := refOf(key); as.stepRef != set || !yield(ChildView{as.index, job, c.state, c.reason, c.record, t.toldID(as, c)}) {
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
func (t *tables) Parent(job op.Origin) (ParentView, bool) {
	as, ok := t.childOf(t.jobRef(job))
	if w, has := t.workflow(job); has && !ok {
		as, ok = t.childOf(w.job())
	}
	if !ok {
		return ParentView{}, false
	}
	parent, _ := t.find(as.jobRef)
	parentJob, _ := t.origin(parent.job())
	return ParentView{parentJob, int(as.step), as.index}, parentJob.Sequence != 0 && parent.state != workflowFreeing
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
	EffectExempted                // it no longer counts towards max_started
)

func (t *tables) noteAffected(job jobRef, effect Effect) {
	origin, _ := t.origin(job)
	t.front.Affected = append(t.front.Affected, AffectedJob{origin, effect})
}

// NextSweep returns the log time from which on a WorkflowSweep has
// work.
func (t *tables) NextSweep() (op.LogMillis, bool) {
	if t.urgent.Len()+t.closed.Len()+t.replans.Len()+t.restarting.Len()+t.started.walks.Len() > 0 {
		return 0, true
	}
	due := min(firstDue(&t.dead), firstDue(&t.ended), firstDue(&t.expiring), firstDue(&t.stopping), t.historyIsDue())
	return t.host.LogTimeOf(due), due != never
}

// NextLiveValues returns the first range of needed records in a topic's
// op.StepsPartition that ends at from or above. Any other record is never
// needed again.
func (t *tables) NextLiveValues(id op.TopicID, from op.Sequence) (op.Gap, bool) {
	topic := t.host.TopicInfo(id)
	if !topic.Exists {
		return op.Gap{}, false
	}
	key := valuesKey(id, topic.Serial)
	if r, ok := t.values.Ceiling(keyValue{key, uint64(from)}); ok && r.Key.Key == key {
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

// Len returns the number of workflows in any state.
func (t *tables) Len() int { return t.workflows.Len() }

// Counts returns all counts but Suspended, which the queues have.
func (t *tables) Counts() WorkflowCounts {
	ended := t.ended.Len() + t.urgent.Len() + t.inHistory.Len()
	return WorkflowCounts{
		Living: t.workflows.Len() - t.dead.Len() - ended - t.stopping.Len() - t.kept.Len(), Dead: t.dead.Len(), Ended: ended,
		Steps: t.steps.Len(), Children: t.children.Len(),
		Bytes: t.bytes[0] + t.streams.Memory().Living, EndedBytes: t.bytes[1] + t.streams.Memory().Ended,
	}
}

// BytesOf returns a user's part of WorkflowCounts.Bytes.
func (t *tables) BytesOf(user uint32) uint64 { return t.shares[user] + t.streams.Memory().ByUser[user] }

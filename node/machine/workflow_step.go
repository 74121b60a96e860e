package machine

// This file has the steps of a workflow: saved values, waits and signals.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// StepKind says what a step of a workflow is.
type StepKind uint8

// The kinds. Their numbers are in checkpoints.
const (
	StepValue  StepKind = iota // a saved value
	StepSet                    // a set of children
	StepTime                   // a wait for a time
	StepWait                   // a wait for a signal
	StepSignal                 // a signal that has come; many may have one name
)

// StepState says how far a step is.
type StepState uint8

// The states. Their numbers are in checkpoints. The last two are final.
const (
	StepSpawning StepState = iota // a set that is not sealed
	StepWaiting                   // also a signal that is not taken, and a set of which no handler was told
	StepFailed                    // such a set whose children have ended, and not all as done; it is never stored
	StepDone
	StepTimedOut
)

// step is a row of workflowTable.steps. Its name and value are in its record.
type step struct {
	name   uint64 // hashName
	detail uint64 // StepWait: hashName of its signal; StepSignal: its id
	record op.Sequence
	at     retryTime // when it became final; until then its deadline, or forever
	signal uint16    // the step that a StepWait has taken
	kind   StepKind
	state  StepState
}

// Refusals of a WorkflowChange.
const (
	TextWorkflowSteps    = "a workflow has at most 1024 steps, sets and waiting signals: hand the rest over to a new job"
	TextWorkflowBytes    = "a workflow has at most 4 MiB of values in its steps and signals: store large ones elsewhere"
	TextWorkflowChildren = "a workflow has at most 10000000 children: let each child do more, or have children of its own"
	TextWorkflowDepth    = "a workflow has at most 16 levels of children: publish this job in a step instead"
	TextWorkflowRoom     = "the broker has no room for more workflow state: workflows_max_bytes, or this user's share of it, is used up"
	TextWorkflowEnded    = "the job has ended, and takes no signal"
	TextWorkflowNoJob    = "the queue has no such job"
	TextWorkflowGroup    = "only the default group of a queue has workflows"

	textWorkflowDisk = "the broker has no room for more workflow state: a disk is nearly full"
	textStepKind     = "the workflow has a step of another kind with this name: give each step its own name"
)

// workflowOp is a WorkflowChange while it is applied. Its methods check all
// that may refuse it before they change anything (M1).
type workflowOp struct {
	op.WorkflowChange
	m     *Machine
	t     *workflowTable
	res   *Result
	g     *group
	entry *ledgerEntry // of the receipt, or nil
	w     workflow     // not stored until it has a step

	// The step that the op names. Without exists, it is the one to add.
	index  uint16
	step   step
	exists bool
}

// changeWorkflow applies a Workflow, or a Publish that spawns a child.
func (m *Machine) changeWorkflow(o *op.Op, res *Result) {
	x := workflowOp{WorkflowChange: o.WorkflowChange(), m: m, t: workflowsOf(m), res: res}
	if x.Action == op.WorkflowSweep {
		m.sweepWorkflows(x.has(op.WorkflowEarly), res)
		return
	}
	if x.Action == op.WorkflowRestore {
		m.restoreWorkflows(&x.WorkflowChange)
		return
	}
	if !x.findWorkflow() {
		return
	}
	switch x.Action {
	case op.WorkflowSave:
		x.save()
	case op.WorkflowSpawn:
		x.spawn(o)
	case op.WorkflowMark:
		x.mark()
	case op.WorkflowWaitSet:
		x.waitForSet()
	case op.WorkflowWaitTime:
		x.wait(StepTime)
	case op.WorkflowWaitSignal:
		x.wait(StepWait)
	case op.WorkflowSignal:
		x.signal()
	case op.WorkflowSkipFailed:
		x.skipFailed()
	case op.WorkflowBegin:
		x.noteStepBegan()
	}
	if res.Code == wire.CodeOK {
		res.Workflow.Step, res.Workflow.State = int(x.index), x.t.stateOf(x.ref(), &x.step)
	}
}

func (x *workflowOp) has(flag uint8) bool { return x.Flags&flag != 0 }

func (x *workflowOp) ref() stepRef { return stepRef{x.w.id, x.index} }

func (x *workflowOp) refuse(why WorkflowRefusal, text string) {
	code := wire.CodeUnknownDelivery
	if why == WorkflowAtLimit || why == WorkflowLacksRoom {
		code = wire.CodeQuotaExceeded
	}
	x.res.refuse(code, text)
	x.res.Workflow.Refusal = why
}

// findWorkflow sets g and w, or refuses.
func (x *workflowOp) findWorkflow() bool {
	x.g = x.m.groups.find(x.Job.Group)
	switch job := x.Job; {
	case x.g == nil || uint16(job.Partition) >= x.g.partitions, job.Sequence == 0 || job.Sequence > x.m.topics.lastSeq(x.g.topic, job.Partition):
		x.refuse(WorkflowUnknownJob, TextWorkflowNoJob)
		return false
	case !x.m.hasWorkflows(x.g):
		x.res.refuse(wire.CodeMalformedPayload, TextWorkflowGroup)
		return false
	}
	x.w = x.t.findOrNew(jobRef{x.t.laneOf(x.g, x.Job.Partition), x.Job.Sequence})
	x.m.work.Visit(1 + int(x.w.steps)/entriesPerVisit)
	return true
}

// firstStep returns the first step of a workflow that matches.
func (t *workflowTable) firstStep(w *workflow, matches func(step) bool) (index uint16, _ step, found bool) {
	for _, s := range t.steps.From(w.id.key()) {
		if index == w.steps {
			break
		}
		if matches(s) {
			return index, s, true
		}
		index++
	}
	return w.steps, step{}, false
}

func (t *workflowTable) stepNamed(w *workflow, name uint64) (uint16, step, bool) {
	return t.firstStep(w, func(s step) bool { return s.name == name && s.kind != StepSignal })
}

// begin checks the receipt of a worker's op, and finds its step. It returns
// false if the op has its answer.
func (x *workflowOp) begin(kind StepKind) bool {
	name := hashName(x.Name)
	x.index, x.step, x.exists = x.t.stepNamed(&x.w, name)
	if !x.exists {
		x.step = step{name: name, kind: kind, at: forever}
	}
	n := x.m.ledger.find(x.g.cursors.Find(x.Job.Partition), x.Job.Sequence)
	if n == 0 {
		x.res.refuse(wire.CodeUnknownDelivery, textReceiptSettled)
		return false
	}

	e := x.m.ledger.At(n)
	switch {
	case e.delivery != x.Delivery:
		x.res.refuse(wire.CodeUnknownDelivery, textReceiptStale)
	case e.wasSuspended() && x.Action >= op.WorkflowWaitSet && x.index == x.w.waitsFor: // the first answer was lost
		x.res.Workflow.Suspended, x.res.Deduplicated = true, true
	case e.wasSuspended():
		x.res.refuse(wire.CodeUnknownDelivery, textReceiptSuspended)
	case e.state != DeliveryOut && !e.hasExpired():
		x.res.refuse(wire.CodeUnknownDelivery, textReceiptEnded)
	case x.step.kind != kind:
		x.res.refuse(wire.CodeMalformedPayload, textStepKind)
	default:
		x.entry = e
		x.res.Cancelled = e.marks&markCancelled != 0
	}
	return x.entry != nil
}

// admits reports whether the workflow may grow by so many steps and bytes of
// values. Otherwise it refuses.
func (x *workflowOp) admits(steps, bytes int) bool {
	switch w := &x.w; {
	case int(w.steps-w.taken)+steps > wire.MaxWorkflowSteps:
		x.refuse(WorkflowAtLimit, TextWorkflowSteps)
	case int(w.valueBytes)+bytes > wire.MaxWorkflowBytes:
		x.refuse(WorkflowAtLimit, TextWorkflowBytes)
	case x.has(op.WorkflowNoRoom) && x.has(op.WorkflowDiskFull):
		x.refuse(WorkflowLacksRoom, textWorkflowDisk)
	case x.has(op.WorkflowNoRoom):
		x.refuse(WorkflowLacksRoom, TextWorkflowRoom)
	default:
		return true
	}
	return false
}

// addStep stores the op's step with its record, and the workflow.
func (x *workflowOp) addStep(state StepState) {
	w := &x.w
	if w.steps == 0 {
		w.id.lane, w.user = x.m.ensureLane(x.g, x.Job.Partition), x.User
	}
	x.m.setStamp(&x.WorkflowChange)
	x.step.state = state
	x.step.record = x.m.appendValue(w.id.lane, x.Timestamp, x.Value, x.res)
	x.t.steps.Set(x.ref().key(), x.step)
	w.steps++
	if x.step.kind != StepSet {
		w.valueBytes += uint32(len(x.Value))
	}
	x.t.put(w)
	x.resetFailures()
}

// resetFailures gives a job that has made progress all its attempts again.
func (x *workflowOp) resetFailures() {
	if e := x.entry; e != nil && e.failures > 0 {
		x.m.checkpoint.saveEntry(e)
		e.failures = 0
		if e.marks&(markExpired|markSpared) == markExpired { // uncountFailure may follow
			e.failures = 1
		}
	}
}

// finishStep makes a step final.
func (x *workflowOp) finishStep(index uint16, s *step, state StepState) {
	s.state, s.at = state, min(s.at, x.m.retryTime())
	x.t.steps.Set(stepRef{x.w.id, index}.key(), *s)
}

// noteStepBegan makes a workflow of a job that has failed in its first step.
func (x *workflowOp) noteStepBegan() {
	w := &x.w
	if !x.begin(StepValue) || x.t.hasBegun(w) || !x.admits(0, 0) {
		return
	}
	w.id.lane, w.user = x.m.ensureLane(x.g, x.Job.Partition), x.User
	x.m.setStamp(&x.WorkflowChange)
	x.t.put(w)
	x.t.addFlag(w, flagStepBegan)
}

func (x *workflowOp) save() {
	switch {
	case !x.begin(StepValue):
	case x.exists:
		x.res.Deduplicated = true
	case x.admits(1, len(x.Value)):
		x.step.at = x.m.retryTime()
		x.addStep(StepDone)
	}
}

// wait applies a wait for a time or a signal. One that exists need not look for
// its signal: it would have taken one that came in time.
func (x *workflowOp) wait(kind StepKind) {
	if !x.begin(kind) || !x.exists && !x.addWait() {
		return
	}
	switch {
	case x.step.state != StepWaiting:
	case x.step.at > x.m.retryTime():
		x.suspend()
	case kind == StepTime:
		x.finishStep(x.index, &x.step, StepDone)
	default:
		x.finishStep(x.index, &x.step, StepTimedOut)
	}
}

// addWait stores a new wait, or refuses.
func (x *workflowOp) addWait() bool {
	s := &x.step
	if s.kind == StepWait {
		s.detail = hashName(x.Signal)
	}
	if x.Millis != op.NoTimeout || s.kind == StepTime {
		// Log time is rounded down, so a whole wait needs one millisecond more.
		s.at = x.m.retryTime().add(op.LogMillis(min(x.Millis, wire.MaxLongDelayMillis) + min(x.Millis, 1)))
	}
	at, signal, hasCome := x.t.firstStep(&x.w, func(other step) bool { return s.takes(&other) })
	if hasCome {
		x.w.taken++
	}
	if !x.admits(1, 0) {
		return false
	}
	x.addStep(StepWaiting)
	if hasCome {
		x.take(x.index, s, at, &signal)
	}
	return true
}

// takes reports whether s is an open wait for a signal that is not taken.
func (s *step) takes(signal *step) bool {
	return s.kind == StepWait && s.state < StepDone && signal.kind == StepSignal && signal.state < StepDone && s.detail == signal.name
}

func (x *workflowOp) take(waitAt uint16, wait *step, signalAt uint16, signal *step) {
	wait.signal = signalAt
	x.finishStep(waitAt, wait, StepDone)
	x.finishStep(signalAt, signal, StepDone)
}

// suspend ends the delivery. The job is due again at the deadline of the op's
// step, unless wake comes first.
func (x *workflowOp) suspend() {
	m, e := x.m, x.entry
	x.w.waitsFor = x.index
	x.t.put(&x.w)

	q := m.changeQueue(x.g, e.partition)
	at := q.unlist(e)
	e.uncountFailure()
	e.waitUntil(x.step.at)
	e.marks = e.marks&^markSuspect | markSuspended
	q.setNote(noteDeclines, e.seq, 0)
	if texts := &m.ledger.texts; e.failures == 0 && q.c.texts > 0 { // it has got past its last error
		texts.count(q.c, e.group, -texts.free(e))
	}
	q.listFailed(e, at)
	x.res.Workflow.Suspended = true
	if e.marks&markCancelled != 0 {
		m.settleCancelled(x.g, e.partition, e.seq, causeOf(wire.JobReasonCancelled))
	}
}

// suspendedEntry returns the entry of a workflow that is suspended, or nil.
func (m *Machine) suspendedEntry(w *workflow) *ledgerEntry {
	g, p := m.partitionOfLane(w.id.lane)
	if g == nil {
		return nil
	}
	n := m.ledger.find(g.cursors.Find(p), w.current)
	if n == 0 || !m.ledger.At(n).wasSuspended() || m.ledger.At(n).retryAt() <= m.retryTime() {
		return nil
	}
	return m.ledger.At(n)
}

// wokeAt returns when a job of a lane came due after its last suspension, if it
// has had one. That lies ahead while it sleeps, and may do so until its handler
// has repeated the wait.
func (t *workflowTable) wokeAt(id laneID, e *ledgerEntry) (retryTime, bool) {
	if e.wasSuspended() {
		return e.retryAt(), true
	}
	w, exists := t.find(jobRef{id, e.seq})
	s, hasWaited := t.steps.Get(stepRef{w.id, w.waitsFor}.key())
	return s.at, exists && hasWaited
}

// wake makes a workflow due, if it is suspended at a step. No subqueue is open.
func (m *Machine) wake(w *workflow, index uint16) {
	if e := m.suspendedEntry(w); e != nil && w.waitsFor == index {
		m.makeDue(m.groups.find(e.group), e.partition, e.seq)
		m.noteAffected(w.job(), EffectWoken)
	}
}

// smallSignalBytes bounds an awaited signal that needs no room. Without that,
// jobs that wait for signals could use up the quota and never end. Apply
// depends on it.
const smallSignalBytes = 1024

func (x *workflowOp) signal() {
	m, name := x.m, hashName(x.Name)
	if x.w.state == workflowFreeing {
		x.refuse(WorkflowHasEnded, TextWorkflowEnded)
		return
	}
	// A repeat comes first, because the signal may have let the job end.
	x.index, x.step, x.exists = x.t.firstStep(&x.w, func(s step) bool {
		return s.kind == StepSignal && s.name == name && s.detail == x.ID && x.ID != 0
	})
	if x.exists {
		x.res.Deduplicated = true
		return
	}
	job, _ := m.View().Job(x.g.id, x.Job.Partition, x.w.current, m.logTime)
	if !x.w.canGoOn() || job.HasFinalEnd() && !job.LetterLive {
		x.refuse(WorkflowHasEnded, TextWorkflowEnded)
		return
	}

	x.step = step{name: name, detail: x.ID, kind: StepSignal, at: forever}
	at, wait, isAwaited := x.t.firstStep(&x.w, func(s step) bool { return s.takes(&x.step) && s.at > m.retryTime() })
	if isAwaited {
		x.w.taken++
	}
	if isAwaited && len(x.Value) <= smallSignalBytes {
		x.Flags &^= op.WorkflowNoRoom
	}
	if !x.admits(1, len(x.Value)) {
		return
	}
	x.addStep(StepWaiting)
	if job.LetterLive {
		m.setWorkflowState(&x.w, WorkflowDead) // it may have had no row
	}
	if isAwaited {
		x.take(at, &wait, x.index, &x.step)
		m.wake(&x.w, at)
	}
}

package workflows

// This file has what a run needs to check its replay: the place, the order of
// calls, and patches (workflows.md, "Places"). Since version 8.

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/workflow/action"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// replayState is the part of a workflowRow that version 8 has added.
type replayState struct {
	lastOrder uint32
	placeStep uint16
	placeKind placeKind
	marks     replayMarks
}

// placeKind says how placeStep names the place.
type placeKind uint8

// The kinds. Their numbers are in checkpoints.
const (
	placeDerived    placeKind = iota // no run of version 8 has moved it, so it follows from the steps
	placeEnd                         // the step's own call, which for a set is its wait
	placeStart                       // the start of a set
	placeCancel                      // the cancel of a set
	placeSuspension                  // all waits of the suspension that was to end at the step's deadline
)

type replayMarks uint8

// The marks. Their numbers are in checkpoints.
const (
	replayChecked        replayMarks = 1 << iota // only a worker that can check a replay gets the job
	replayProceeds                               // runs check nothing until one moves the place
	replayProceedsIfHeld                         // an operator has let it proceed while it was running
	replayHasFacts                               // only a worker that honours the facts of steps gets the job; since version 9
)

func (r replayState) has(mark replayMarks) bool { return r.marks&mark != 0 }

// workerNeeds returns the marks with which the op keeps its job from workers
// that would misread it.
func (x *workflowOp) workerNeeds() replayMarks {
	switch {
	case action.UsesFacts(&x.WorkflowChange):
		return replayChecked | replayHasFacts
	case x.Checked:
		return replayChecked
	}
	return 0
}

const textPatches = "a workflow has at most 256 patches: drop old names from the retired ones, and make no name from data"

// movePlace makes a call the workflow's place: the point that each later replay
// must reach. A run that gets here has not diverged, so any hold ends. The
// caller stores the workflow.
func (x *workflowOp) movePlace(kind placeKind, index uint16) {
	if !x.hasRule(feature.CheckedReplay) {
		return
	}
	assert(index <= x.w.steps || index == noStep, "M33.8")
	x.keepChunksBeforePlace()
	r := &x.w.replay
	r.placeKind, r.placeStep = kind, index
	r.marks &^= replayProceeds
	x.t.endHold(&x.w)
}

// nextOrder returns the next number in the order in which a workflow's calls
// have ended, or 0 below version 8. The caller stores the workflow.
func (x *workflowOp) nextOrder() uint32 {
	if x.hasRule(feature.CheckedReplay) {
		x.w.replay.lastOrder++
	}
	return x.w.replay.lastOrder
}

// endCall makes a call of the op's step the place, and returns its order. The
// caller stores the workflow.
func (x *workflowOp) endCall(kind placeKind) uint32 {
	x.movePlace(kind, x.index)
	return x.nextOrder()
}

// noteEnded gives an order to a stored step that the op has made final, and
// makes it the place.
func (x *workflowOp) noteEnded() {
	if !x.hasRule(feature.CheckedReplay) {
		return
	}
	assert(x.step.state >= StepDone, "M33.8")
	x.step.order = x.endCall(placeEnd)
	x.t.putStep(&x.w, x.index, x.step)
	x.t.put(&x.w)
}

// noteFoundEnded gives an order to a wait that a signal or a child has ended,
// when a run first asks for it. The place stays, because the request may be a
// repeat.
func (x *workflowOp) noteFoundEnded() {
	if x.step.order == 0 && x.hasRule(feature.CheckedReplay) {
		x.step.order = x.nextOrder()
		x.t.putStep(&x.w, x.index, x.step)
		x.t.put(&x.w)
	}
}

// orderOfCall returns the order of the call that the op belongs to, or 0.
func (x *workflowOp) orderOfCall() uint32 {
	switch x.Action {
	case op.WorkflowMark:
		set, _ := x.t.sets.Get(x.ref().key())
		return set.startOrder
	case op.WorkflowCancel:
		set, _ := x.t.sets.Get(x.ref().key())
		return set.cancelOrder
	case op.WorkflowBeginStep:
		return 0
	case op.WorkflowGiveUp: // it is no call, and released libraries accept only an empty answer
		return 0
	default:
		return x.step.order
	}
}

// patch saves the answer of a patch, unless it has one. Like a status, that is
// no progress.
func (x *workflowOp) patch() {
	switch {
	case !x.begin(StepPatch):
	case x.exists:
		x.res.Deduplicated = true
	case len(x.t.stepsWhere(&x.w, step.isPatch)) >= x.t.limits.Patches:
		x.refuse(WorkflowAtLimit, textPatches)
	case x.hasRoom():
		if string(x.Value) == "true" {
			x.step.marks |= stepPatched
		}
		if x.Index == wire.PatchWaived {
			x.step.marks |= stepWaived
		}
		x.step.at = x.t.host.Now()
		x.w.uncounted++
		x.t.endHold(&x.w)
		x.storeStep(StepDone)
	}
}

func (s step) isPatch() bool { return s.kind == StepPatch }

// ownCall returns the call that ends a step.
func (s *step) ownCall() string {
	switch s.kind {
	case StepValue:
		return api.CallStep
	case StepSet:
		return api.CallResult
	default:
		return api.CallWait
	}
}

// CallView is a call of a place. Record has the name of its step.
type CallView struct {
	Call   string // api.CallStep or another of its kind
	Step   int
	Record op.Sequence
}

func (s numberedStep) view(call string) CallView {
	return CallView{Call: call, Step: int(s.index), Record: s.record}
}

// place returns the calls at which the last run of a workflow stopped.
func (t *tables) place(w *workflow) []CallView {
	r := w.replay
	if r.placeKind == placeDerived {
		return t.derivePlace(w)
	}
	row, _ := t.steps.Get(stepRef{w.id, r.placeStep}.key())
	s := numberedStep{r.placeStep, row}
	switch r.placeKind {
	case placeStart:
		return []CallView{s.view(api.CallStart)}
	case placeCancel:
		return []CallView{s.view(api.CallCancel)}
	case placeSuspension:
		return ownCalls(t.waitsOfSuspension(w, s.index))
	default:
		return []CallView{s.view(s.ownCall())}
	}
}

func ownCalls(steps []numberedStep) (calls []CallView) {
	for _, s := range steps {
		calls = append(calls, s.view(s.ownCall()))
	}
	return calls
}

// waitsOfSuspension returns the waits of the last suspension, which was to end
// at the deadline of a step. For noStep there are none.
func (t *tables) waitsOfSuspension(w *workflow, index uint16) []numberedStep {
	s, ok := t.steps.Get(stepRef{w.id, index}.key())
	switch {
	case !ok, s.has(stepForgotten): // a forget of version 7 has left waitsFor as it was
		return nil
	case s.has(stepAwaited):
		return t.stepsWhere(w, func(s step) bool { return s.has(stepAwaited) })
	}
	return []numberedStep{{index, s}}
}

// derivePlace works out the place of a workflow that has none stored, because
// it is older than version 8 or has forgotten steps. That is the waits of the
// last suspension, or the newest step if a run has added one since.
func (t *tables) derivePlace(w *workflow) []CallView {
	named := t.stepsWhere(w, func(s step) bool { return s.isNamed() })
	if len(named) == 0 {
		return nil
	}
	newest, waits := named[len(named)-1], t.waitsOfSuspension(w, w.waitsFor)
	firstEnd, awaitsNewest := Forever, false
	for _, s := range waits {
		awaitsNewest = awaitsNewest || s.index == newest.index
		if s.state >= StepDone {
			firstEnd = min(firstEnd, s.at)
		}
	}
	// No run gets past a suspension before one of its waits has ended.
	if len(waits) > 0 && (awaitsNewest || firstEnd == Forever || newest.at < firstEnd) {
		return ownCalls(waits)
	}
	// The wait for a set may lie behind steps that an operator had forgotten.
	// Its start cannot.
	if newest.kind == StepSet {
		return []CallView{newest.view(api.CallStart)}
	}
	return []CallView{newest.view(newest.ownCall())}
}

// forgetPlace follows the loss of steps. The newest one that remains becomes
// the place. The caller stores the workflow.
func (w *workflow) forgetPlace() {
	w.replay.placeKind, w.replay.placeStep = placeDerived, 0
	w.waitsFor = noStep
}

// ReplayView is what a run needs to check its replay.
type ReplayView struct {
	Place     []CallView
	Patches   []PatchView
	Proceeds  bool
	HasChunks bool // the job, or a child that shares its stream, has written some
}

// PatchView is a saved patch. Record has its name.
type PatchView struct {
	Record op.Sequence
	Value  bool
	Waived bool // a run need not ask for it
}

// Replay returns the place and the patches of a job.
func (t *tables) Replay(job op.Origin) ReplayView {
	w, ok := t.workflow(job)
	if !ok {
		return ReplayView{}
	}
	view := ReplayView{Place: t.place(&w), Proceeds: w.replay.has(replayProceeds), HasChunks: t.streams.Has(w.member())}
	for _, s := range t.stepsWhere(&w, step.isPatch) {
		view.Patches = append(view.Patches, PatchView{Record: s.record, Value: s.has(stepPatched), Waived: s.has(stepWaived)})
	}
	return view
}

// IsChecked reports whether only a receive with wire.FlagReceiveChecks may get
// a job.
func (t *tables) IsChecked(job op.Origin) bool {
	if t.checked == 0 {
		return false
	}
	w, _ := t.workflow(job)
	return w.replay.has(replayChecked)
}

// HasFacts reports whether only a receive with wire.FlagReceiveFacts may get a
// job. Such a job is also checked.
func (t *tables) HasFacts(job op.Origin) bool {
	w, _ := t.workflow(job)
	return w.replay.has(replayHasFacts)
}

// replay returns what is wrong with the place or the orders of a workflow, or
// "".
func (c *workflowCheck) replay(w *workflow) string {
	if c.t.host.Version() < feature.CheckedReplay && w.replay != (replayState{}) {
		return "it has a place below version 8"
	}
	if w.state == workflowFreeing || c.t.isRestarting(w) {
		return ""
	}
	seen := map[uint32]bool{}
	for index, s := range c.t.stepsOf(w) {
		set, _ := c.t.sets.Get(stepRef{w.id, index}.key())
		for _, order := range [...]uint32{s.order, set.startOrder, set.cancelOrder} {
			if order > w.replay.lastOrder || order != 0 && seen[order] {
				return "an order is given twice, or ahead of its time"
			}
			seen[order] = true
		}
	}
	for _, call := range c.t.place(w) {
		if s, ok := c.t.steps.Get(stepRef{w.id, uint16(call.Step)}.key()); !ok || !s.isNamed() {
			return "its place is no step"
		}
	}
	return ""
}

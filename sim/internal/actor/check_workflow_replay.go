package actor

// This file has the part of workflowWatch that checks what a replay relies on:
// the place (the call at which the last run stopped), the order of calls, and
// patches. It also checks jobs that are held because their replay diverged.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// jobReplay is the part of a workflowJob that models where its replay resumes,
// its patches (recorded choices between old and new code), and how often it was
// held because its replay diverged.
type jobReplay struct {
	place        []placeCall // the calls at which the last run stopped
	patches      []savedPatch
	lastOrder    uint32
	checkedSince op.DeliveryID // the delivery that restricted the job to workers that check replays
	mayBeChecked bool          // a request has asked to restrict the job to workers that check replays

	holds          uint32
	proceeds       bool
	proceedsIfHeld bool
}

type placeCall struct {
	step *workflowStep
	call string
}

type savedPatch struct {
	name          string
	value, waived bool
}

// stepReplay is the part of a workflowStep that records the order in which its
// calls ended, and its duration.
type stepReplay struct{ order, startOrder, cancelOrder, durationMillis uint32 }

// stepProgress has those properties of a step whose change moves the job's
// place, the call at which a replay resumes.
type stepProgress struct {
	state              string // "" before its first request
	failures, children int
	cancelled          bool
}

func (s *workflowStep) progress() stepProgress {
	if s == nil {
		return stepProgress{}
	}
	return stepProgress{s.state, s.failures, len(s.children), s.cancelled}
}

func (s *workflowStep) ownCall() placeCall {
	switch s.kind {
	case workflows.StepValue:
		return placeCall{s, api.CallStep}
	case workflows.StepSet:
		return placeCall{s, api.CallResult}
	}
	return placeCall{s, api.CallWait}
}

func (j *workflowJob) nextOrder() uint32 {
	j.lastOrder++
	return j.lastOrder
}

// knowsLease reports whether the model knows the job's current lease, so that a
// check can compare an op with it. It does not during the op that adds the job
// to the model, such as its first op after a group reset.
func (m *workflowWatch) knowsLease(j *workflowJob) bool {
	return !m.w.Waived(PropertyPlaceKept, "an op fits the lease of its job", waiver.When(j.delivery.Delivery == 0, "the model has just met the job"))
}

func (j *workflowJob) endHold() { j.holds, j.proceedsIfHeld = 0, false }

// followPlace updates the call at which the job's replay resumes (its place)
// and the order of its calls, and checks that the job is restricted to suitable
// workers. Call it after the rest of the model has processed a worker's op.
// before is the step's progress before that op.
func (m *workflowWatch) followPlace(v machine.View, j *workflowJob, before stepProgress, c *op.WorkflowChange, res *machine.Result) {
	var place []placeCall
	switch s := j.step(c.Name); {
	case c.Action == op.WorkflowDiverge, c.Action == op.WorkflowRestart, c.Action == op.WorkflowMeter:
	case res.Workflow.Suspended:
		for _, s := range append([]*workflowStep{j.waitsAt}, j.alsoWaitsAt...) {
			place = append(place, s.ownCall())
		}
	case s == nil, c.Action == op.WorkflowStatus, c.Action == op.WorkflowPatch:
	case s.progress() != before:
		place = append(place, j.orderChange(s, c))
	case s.order == 0 && s.isFoundEndedBy(c):
		s.order = j.nextOrder()
	}
	if place != nil {
		m.followCallInStream(j, c)
		j.place, j.proceeds = place, false
		j.endHold()
	}

	j.mayBeChecked = j.mayBeChecked || c.Checked
	w, _ := v.Workflows().Workflow(j.at)
	if w.Checked && j.checkedSince == 0 {
		j.checkedSince = c.Delivery
		if !j.mayBeChecked || m.knowsLease(j) && !j.runs(c.Delivery) {
			m.fail(PropertyPlaceKept, j, "the op %v marks it as checked, unasked or without a lease", c.Action)
		}
	}
	if c.Checked && place != nil && !w.Checked && !res.Cancelled {
		m.fail(PropertyPlaceKept, j, "the checked op %v does not mark it", c.Action)
	}
	if len(c.Facts) == 0 || !res.StepRecord.Present || res.Cancelled {
		return
	}
	if !w.HasFacts {
		m.fail(PropertyPlaceKept, j, "the op %v stores facts, and a worker that ignores them may get the job", c.Action)
	}
}

// orderChange returns the call by which op c has changed step s. If that call
// has ended, it also gets the workflow's next order number.
func (j *workflowJob) orderChange(s *workflowStep, c *op.WorkflowChange) placeCall {
	switch c.Action {
	case op.WorkflowSpawn, op.WorkflowMark:
		if s.state != api.StepSpawning {
			s.startOrder = j.nextOrder()
		}
		return placeCall{s, api.CallStart}
	case op.WorkflowCancel:
		s.cancelOrder = j.nextOrder()
		return placeCall{s, api.CallCancel}
	case op.WorkflowSave, op.WorkflowFail:
		s.order, s.durationMillis = j.nextOrder(), c.DurationMillis
	default:
		if s.isFinal() {
			s.order = j.nextOrder()
		}
	}
	return s.ownCall()
}

// isFoundEndedBy reports whether op c, which has not changed step s, tells the
// running workflow that this wait has ended.
func (s *workflowStep) isFoundEndedBy(c *op.WorkflowChange) bool {
	switch c.Action {
	case op.WorkflowWaitSet:
		return s.toldState() == api.StepFailed
	case op.WorkflowWaitTime, op.WorkflowWaitSignal, op.WorkflowWaitFirst:
		return s.isFinal()
	}
	return false
}

func (m *workflowWatch) patch(j *workflowJob, c *op.WorkflowChange) {
	if !slices.ContainsFunc(j.patches, func(p savedPatch) bool { return p.name == string(c.Name) }) {
		m.w.Coverage.Reach("sim.patch_saved")
		j.patches = append(j.patches, savedPatch{name: string(c.Name), value: string(c.Value) == "true", waived: c.Waiver == wire.PatchWaived})
		j.endHold()
	}
}

// diverge applies the op that holds a job because its replay has diverged.
// checkAccepted has already verified that this costs no attempt.
func (m *workflowWatch) diverge(v machine.View, j *workflowJob, c *op.WorkflowChange, res *machine.Result) {
	m.w.Coverage.Reach("sim.workflow_held")
	j.voided, j.waitsAt, j.stepBegan = c.Delivery, nil, true
	_, _, due := v.Applied()
	if j.proceedsIfHeld {
		j.giveUpWaits()
	} else {
		j.holds++
		due += op.LogMillis(c.Millis)
	}
	d, _ := v.Delivery(j.at.Group, j.at.Partition, j.at.Sequence)
	if !res.Cancelled && (!d.Suspended || d.Due != due || m.knowsLease(j) && d.Attempts != j.delivery.Attempts) {
		m.fail(PropertyPlaceKept, j, "it is held at attempt %d until %d, and has %+v", j.delivery.Attempts, due, d)
	}
}

// proceed applies an operator's request to let a held job continue. If the job
// may be running, the request takes effect only when that run diverges.
func (m *workflowWatch) proceed(j *workflowJob) {
	m.w.Coverage.Reach("sim.workflow_proceeded")
	id := j.delivery.Delivery
	switch {
	case j.holds == 0:
		m.fail(PropertyPlaceKept, j, "it proceeds, and is not held")
	case j.runs(id), id == j.expired && id != j.givenBack && id != j.voided && j.delivery.State != machine.DeliveryDead:
		j.proceedsIfHeld = true
	default:
		j.giveUpWaits()
	}
}

func (j *workflowJob) giveUpWaits() {
	j.steps = slices.DeleteFunc(j.steps, func(s *workflowStep) bool { return s.state == api.StepWaiting && !s.isSet() })
	j.forgottenRun, j.hasForgotten, j.proceeds = j.lastRun, true, true
	j.endHold()
	j.forgetPlace()
}

// forgetPlace is called after steps of a job were discarded. It marks the job's
// patches as waived, so that later runs need not ask for them, and makes a
// replay resume at the newest remaining step.
func (j *workflowJob) forgetPlace() {
	for i := range j.patches {
		j.patches[i].waived = true
	}
	j.place = nil
	if n := len(j.steps); n > 0 && j.steps[n-1].isSet() {
		j.place = []placeCall{{j.steps[n-1], api.CallStart}}
	} else if n > 0 {
		j.place = []placeCall{j.steps[n-1].ownCall()}
	}
}

// checkReplay compares with the model what the node would give to the job's
// next run: the calls at which the last run stopped, the patches, how often the
// job was held, and the order of its calls.
func (m *workflowWatch) checkReplay(v machine.View, j *workflowJob) {
	if !m.judges(PropertyPlaceKept, "a run learns where the last one stopped") {
		return
	}
	got := v.Workflows().Replay(j.at)
	for _, want := range j.place {
		isThere := false
		for _, c := range got.Place {
			isThere = isThere || c.Step == want.step.index && c.Call == want.call
		}
		if !isThere {
			m.fail(PropertyPlaceKept, j, "its place %+v lacks call %s of %s", got.Place, want.call, want.step.name)
		}
	}
	if j.place != nil && len(got.Place) > len(j.place) || (len(got.Place) == 0) != (len(j.steps) == 0) {
		m.fail(PropertyPlaceKept, j, "it has %d steps, and its place %+v should have %d calls", len(j.steps), got.Place, len(j.place))
	}
	isSame := len(got.Patches) == len(j.patches)
	for i, p := range got.Patches {
		isSame = isSame && p.Value == j.patches[i].value && p.Waived == j.patches[i].waived
	}
	if !isSame {
		m.fail(PropertyPlaceKept, j, "it has the patches %+v, and not %+v", got.Patches, j.patches)
	}
	if hold, _ := v.Workflows().Hold(j.at); j.end == wire.JobAny && (hold.Count != j.holds || got.Proceeds != j.proceeds) {
		m.fail(PropertyPlaceKept, j, "it has %d holds and proceeds: %t, against %d and %t", hold.Count, got.Proceeds, j.holds, j.proceeds)
	}
	for _, s := range j.steps {
		row, _ := v.Workflows().Step(j.at, s.index)
		if told := (stepReplay{row.Order, row.Set.StartOrder, row.Set.CancelOrder, row.DurationMillis}); told != s.stepReplay {
			m.fail(PropertyPlaceKept, j, "the step %s has %+v, and not %+v", s.name, told, s.stepReplay)
		}
	}
}

// checkUncheckingWorker checks a delivery to a receive without
// wire.LevelFinalFailures. Such a worker must not get a job that is restricted
// to workers that check replays.
func (m *workflowWatch) checkUncheckingWorker(x wire.Receipt) {
	j := m.jobOf(x)
	if j == nil || j.checkedSince == 0 || !m.judges(PropertyPlaceKept, "a checked workflow stays with workers that check") {
		return
	}
	if op.DeliveryID(x.DeliveryID) > j.checkedSince {
		m.fail(PropertyPlaceKept, j, "it is checked, and a worker that cannot check gets delivery %x", x.DeliveryID)
	}
}

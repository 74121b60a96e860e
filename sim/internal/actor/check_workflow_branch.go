package actor

// This file has the part of workflowWatch that judges failures, races and the
// status.

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// jobBranches is that part of a workflowJob.
type jobBranches struct {
	alsoWaitsAt  []*workflowStep // beside waitsAt
	status       map[string]statusValue
	lastRun      op.DeliveryID
	forgottenRun op.DeliveryID // the last one before a retry from a step
	newerSince   op.DeliveryID // the first that recorded what older workers misread
	gaveUp       bool
}

type statusValue struct {
	version uint32
	record  op.Sequence
}

// stepBranches is that part of a workflowStep.
type stepBranches struct {
	failures  int
	failedIn  op.DeliveryID
	revision  uint32
	cancelled bool

	// A wait with rivals is decided by its own op.
	rivalSignals []string
	rivalSets    []*workflowStep
	hasNews      bool // a signal has come since that op
	winner       string
}

func (s *workflowStep) isFinal() bool {
	return s.state == api.StepDone || s.state == api.StepTimedOut || s.state == api.StepCaught
}

func (s *workflowStep) hasFailed() bool {
	return s.state == api.StepRetrying || s.state == api.StepFailed
}

// hasEndedRival leaves out a set that a sweep has yet to tell of its end.
func (s *workflowStep) hasEndedRival() bool {
	return slices.ContainsFunc(s.rivalSets, func(set *workflowStep) bool {
		c, vanished := set.counts()
		return vanished == 0 && c.Done+c.Failed == c.Spawned
	})
}

// isCountedByStep reports whether a step has counted the failure of a delivery.
func (j *workflowJob) isCountedByStep(id op.DeliveryID) bool {
	return slices.ContainsFunc(j.steps, func(s *workflowStep) bool { return s.hasFailed() && s.failedIn == id })
}

func (j *workflowJob) needNewerWorker() {
	if j.newerSince == 0 {
		j.newerSince = j.lastRun
	}
}

// followBranch follows an op of a worker, if it is one of this file. s is the
// step that it names, or nil.
func (m *workflowWatch) followBranch(j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) bool {
	switch c.Action {
	case op.WorkflowFail:
		m.failStep(j, s, c, res)
	case op.WorkflowCatch:
		m.catch(j, s, c, res)
	case op.WorkflowGiveUp:
		j.gaveUp = true
	case op.WorkflowCancel:
		s.cancelled = true
	case op.WorkflowStatus:
		if j.status == nil {
			j.status = map[string]statusValue{}
		}
		if key := string(c.Name); c.Index >= j.status[key].version {
			j.status[key] = statusValue{c.Index, res.StepRecord.Sequence}
		}
	case op.WorkflowSuspend:
		if res.Workflow.Suspended {
			m.w.Coverage.Reach("sim.suspended_for_any")
			waits, _ := j.named(c.Value)
			j.waitsAt, j.alsoWaitsAt = waits[0], waits[1:]
			j.voided, j.woken = c.Delivery, false
		}
	default:
		return false
	}
	return true
}

// named returns the steps and the signals in a list of wire.StepNames.
func (j *workflowJob) named(list []byte) (steps []*workflowStep, signals []string) {
	for name, isSignal := range wire.StepNames(list) {
		if isSignal {
			signals = append(signals, string(name))
		} else {
			steps = append(steps, j.step(name))
		}
	}
	return steps, signals
}

func (m *workflowWatch) failStep(j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) {
	if s == nil {
		s = &workflowStep{name: string(c.Name), state: api.StepRetrying, index: res.Workflow.Step}
		j.steps = append(j.steps, s)
	}
	if s.state != api.StepRetrying || s.failedIn == c.Delivery {
		return
	}
	s.failures++
	s.failedIn, s.value, s.record = c.Delivery, string(c.Value), res.StepRecord.Sequence
	if uint64(s.failures) >= joboption.Retries(c.ID).Attempts(workflowAttempts) {
		s.state = api.StepFailed
	}
}

func (m *workflowWatch) catch(j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) {
	counts, _ := s.counts()
	// A sweep may lag, so the node says whether a set has failed by now.
	isFailedSet := !s.isFinal() && counts.Failed > 0 && s.isOver(m.now) && res.Workflow.State == machine.StepCaught
	if s.state == api.StepFailed || isFailedSet && c.Index == s.revision {
		m.w.Coverage.Reach("sim.failure_caught")
		s.state = api.StepCaught
		j.needNewerWorker()
	}
}

// resetStepFailures follows a redrive.
func (j *workflowJob) resetStepFailures() {
	j.gaveUp = false
	for _, s := range j.steps {
		if s.hasFailed() {
			s.state, s.failures = api.StepRetrying, 0
		}
	}
}

// choose follows the op of an open wait with rivals. It reports whether that
// has found one.
func (m *workflowWatch) choose(v machine.View, j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) bool {
	s.hasNews = false
	firstOffer := c.Index
	if c.Flags&op.WorkflowSetAside != 0 {
		m.w.Coverage.Reach("sim.signal_set_aside")
		j.needNewerWorker()
		firstOffer++
	}
	// The model does not know when a set ended, so any that has may win.
	step, _ := v.Step(j.at, s.index)
	for _, rival := range s.rivalSets {
		if set, _ := v.Step(j.at, rival.index); set.Record == step.ValueRecord && rival.isOver(m.now) {
			m.w.Coverage.Reach("sim.race_won")
			s.state, s.record, s.winner = api.StepDone, set.Record, rival.name
			return true
		}
	}
	for _, signal := range j.signals {
		if signal.taken || signal.offer < firstOffer || signal.came > s.deadline || !slices.Contains(s.rivalSignals, signal.name) {
			continue
		}
		if c.Flags&op.WorkflowCheck == 0 || c.Index == signal.offer {
			signal.taken = true
			s.state, s.value, s.record, s.winner = api.StepDone, signal.value, signal.record, signal.name
		} else if res.Workflow.Offer != signal.offer {
			m.fail(PropertySignalOnce, j, "the step %s offers signal %d, and not %d", s.name, res.Workflow.Offer, signal.offer)
		}
		return true
	}
	return false
}

// forgetSteps follows a retry from a step.
func (m *workflowWatch) forgetSteps(j *workflowJob, name []byte) {
	m.w.Coverage.Reach("sim.steps_forgotten")
	from := slices.Index(j.steps, j.step(name))
	if from < 0 || j.end == wire.JobAny {
		m.fail(PropertyBranchKept, j, "it forgets the step %s, and lives or has no such step", name)
		return
	}
	for i, s := range j.steps[from:] {
		s.state = api.StepDone // the outcomes of its children are final
		for _, signal := range j.signals {
			signal.taken = signal.taken && (i == 0 || signal.record != s.record)
		}
	}
	for key, value := range j.status { // order-free: each on its own
		j.status[key] = statusValue{record: value.record}
	}
	j.steps, j.forgottenRun = j.steps[:from], j.lastRun
}

// checkBranches compares the failures, winners and status of a job with the
// model.
func (m *workflowWatch) checkBranches(v machine.View, j *workflowJob) {
	for _, s := range j.steps {
		step, _ := v.Step(j.at, s.index)
		isCaught := step.State == machine.StepCaught
		isTold := isCaught || s.state == api.StepCaught || s.winner != ""
		hasChanged := isCaught != (s.state == api.StepCaught) || step.ValueRecord != s.record
		if isTold && m.judges(PropertyBranchKept, "a told failure or winner never changes") && hasChanged {
			m.fail(PropertyBranchKept, j, "the step %s is %s with record %d, and the node has %+v", s.name, s.state, s.record, step)
		}
		if s.hasFailed() && (step.Failures != s.failures || (step.State == machine.StepFailed) != (s.state == api.StepFailed)) {
			m.fail(PropertyAttempts, j, "the step %s is %s after %d failures, and the node has %+v", s.name, s.state, s.failures, step)
		}
	}
	if want, ok := j.status[workflowStatusKey]; ok && v.StatusRecord(j.at, workflowStatusKey) != want.record {
		m.fail(PropertyStepKept, j, "its status is not that of version %d", want.version)
	}
}

// checkBranchAnswer judges an answer with a caught failure or a winner.
func (m *workflowWatch) checkBranchAnswer(j *workflowJob, s *workflowStep, told *api.Step) {
	hasOtherError := told.Error != nil && told.Error.Message != s.value
	hasOtherWinner := told.Winner != nil && (told.Winner.Name != s.winner || string(told.Value) != s.value)
	if told.State != s.state || hasOtherError || hasOtherWinner {
		m.fail(PropertyBranchKept, j, "it is told %+v, and the step is %s with %q and the winner %q", *told, s.state, s.value, s.winner)
	}
}

// checkOlderWorker judges a delivery to a receive without
// wire.FlagReceiveWorkflows.
func (m *workflowWatch) checkOlderWorker(x wire.Receipt) {
	j := m.jobs[op.Origin{Group: op.GroupID(x.GroupID), Partition: op.PartitionID(x.Partition), Sequence: op.Sequence(x.Sequence)}]
	if j == nil || !m.judges(PropertyBranchKept, "an older worker gets no job that it would misread") {
		return
	}
	if j.newerSince != 0 && op.DeliveryID(x.DeliveryID) > j.newerSince {
		m.fail(PropertyBranchKept, j, "an older worker gets delivery %x, and would misread its steps", x.DeliveryID)
	}
}

package actor

// This file has the part of workflowWatch that compares a node's complete state
// of a workflow with the model. That is slow, so after each op only the job
// that the op names is compared.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

var stepStates = map[string]workflows.StepState{
	api.StepBegun:    workflows.StepSpawning,
	api.StepSpawning: workflows.StepSpawning, api.StepWaiting: workflows.StepWaiting, api.StepRetrying: workflows.StepWaiting,
	api.StepFailed: workflows.StepFailed, api.StepDone: workflows.StepDone, api.StepTimedOut: workflows.StepTimedOut, api.StepCaught: workflows.StepCaught,
}

func (m *workflowWatch) checkRows(v machine.View, j *workflowJob) {
	if w, _ := v.Workflows().Workflow(j.at); !j.hasForgotten && w.Steps != len(j.steps)+len(j.signals)+len(j.status)+len(j.patches) {
		m.fail(PropertyStepKept, j, "it has %d rows for %d steps, %d signals and %d keys", w.Steps, len(j.steps), len(j.signals), len(j.status))
	}
	notes := v.Workflows().Notes(j.at)
	if notes.Restarts != j.restarts || notes.Arguments != j.arguments {
		m.fail(PropertyStepKept, j, "it has %d restarts and the arguments of record %d, not %d and %d", notes.Restarts, notes.Arguments, j.restarts, j.arguments)
	}
	if got := notes.NeedsNewerWorker; got != (j.newerSince != 0) {
		m.fail(PropertyBranchKept, j, "it needs a newer worker: %t, against the model", got)
	}
	if got := notes.GaveUp; got != (j.gaveUp && !j.wentOn) {
		m.fail(PropertyBranchKept, j, "it has given up: %t, against the model", got)
	}
	m.checkReplay(v, j)
	for _, s := range j.steps {
		m.checkStep(v, j, s)
	}
	for _, s := range j.signals {
		row, _ := v.Workflows().Step(j.at, int(s.offer)-1)
		if s.taken != (row.State != workflows.StepWaiting) || !s.taken && (row.Record != s.record || row.SetAside != s.isSetAside || row.Unasked != s.isUnasked) {
			m.fail(PropertySignalKept, j, "it has the signal %+v, and the node has %+v", *s, row)
		}
	}
	for _, key := range slices.Concat(sharedNames[:], []string{workflowStatusKey}) {
		want, isSet := j.status[key]
		if !isSet {
			continue
		}
		if row, _ := v.Workflows().Step(j.at, want.index); want.record == 0 || v.Workflows().StatusRecord(j.at, key) != want.record || row.Version != want.version {
			m.fail(PropertyStepKept, j, "its status %s is %+v, and the node has %+v", key, want, row)
		}
	}
}

func (m *workflowWatch) checkStep(v machine.View, j *workflowJob, s *workflowStep) {
	row, _ := v.Workflows().Step(j.at, s.index)
	awaitsDeadline := s.state == api.StepWaiting && m.now < s.deadline && s.deadline != noDeadline
	switch set := &row.Set; {
	case row.Kind != s.kind || row.State != stepStates[s.toldState()] || row.Forgotten || row.Question != s.isQuestion:
		m.fail(PropertyStepKept, j, "the step %s is %s, and the node has %+v", s.name, s.toldState(), row)
	case awaitsDeadline && row.Due+v.Delays().Downtime() != s.deadline:
		m.fail(PropertyWakeUp, j, "the step %s waits until %d, and not %d", s.name, row.Due+v.Delays().Downtime(), s.deadline)
	case set.Revision != s.revision, set.Cancelled != s.cancelled, set.Marked != s.marked, s.markRecord != 0 && set.MarkRecord != s.markRecord:
		m.fail(PropertyChildCounts, j, "the set %s has revision %d and %d marked children, and the node has %+v", s.name, s.revision, s.marked, *set)
	case s.isSet():
		m.checkOutcomes(v, j.at, s)
	}
}

// checkOutcomes compares the node's state of each child of set s with the
// model. It also checks that a child's id never changes once the set is final.
func (m *workflowWatch) checkOutcomes(v machine.View, parent op.Origin, s *workflowStep) {
	for got := range v.Workflows().Children(parent, s.index, 0) {
		child := s.children[got.Index]
		if child.canGoOn() && got.State != child.end || (got.State == wire.JobDone) != (child.end == wire.JobDone) {
			m.fail(PropertyChildCounts, child, "it is %v, and its parent is told %v", child.end, got.State)
		}
		if !s.isFinal() {
			continue
		}
		if told, ok := s.toldIDs[got.Index]; ok && told != got.ToldID {
			m.fail(PropertyStepKept, child, "its parent was told the id %v, and is now told %v", told, got.ToldID)
		}
		s.toldIDs[got.Index] = got.ToldID
	}
}

package actor

// This file has the part of workflowOperator that cancels and retries jobs in
// each situation, and judges the effect.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// situation is a change, and what it meets. Many last for milliseconds, so a
// random job at a random time is hardly ever in them.
type situation struct {
	change      inspect.QueryKind
	state       wire.JobState
	isRedriven  bool
	byFirstID   bool
	middleState wire.JobState // of a child that has living children
}

// triesPerSituation allows for a job that moves on before the change comes.
const triesPerSituation = 3

// changeUntried cancels or retries a job in a situation that this run has not
// tried enough.
func (k *workflowOperator) changeUntried(r *prng.Rand) {
	if len(k.changes) > 0 {
		return
	}
	for _, j := range k.w.workflows.open {
		at := oneOf(r, j.first, j.at)
		s := situation{oneOf(r, inspect.QueryCancel, inspect.QueryRetry), j.state, j.at != j.first, at != j.at, j.middleState()}
		tries := triesPerSituation
		// Cancels must leave enough jobs for the later situations.
		if s.change == inspect.QueryCancel && s.middleState != wire.JobRunning {
			s.middleState, tries = wire.JobAny, 0
			if s.byFirstID {
				tries = 1
			}
		}
		if k.tried[s] < tries {
			k.tried[s]++
			k.add(inspect.Query{Kind: s.change, Topic: j.queue, Jobs: &inspect.JobQuery{IDs: []wire.JobID{j.id(at)}}})
			return
		}
	}
}

// middleState returns the state of a child that has living children, or else
// JobAny. One that runs comes first.
func (j *workflowJob) middleState() (state wire.JobState) {
	lives := func(j *workflowJob) bool { return j.end == wire.JobAny }
	for _, child := range j.spawned {
		if state != wire.JobRunning && child.canGoOn() && slices.ContainsFunc(child.spawned, lives) {
			state = child.state
		}
	}
	return state
}

// expectedChange is a cancel or a retry of a living workflow, until the job is
// seen in a state that leaves it nothing to do. That must come before its OK.
type expectedChange struct {
	kind inspect.QueryKind
	job  *workflowJob // or nil
}

// expect is called when a query goes to the node that has the view.
func (m *workflowWatch) expect(v machine.View, q *inspect.Query) {
	m.expected = expectedChange{}
	if m.lost != "" || q.Kind != inspect.QueryCancel && q.Kind != inspect.QueryRetry {
		return
	}
	for _, j := range m.open {
		if id := q.Jobs.IDs[0]; id != j.id(j.first) && id != j.id(j.at) {
			continue
		}
		if w, _ := v.Workflow(j.at); w.Steps > 0 { // the node may be behind the model
			m.expected = expectedChange{q.Kind, j}
			m.expected.observe(j, new(j.view(v)))
		}
	}
}

func (e *expectedChange) observe(j *workflowJob, view *machine.JobView) {
	isDone := view.Cancelling || view.State.Ended() || e.kind == inspect.QueryRetry && view.State != wire.JobRetrying
	// Without steps, the first id no longer stands for the job.
	if j == e.job && (isDone || len(j.steps) == 0) {
		e.job = nil
	}
}

// checkChanged judges the query of expect, which has got an OK.
func (m *workflowWatch) checkChanged() {
	j := m.expected.job
	if m.judges(PropertyAsAsked, "a cancel or a retry has its effect") && j != nil && j.end == wire.JobAny {
		m.fail(PropertyAsAsked, j, "it is still %v after its cancel or retry; it began as sequence %d", j.state, j.first.Sequence)
	}
}

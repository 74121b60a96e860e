package machinesim

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// changes maps the names of a plan's actions to the workflow actions that they
// apply.
var changes = map[string]op.WorkflowAction{
	"save": op.WorkflowSave, "fail": op.WorkflowFail, "catch": op.WorkflowCatch, "give_up": op.WorkflowGiveUp, "status": op.WorkflowStatus,
	"spawn": op.WorkflowMark, "wait_set": op.WorkflowWaitSet, "cancel_child": op.WorkflowCancel, "sleep": op.WorkflowWaitTime,
	"wait_signal": op.WorkflowWaitSignal, "first": op.WorkflowWaitFirst, "suspend": op.WorkflowSuspend, "restart": op.WorkflowRestart,
	"restart_for_signals": op.WorkflowRestartForSignals, "begin": op.WorkflowBegin, "patch": op.WorkflowPatch, "diverge": op.WorkflowDiverge,
	"signal": op.WorkflowSignal, "skip_failed": op.WorkflowSkipFailed, "forget": op.WorkflowForget, "proceed": op.WorkflowProceed, "wake": op.WorkflowWake,
}

// stepName returns a random name for a step of the given kind. Rarely it
// returns a name that all kinds share, to provoke a conflict.
func (l *Leader) stepName(kind string) []byte {
	if l.rand.Bool(30) {
		return []byte("shared")
	}
	return fmt.Append(nil, kind, l.rand.Weighted(4, 2, 1))
}

// oldStep tries a few random step names of the given kinds, until it finds one
// that job j has. If exists is false, name is the last one that it tried.
func (l *Leader) oldStep(j *job, kinds ...string) (name []byte, exists bool) {
	for try := 0; try < 8 && !exists; try++ {
		name = l.stepName(oneOf(l.rand, kinds...))
		_, exists = l.view.Workflows().FindStep(j.Origin, name)
	}
	return name, exists
}

// step fills in a worker's change c with random details, and applies it. The
// worker follows no program, so the change may be invalid for the job's steps.
func (l *Leader) step(j *job, c op.WorkflowChange) {
	r := l.rand
	hold, check := oneOf(r, 0, op.WorkflowHold), oneOf(r, 0, 0, op.WorkflowCheck, op.WorkflowCheck, op.WorkflowCheck|op.WorkflowSetAside)
	c.Checked = l.uses("checked")
	switch c.Action {
	case op.WorkflowSave:
		c.Name, c.Value = l.stepName("step"), oneOf(r, nil, l.name())
	case op.WorkflowFail:
		c.Name, c.Value = l.stepName("step"), l.name()
		c.Retries = uint64(joboption.RetriesIn(stage.JobOptions{HasAttempts: r.Bool(700), Attempts: r.Range(0, 2)}.Headers()))
	case op.WorkflowCatch, op.WorkflowGiveUp:
		c.Name, _ = l.oldStep(j, "step", "set")
		c.Revision = uint32(r.Weighted(3, 1))
	case op.WorkflowStatus:
		c.Name, c.StatusVersion, c.Value = l.name(), uint32(r.Intn(3)), oneOf(r, nil, l.name())
	case op.WorkflowMark:
		l.spawn(&c)
	case op.WorkflowCancel:
		c.Name, _ = l.oldStep(j, "set")
	case op.WorkflowWaitSet:
		c.Name, _ = l.oldStep(j, "set")
		c.Flags = hold | oneOf(r, 0, op.WorkflowAllowFailures)
	case op.WorkflowWaitTime:
		c.Name, c.Flags, c.Millis = l.stepName("sleep"), hold, l.millis()-1
	case op.WorkflowWaitSignal:
		c.Name, c.Signal = l.stepName("wait"), l.name()
		c.Flags, c.Millis = hold|check, oneOf(r, op.NoTimeout, l.millis(), l.millis()-1)
	case op.WorkflowWaitFirst:
		c.Name, c.Flags, c.Millis = l.stepName("first"), hold|check, oneOf(r, op.NoTimeout, l.millis(), l.millis()-1)
		for range r.Range(1, 4) {
			if set, exists := l.oldStep(j, "set"); exists && r.Bool(600) {
				c.Value = fmt.Appendf(c.Value, "%s\n", set)
			} else {
				c.Value = fmt.Appendf(c.Value, "\t%s\n", l.name())
			}
		}
	case op.WorkflowSuspend:
		for range r.Range(1, 3) {
			name, _ := l.oldStep(j, "set", "sleep", "wait", "first")
			c.Value = fmt.Appendf(c.Value, "%s\n", name)
		}
	case op.WorkflowRestart:
		c.Value = oneOf(r, nil, l.name())
	case op.WorkflowPatch:
		c.Name, c.Value, c.Checked = l.name(), fmt.Append(nil, r.Bool(500)), true
	case op.WorkflowDiverge:
		c.WorkerVersion, c.Value, c.Millis, c.Checked = l.name(), l.name(), 1000, false
	default:
		c.Checked = false
	}
	if l.uses("no room") && r.Bool(100) {
		c.Flags |= op.WorkflowNoRoom
	}
	if l.Plan.Knob("facts") != 0 && r.Bool(700) {
		l.addFacts(&c)
	}
	l.writeBefore(j, &c)
	setsAside := c.Flags & op.WorkflowSetAside
	c.Flags &^= setsAside // only a signal that was offered can be set aside
	res := l.change(c, op.Op{})
	told := res.Workflow
	if c.Question && res.StepRecord.Present {
		answer := op.WorkflowChange{Action: op.WorkflowSignal, Job: c.Job, Name: c.Signal}
		answer.Question, answer.Opening = true, res.StepRecord.Sequence
		l.answers = append(l.answers, answer)
	}

	// Often continue with the request that a task library would send next.
	next := op.WorkflowChange{Job: c.Job, Delivery: c.Delivery, Millis: op.NoTimeout}
	switch {
	case r.Bool(400):
	case told.Offer != 0:
		c.Offer, c.Flags = told.Offer, c.Flags|setsAside
		l.change(c, op.Op{})
	case told.State == workflows.StepFailed:
		next.Action = op.WorkflowCatch
	case told.State == workflows.StepCaught:
		next.Action = op.WorkflowGiveUp
	case c.Action == op.WorkflowMark:
		next.Action = oneOf(r, op.WorkflowWaitSet, op.WorkflowWaitFirst, op.WorkflowMark)
	}
	if next.Action != 0 {
		l.step(j, next)
	}
}

// addFacts adds facts (data that a replay compares) to change c. It may also
// turn a save or a failure into the start of a step, or a wait for a signal
// into a question.
func (l *Leader) addFacts(c *op.WorkflowChange) {
	switch c.Action {
	case op.WorkflowSave, op.WorkflowFail:
		if l.rand.Bool(400) {
			c.Action, c.Value, c.Retries = op.WorkflowBeginStep, nil, 0
		}
	case op.WorkflowWaitSignal:
		c.Question = l.rand.Bool(700)
	case op.WorkflowWaitTime, op.WorkflowWaitFirst:
	default:
		return
	}
	c.Facts, c.Checked = fmt.Append(nil, l.rand.Intn(1000)), true
}

// spawn publishes up to three children of a set. It turns c into the mark that
// follows them, which usually also seals the set.
func (l *Leader) spawn(c *op.WorkflowChange) {
	c.Name = l.stepName("set")
	g, _ := l.view.DefaultGroup(l.queues[stage.SumText(string(c.Name))%uint64(len(l.queues))].Topic)
	for range oneOf(l.rand, 0, 1, 1, 1, 2, 3) {
		child, spawn := l.newJob(g), *c
		latest, _ := joboption.LatestStart(child.Headers, l.wall())
		spawn.Action, spawn.Millis = op.WorkflowSpawn, latest-min(latest, l.wall())
		spawn.SharesStream = l.hasStreams() && l.rand.Bool(700)
		l.change(spawn, child)
		c.Index++
	}
	c.Flags, c.Value = oneOf(l.rand, 0, op.WorkflowSeal, op.WorkflowSeal, op.WorkflowSeal), oneOf(l.rand, nil, l.name())
}

// operate applies an operator's change of a workflow.
func (l *Leader) operate(a op.WorkflowAction) {
	if a == op.WorkflowSignal && len(l.answers) > 0 && l.rand.Bool(600) {
		l.answer()
		return
	}
	j := l.pick(func(j *job) bool {
		if a == op.WorkflowSkipFailed || a == op.WorkflowForget {
			return l.isDead(j)
		}
		return l.lookUp(j).State == wire.JobSuspended || l.entry(j).State == machine.DeliveryOut
	})
	if j == nil || !l.hasWorkflows() {
		return
	}
	c := op.WorkflowChange{Action: a, Job: j.Origin}
	switch a {
	case op.WorkflowSignal:
		c.Name, c.Value, c.ID = l.name(), fmt.Append(nil, l.rand.Uint64()), oneOf[uint64](l.rand, 0, 0, 1, 2)
	case op.WorkflowForget:
		c.Name, _ = l.oldStep(j, "step", "set", "sleep", "wait", "first")
	default:
	}
	l.change(c, op.Op{})
}

// answer sends an answer to one of the most recent questions, by its id. The
// question may already be closed.
func (l *Leader) answer() {
	c := l.answers[max(len(l.answers)-1-l.rand.Weighted(6, 2, 1, 1), 0)]
	c.Value = fmt.Append(nil, l.rand.Uint64())
	if l.rand.Bool(500) { // give it a signal id that no other question uses
		c.ID = uint64(c.Opening)<<8 + l.rand.Uint64n(2)
	}
	l.change(c, op.Op{})
}

package machine

// This file passes ops and events on to package workflows. host.go is the way
// back.

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// hasWorkflows reports whether the jobs of a group can be workflows or
// children. g may be nil.
func (m *Machine) hasWorkflows(g *group) bool {
	return g != nil && m.settings.Version >= feature.Workflows && wire.IsDefaultGroup(g.name) && !g.topic.IsTwin()
}

// job and ledgerEntry.job name a job as package workflows does.
func (g *group) job(p op.PartitionID, seq op.Sequence) op.Origin {
	return op.Origin{Group: g.id, Partition: p, Sequence: seq}
}

func (e *ledgerEntry) job() op.Origin {
	return op.Origin{Group: e.group, Partition: e.partition, Sequence: e.seq}
}

// changeWorkflow applies a Workflow, or a Publish of a child or a hook.
func (m *Machine) changeWorkflow(o *op.Op, res *Result) {
	c := o.WorkflowChange()
	if c.Action == op.WorkflowRestore {
		m.addBackupAge(c.Millis)
	}
	m.appended = *res
	m.answer(m.workflows.Apply(o, c), res)
}

// answer makes the op's result of what package workflows has returned, and of
// what it has appended. The host cannot write to res itself, because that would
// move the result of every op to the heap.
func (m *Machine) answer(r workflows.Result, res *Result) {
	switch *res = m.appended; {
	case res.Code != wire.CodeOK: // the publish of a child or a hook was refused
	case r.Code != wire.CodeOK:
		*res = Result{Code: r.Code, Message: r.Message, Workflow: r.Workflow}
	default:
		res.Workflow, res.Cancelled, res.Count = r.Workflow, r.Cancelled, r.Count
		res.Deduplicated = res.Deduplicated || r.Deduplicated
	}
}

// addBackupAge lets waits count the age of a restored backup. Delay time stays,
// because a restore keeps the delays that were left.
func (m *Machine) addBackupAge(millis uint64) {
	m.delays.credited += op.LogMillis(min(millis, wire.MaxLongDelayMillis+1))

	// The timers of subqueues are in delay time, and would now be late.
	for _, g := range m.groups.byID {
		if g == nil || g.shared == nil || g.shared.tally.subqueues == 0 {
			continue
		}
		for p := range op.PartitionID(g.partitions) {
			if l := g.shared.queueIndex(p); l != nil {
				l.subqueues.stale = len(l.subqueues.all)
			}
		}
	}
}

// restartsForSignals reports whether an ack must not end its job. res is then
// the answer.
func (m *Machine) restartsForSignals(job op.Origin, res *Result) bool {
	if !m.workflows.HasLane(job.Group, job.Partition) {
		return false
	}
	r, restarts := m.workflows.RestartForSignals(job)
	if restarts {
		m.appended = *res
		m.answer(r, res)
	}
	return restarts
}

// keepOutcome gives a parent the result or the error of a child that o has
// ended.
func (m *Machine) keepOutcome(g *group, o *op.Op, result []byte, res *Result) {
	if m.workflows.HasLane(g.id, o.Partition) {
		m.appended.StepRecord = res.StepRecord
		m.workflows.KeepOutcome(g.job(o.Partition, o.Sequence), o.Timestamp, result)
		res.StepRecord = m.appended.StepRecord
	}
}

// stepBackoff reports whether steps have counted the failure of an entry's
// delivery, and returns what is left of their longest backoff.
func (m *Machine) stepBackoff(e *ledgerEntry) (backoff op.LogMillis, isCounted bool) {
	if !m.workflows.HasLane(e.group, e.partition) {
		return 0, false
	}
	return m.workflows.StepBackoff(e.job(), e.delivery)
}

// nextInWorkflow returns the first job from a sequence on that is a workflow, a
// child or a hook, or 0.
func (m *Machine) nextInWorkflow(g *group, p op.PartitionID, from op.Sequence) op.Sequence {
	if !m.workflows.HasLane(g.id, p) {
		return 0
	}
	return m.workflows.NextInWorkflow(g.job(p, from))
}

// wokeAt returns when a job came due after its last suspension, if it has had
// one. That time lies ahead while the job sleeps.
func (m *Machine) wokeAt(e *ledgerEntry) (retryTime, bool) {
	if e.wasSuspended() || !m.workflows.HasLane(e.group, e.partition) {
		return e.retryAt(), e.wasSuspended()
	}
	at, hasSlept := m.workflows.WokeAt(e.job())
	return retryTime(at), hasSlept
}

// stopsRedrive reports whether a Redrive or a Move would start a member of a
// cancelled tree. That job is then cancelled.
func (m *Machine) stopsRedrive(o *op.Op) bool {
	g, _ := m.findOrigin(o)
	if g == nil || m.settings.Version < feature.TreeCancels {
		return false
	}
	return m.workflows.StopsRedrive(o.Origin, g.ends(o.Origin.Partition).isCancelledDead(o.Origin.Sequence))
}

// changeOverrides changes the settings of g, or those of the topic whose
// default group it is. g may be nil.
func (m *Machine) changeOverrides(g *group, settings *op.Overrides, changed op.Overrides) {
	if !m.hasWorkflows(g) || m.settings.Version < feature.KeptSteps {
		*settings = changed
		return
	}
	before, beforeInHistory := m.keepFinished(g), m.keepInHistory(g)
	*settings = changed
	m.noteLimit(g)
	if m.keepFinished(g) != before || m.keepInHistory(g) != beforeInHistory {
		m.workflows.Replan(g.id)
	}
}

// noteLimit tells package workflows whether a group has max_started. A replay
// of the metadata log leaves that to the checkpoint.
func (m *Machine) noteLimit(g *group) {
	if m.hasWorkflows(g) && m.settings.Version >= feature.MaxStarted && !m.metadataOnly {
		m.workflows.NoteLimit(g.id, m.ownSetting(g, op.SettingMaxStarted) != 0)
	}
}

package machine

// This file is where jobs end. Whatever must follow an end belongs here.
//
// An op that settles jobs calls endJobs: an ack, a move, a cancel, a dead
// letter, a purge, an expiry, or the skip of another group's job. A reset or a
// deletion may end millions, too many to visit in one op. So those two tell
// each jobTable once, and leave workflows and children to sweeps. The Skip ops
// of a reset to a time come after that.

import (
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// endStates has how each kind of end appears in a history, and to a workflow.
// A buried job has no letter to redrive, so its workflow cannot go on.
var endStates = [...]struct{ inHistory, inWorkflow wire.JobState }{
	endCancelled: {wire.JobCancelled, wire.JobCancelled},
	endDead:      {wire.JobDead, wire.JobDead},
	endBuried:    {wire.JobDead, wire.JobCancelled},
	endDone:      {wire.JobDone, wire.JobDone},
	endSkipped:   {wire.JobForgotten, wire.JobCancelled},
}

// endJobs ends the jobs from first to last, which the caller has just settled
// and counted. No subqueue is open. It does nothing in a partitioned group.
// Only the last of them may be a workflow or a child (nextInWorkflow).
func (m *Machine) endJobs(g *group, p op.PartitionID, kind endSet, first, last op.Sequence, cause endCause) {
	m.workflows.Streams.Wake(workflows.JobRange{First: g.job(p, first), Last: g.job(p, last)})
	if m.history.HasTerms {
		m.history.RecordEnd(g.job(p, first), last, endStates[kind].inHistory, cause.reason())
	}
	if m.names.Jobs > 0 {
		m.freeNames(g, p, first, last)
	}
	if e := g.ends(p); e != nil && (e.isException(kind, first) || cause == causeResultDropped) {
		m.recordEnd(g, p, kind, first, last, cause)
	}
	if m.workflows.HasLane(g.id, p) {
		m.workflows.EndJob(g.job(p, last), endStates[kind].inWorkflow, cause.reason())
	}
}

// endDeadJob is endJobs for a job that a DeadLetter has settled. a is
// absent if the job was a dead letter already.
func (m *Machine) endDeadJob(g *group, o *op.Op, a *Append, d death) {
	if !a.Present {
		m.endJobs(g, o.Partition, endBuried, o.Sequence, o.Sequence, d.cause)
	} else if m.keepsEnds(g) {
		m.endJobs(g, o.Partition, endDead, o.Sequence, o.Sequence, d.cause)
		m.keepDeadName(g, JobPlace{o.Partition, o.Sequence}, d.name)
		job := g.job(o.Partition, o.Sequence)
		if m.workflows.HasLane(g.id, o.Partition) {
			m.workflows.NoteFormerName(job, hashOfAnyName(d.name))
		}
		t, _ := m.topics.find(a.Topic)
		g.ends(o.Partition).setLetter(o.Sequence, Letter{Topic: a.Topic, Partition: a.Partition, Sequence: a.Sequence, Serial: t.serial})
		if m.hasWorkflows(g) && joboption.OnDead.In(o.Headers) != nil {
			m.workflows.HookDeath(job, d.cause.reason(), g.ends(o.Partition).letter(o.Sequence))
		}
	}
}

// endJobsByReset ends all jobs of a partition whose cursor was reset. Those
// from its next on begin again.
func (m *Machine) endJobsByReset(g *group, p op.PartitionID) {
	m.workflows.Streams.Wake(workflows.WholeGroup(g.id))
	m.workflows.CloseLane(g.id, p)
	for _, t := range g.tables() {
		if t.reset != nil {
			t.reset(m, g, p)
		}
	}
}

// endJobsByDeletion ends all jobs of a group that is deleted, alone or with its
// topic.
func (m *Machine) endJobsByDeletion(g *group) {
	m.workflows.Streams.Wake(workflows.WholeGroup(g.id))
	for p := range op.PartitionID(g.partitions) {
		m.workflows.CloseLane(g.id, p)
	}
	m.workflows.NoteLimit(g.id, false)
	for _, t := range g.tables() {
		if t.remove != nil {
			t.remove(m, g)
		}
	}
}

// noteDying follows the last failure of a job. That is no end yet, because a
// late ack still counts. But the job gives up its name at once, so that the
// next one need not wait for the dead letter.
func (m *Machine) noteDying(g *group, e *ledgerEntry) {
	if e.marks&markCancelled != 0 && m.workflows.MayHaveOnCancel(e.job()) {
		return // this op ends it as cancelled, and its hook needs the name
	}
	if m.keepsCauses(g) {
		var buf nameBuffer
		d := m.deathOf(g, e, &buf)
		m.changeEnds(g, e.partition, func(ends *ends) { ends.setCause(e.seq, d.cause) })
		m.keepDeadName(g, JobPlace{e.partition, e.seq}, d.name)
	}
	m.freeNames(g, e.partition, e.seq, e.seq)
}

// forgetDying undoes the notes of noteDying for an entry that is settled.
func (m *Machine) forgetDying(g *group, e *ledgerEntry) {
	if e.state == DeliveryDead && m.keepsCauses(g) {
		m.changeEnds(g, e.partition, func(ends *ends) {
			ends.setCause(e.seq, 0)
			ends.forgetName(e.seq)
		})
	}
}

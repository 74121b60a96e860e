package machine

// This file has what if_running adds to names (jobs.md, "Joining and
// cancelling"). Since version 7.

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// TextNameTaken refuses the retry of a job that was published with if_running.
const TextNameTaken = "the job cannot take its name back, because a living job has it: wait for that job's end, or cancel it"

const (
	// namedJobsMax bounds the jobs of a name that one publish looks at. Apply
	// depends on it.
	namedJobsMax = 64
	textLongLine = "a publish cancels at most 64 jobs of its name, and more were retried: cancel them by that name first"

	// behindCancel takes the place of a partition in setOnHold if a job also
	// waits for the on_cancel hooks of its name.
	behindCancel = behindLine - 1
)

// jobsOfName returns all jobs of a name, or else more than namedJobsMax. Those
// that have run come first.
func (m *Machine) jobsOfName(g *group, name []byte) []JobPlace {
	published := m.jobsNamed(g, name)
	jobs := append([]JobPlace{published.Started}, m.View().JobsRetried(g.id, string(name), namedJobsMax+1)...)
	return slices.DeleteFunc(append(jobs, published.Unstarted), func(job JobPlace) bool { return job.Sequence == 0 })
}

// LivingJob returns the job of a name that a publish would join, in a shared
// group that exists. One that is cancelled and still runs does not count: it
// would take no signal.
func (v View) LivingJob(id op.GroupID, name []byte) (op.Origin, bool) {
	return v.m.livingJob(v.m.groups.find(id), name, 0)
}

// livingJob is LivingJob without the jobs that are overdue at the time wall.
func (m *Machine) livingJob(g *group, name []byte, wall uint64) (op.Origin, bool) {
	v := m.View()
	for _, job := range m.jobsOfName(g, name) {
		if d, _ := v.Delivery(g.id, job.Partition, job.Sequence); !v.IsCancelled(g.id, d.Delivery) && !m.isOverdue(g, job, wall) {
			return g.job(job.Partition, job.Sequence), true
		}
	}
	return op.Origin{Group: g.id}, false
}

// NameIsTaken reports whether a living job has the name of a dead one.
func (v View) NameIsTaken(dead op.Origin) bool {
	var buf nameBuffer
	_, taken := v.LivingJob(dead.Group, v.m.groups.find(dead.Group).ends(dead.Partition).deadName(dead.Sequence, &buf))
	return taken
}

// claimIfRunning is claimName for a Publish with if_running.
func (m *Machine) claimIfRunning(t *topic, o *op.Op, w uint32, res *Result) bool {
	g, joins := m.defaultGroup(t), string(joboption.IfRunning.In(o.Headers)) == joboption.Join
	if job, lives := m.livingJob(g, o.Name, o.Timestamp); lives && joins {
		if m.signalPublished(o, job, res) {
			m.keepJob(t, o, w, JobPlace{job.Partition, job.Sequence}, res)
		}
		return false
	}
	jobs := m.jobsOfName(g, o.Name)
	if !m.admitsSuccessor(o, len(jobs), res) {
		return false
	}
	m.work.Visit(jobVisits * len(jobs))
	waits := !joins
	for _, job := range slices.Backward(jobs) {
		if joins && m.isOverdue(g, job, o.Timestamp) {
			m.endOverdue(g, job) // it has never run, so the new job need not wait for its hook
			continue
		}
		m.cancelAffected(g, job.Partition, job.Sequence, wire.JobReasonCancelled)
		waits = true
	}

	seq := m.topics.lastSeq(o.Topic, o.Partition) + 1
	m.changeNames(g, o.Partition, func(n *names) {
		n.index(seq, o.Name, 0, (*pairSet).Add, 1)
		if waits {
			g.holds(o.Partition).add(holdForName, seq, behindCancel)
		}
	})
	m.takeTurns(g, o.Name)
	return true
}

// admitsSuccessor reports whether such a Publish may cancel so many jobs and
// store its own. Otherwise it refuses.
func (m *Machine) admitsSuccessor(o *op.Op, cancels int, res *Result) bool {
	switch {
	case cancels > namedJobsMax:
		res.refuse(wire.CodeMutationNotPackable, textLongLine)
	case cancels > 0 && m.ends.ahead >= AheadMax:
		res.refuse(wire.CodeQuotaExceeded, textAheadMax)
	case !m.names.hasRoom(o.Name, false):
		res.refuse(wire.CodeQuotaExceeded, textNamesMax)
	case o.WorkflowChange().Flags&op.WorkflowNoRoom != 0: // nothing else refuses the first signal of a job
		res.refuse(wire.CodeMutationNotPackable, TextWorkflowRoom)
	}
	return res.Code == wire.CodeOK
}

// signalPublished gives a job the signal of a Publish with a name, if that has
// one. It returns false after a refusal.
func (m *Machine) signalPublished(o *op.Op, job op.Origin, res *Result) bool {
	if len(o.Workflow) == 0 {
		return true
	}
	c := o.WorkflowChange()
	c.Job = job
	m.appended = *res
	m.answer(m.workflows.Signal(c), res)
	if res.Code != wire.CodeOK {
		// A producer repeats a PUB that exceeds a quota, so one full workflow
		// would hold up the jobs of all other names.
		res.Code = wire.CodeMutationNotPackable
	}
	return res.Code == wire.CodeOK
}

// FollowsCancel reports whether if_running holds a job back, until cancelled
// jobs of its name and their hooks have ended.
func (v View) FollowsCancel(id op.GroupID, job JobPlace) bool {
	seq, behind := v.m.groups.find(id).holds(job.Partition).nextFor(holdForName, job.Sequence)
	return seq == job.Sequence && behind == behindCancel
}

// awaitsHook reports whether a job of a name is on hold for an on_cancel hook.
func (m *Machine) awaitsHook(g *group, job JobPlace, name []byte) bool {
	return m.View().FollowsCancel(g.id, job) && m.workflows.HasHookNamed(g.id, hashName(name))
}

// releaseAfterHook lets a job start that has waited for a hook of its name.
func (m *Machine) releaseAfterHook(g *group, hash uint64) {
	m.work.Visit(len(g.shared.names) / pairsPerVisit)
	for p, n := range g.shared.names {
		if n == nil {
			continue
		}
		for x := range n.sets[setHashes].From(hash) {
			if x.Key != hash {
				break
			}
			var buf nameBuffer
			job := op.Origin{Group: g.id, Partition: op.PartitionID(p), Sequence: op.Sequence(x.Value)}
			m.takeTurns(g, n.nameOf(job.Sequence, &buf))
			m.workflows.Affected = append(m.workflows.Affected, AffectedJob{Job: job, Effect: EffectReleased})
		}
	}
}

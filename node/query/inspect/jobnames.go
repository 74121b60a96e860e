package inspect

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// retriedMax limits the retried jobs that one lookup by name returns.
const retriedMax = 250

// LookUpName asks for the jobs that have a name.
type LookUpName struct {
	In
	Name      string
	ForSignal bool // ask for the jobs to which a signal for the name goes
}

// Answer lists the newer published job first, and retried jobs last. It reads
// no records.
func (q LookUpName) Answer(s *State, a *[]JobInfo) {
	g := &s.group
	jobs := s.view.Names().JobsNamed(g.ID, q.Name)
	retried := s.view.Names().JobsRetried(g.ID, q.Name, retriedMax)
	if q.ForSignal && s.view.Names().FollowsCancel(g.ID, jobs.Unstarted) { // the earlier jobs are being cancelled, so signal only the new one
		jobs.Started, retried = machine.JobPlace{}, nil
	}
	for _, at := range append([]machine.JobPlace{jobs.Unstarted, jobs.Started}, retried...) {
		if at.Sequence != 0 {
			*a = append(*a, s.Job(g, s.view.JobID(g.Tag, g.Topic, at.Partition, at.Sequence)))
		}
	}
	if len(*a) == 0 {
		q.answerFormerName(s, a)
	}
}

// answerFormerName answers a lookup of a name that no job currently has. For a
// signal, it returns the workflow that lost the name in a retry, if there is
// one. Other requests get an error, because programs take that error to mean
// that the name is free.
func (q LookUpName) answerFormerName(s *State, a *[]JobInfo) {
	g := &s.group
	retried, isRetried := s.view.Workflows().FormerlyNamed(g.ID, q.Name, workflows.WorkflowLiving)
	dead, isDead := s.view.Workflows().FormerlyNamed(g.ID, q.Name, workflows.WorkflowDead)
	why := "a job gives up its name when it ends, and is then found by its id"
	switch {
	case isRetried && q.ForSignal:
		*a = append(*a, s.Job(g, g.JobID(retried)))
		return
	case isRetried:
		why = "the job that had it has died, and goes on without it as " + g.JobID(retried).String() + ": use that id"
	case isDead:
		why = "the job that had it is dead: use its id, " + g.JobID(dead).String()
	}
	s.Refuse(wire.CodeUnknownJob, "no job of the queue has this name now: "+why)
}

// predecessor returns the job that blocks the job seq because it has the same
// name.
func (s *sharedStall) predecessor(seq op.Sequence, name string) machine.JobPlace {
	jobs := s.view.Names().JobsNamed(s.group.ID, name)
	retried := s.view.Names().JobsRetried(s.group.ID, name, 1)
	switch {
	case jobs.Started.Sequence != 0:
		return jobs.Started
	case len(retried) > 0 && retried[0] != machine.JobPlace{Partition: s.part, Sequence: seq}:
		return retried[0]
	}
	return jobs.Unstarted // the blocking job was given back before a handler saw it, so it counts as unstarted
}

// behindName explains why the job seq is blocked by another job with the same
// name.
func (s *sharedStall) behindName(seq op.Sequence) (Hold, string) {
	name := s.view.Names().Of(s.group.ID, s.part, seq)
	before := s.predecessor(seq, name)
	s.x.BlockedBy = 0
	if before == (machine.JobPlace{Partition: s.part, Sequence: seq}) && s.view.Names().FollowsCancel(s.group.ID, before) {
		return HoldBlocked, s.message(seq) + " cannot start before the on_cancel hook of a cancelled job with the same name has ended"
	}
	if before.Partition == s.part {
		s.x.BlockedBy = api.Uint64(before.Sequence)
	}
	// The text omits the job's name, because a caller who may ask for an
	// explanation may lack the permission to read what publishers have written.
	same := "with the same name"
	if wire.IsScheduleJobName(name) {
		same = "of the same schedule"
	}
	return HoldBlocked, s.message(seq) + " cannot start before the job " + same + " has ended: it is due" + s.behind(before.Partition, before.Sequence)
}

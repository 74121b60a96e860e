package inspect

// This file names the jobs that count towards max_started.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	inProgressShown = 20   // the most in-progress jobs that an explanation lists
	inProgressSeen  = 1024 // the most jobs that are examined to find them
)

// inProgress describes the group's use of max_started, or returns nil if the
// group has no such limit.
func (s *sharedStall) inProgress() *api.InProgress {
	limit := s.valueFor(&s.group, op.SettingMaxStarted)
	if limit == 0 {
		return nil
	}
	id, now, replays := s.group.ID, s.source.LogTime(), s.view.Workflows()
	limits := s.view.Budgets().Limits(id, now)
	all := &api.InProgress{Limit: int(limit), Count: limits.InProgress, Exempt: limits.Exempt}

	seen := 0
	hasRoom := func() bool { return len(all.Jobs) < inProgressShown && seen < inProgressSeen }
	add := func(p op.PartitionID, seq op.Sequence, state string) {
		if !replays.IsExempt(op.Origin{Group: id, Partition: p, Sequence: seq}) {
			job := s.view.JobID(s.sessions.JobTag(s.group.Topic), s.group.Topic, p, seq)
			all.Jobs = append(all.Jobs, api.JobInProgress{Job: job.String(), State: state})
		}
	}
	// Diverged (held) workflows come first, because they stay in progress until
	// somebody acts.
	for p := range op.PartitionID(s.group.Partitions) {
		for seq := replays.NextHeld(id, p, 1); seq != 0 && hasRoom(); seq = replays.NextHeld(id, p, seq+1) {
			seen++
			add(p, seq, wire.JobHeld.String())
		}
	}
	for p := range op.PartitionID(s.group.Partitions) {
		for d, ok := s.view.NextDelivery(id, p, 0); ok && hasRoom(); d, ok = s.view.NextDelivery(id, p, d.Sequence) {
			seen++
			if replays.NextHeld(id, p, d.Sequence) != d.Sequence {
				job, _ := s.view.Job(id, p, d.Sequence, now)
				add(p, d.Sequence, job.Reported().String())
			}
		}
	}
	s.view.Work().Visit(int(s.group.Partitions) + seen)
	return all
}

// sizeInProgress returns about how much memory p takes in an answer.
func sizeInProgress(p *api.InProgress) int {
	if p == nil {
		return 0
	}
	return len(p.Jobs) * 64
}

// whyNoneStarts returns a sentence that says that max_started is reached, and
// when a job stops counting towards it.
func (s *sharedStall) whyNoneStarts() string {
	count := s.view.Budgets().Limits(s.group.ID, s.source.LogTime()).InProgress
	why := s.limits(op.SettingMaxStarted) + " is reached, with " + counted(uint64(count), "job") + " in progress"
	if held := s.view.Workflows().HeldJobs(s.group.ID); held > 0 {
		return why + "; a held workflow counts too, until you fix its code or cancel it"
	}
	return why + "; a job counts until it has ended, also while it is suspended or waits for a retry"
}

// startedNote returns a note that max_started is also reached, for appending to
// the stall reason hold. It returns "" if that does not apply.
func (s *sharedStall) startedNote(hold Hold) string {
	if p := s.x.InProgress; p == nil || p.Count < p.Limit || s.counts.Ready == 0 || hold == holdStartedLimit {
		return ""
	}
	return "; also, no new job starts, because " + s.whyNoneStarts()
}

// exemptWarning returns a warning if some workflows of the group do not count
// towards max_started, or "". A group of 0 stands for the default group of
// topic.
func (i *Inspector) exemptWarning(topic op.TopicID, group op.GroupID) string {
	if t, _ := i.view.Topic(topic); group == 0 {
		g, _ := i.view.DefaultGroup(t.Name)
		group = g.ID
	}
	if i.view.Budgets().Limits(group, i.source.LogTime()).Exempt == 0 {
		return ""
	}
	return "max_started does not count some older workflows, because they have children in a queue with max_started; " +
		"new workflows cannot have such children, so move the children to a queue without max_started"
}

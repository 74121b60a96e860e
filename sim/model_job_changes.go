package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// This file adds cancels and retries to jobModel (jobs.md). The model treats a
// cancelled job as settled, so checkLease reports it if it starts again.

// changeJobs updates the model for a Cancel or a Retry op, and checks how many
// jobs the op has changed. The simulated operator retries delayed jobs only in
// a queue with a single group.
func (q *queueWatch) changeJobs(v machine.View, m *jobModel, o *op.Op, res *machine.Result) {
	_, _, now := v.Applied()
	m.looksUp = true
	changed := uint64(0)
	for n := range o.Jobs() {
		i := int(o.JobAt(n)) - 1
		switch j := &m.jobs[i]; {
		case !m.isSelected(v, i, o.OnlyState):
			continue
		case o.Kind == op.KindRetry && j.state == jobFresh:
			q.w.Coverage.Reach("sim.delayed_job_retried")
			q.endDelay(v, m.group.topic, m.partition, i)
		case o.Kind == op.KindRetry && j.state == jobWaiting:
			q.w.Coverage.Reach("sim.job_retried")
			j.until = now
			q.w.Rec.Jobs.Retried = append(q.w.Rec.Jobs.Retried, m.group.job(m.partition, o.JobAt(n)))
		case j.cancelled:
			continue
		case j.state == jobInFlight:
			j.cancelled = true
			m.group.topic.CancelledAt[uint64(j.delivery)] = q.w.Now
		default:
			q.w.Coverage.Reach("sim.job_cancelled")
			q.endCancelled(v, m, i)
			q.freeDelay(v, m.group, m.partition, i)
		}
		changed++
	}
	if changed != res.Count {
		m.fail(checker.PropertyJobEnds, int(o.JobAt(0))-1, "the op %v has changed %d jobs, and %d in the model", o.Kind, res.Count, changed)
	}
}

// isSelected reports whether job i was in the state that a Cancel or a Retry
// selects. The model cannot always tell a ready job from a blocked one, so for
// those two states it relies on whether the state machine has cancelled the
// job.
func (m *jobModel) isSelected(v machine.View, i int, state wire.JobState) bool {
	_, _, now := v.Applied()
	j := &m.jobs[i]
	switch {
	case j.state >= jobDying || state == wire.JobAny:
		return j.state < jobDying
	case !slices.Contains(lookupStates[j.state], state):
		return false
	case state == wire.JobReady || state == wire.JobBlocked:
		return m.isDue(i, now, v.Delays().Downtime()) && v.Settled(m.group.id, m.partition, op.Sequence(i+1))
	}
	return state == wire.JobRunning || !m.isDue(i, now, v.Delays().Downtime())
}

func (q *queueWatch) endCancelled(v machine.View, m *jobModel, i int) {
	q.drop(m.group, m.partition, op.Sequence(i+1), op.Sequence(i+1))
	m.noteEnd(v, i, wire.JobCancelled)
	m.jobs[i].reason = wire.JobReasonCancelled
}

// freeDelay ends the delay of job i, which g has dropped, if no other group
// waits for the job. A group that is created later may then get the job
// immediately.
func (q *queueWatch) freeDelay(v machine.View, g *queueGroup, p op.PartitionID, i int) {
	_, _, now := v.Applied()
	group, _ := v.Group(g.id)
	seq, message := op.Sequence(i+1), &g.topic.messages[p][i]
	waits := func(id op.GroupID) bool { return !v.Settled(id, p, seq) }
	if message.due <= now+v.Delays().Downtime() || slices.ContainsFunc(v.Readers(group.Topic), waits) {
		return
	}
	q.w.Coverage.Reach("sim.delay_freed")
	q.endDelay(v, g.topic, p, i)
}

func (q *queueWatch) endDelay(v machine.View, t *queueTopic, p op.PartitionID, i int) {
	_, _, now := v.Applied()
	t.messages[p][i].due = now + v.Delays().Downtime()
	q.w.Rec.Jobs.Undelayed = append(q.w.Rec.Jobs.Undelayed, checker.Job{Topic: t.Name, Partition: uint16(p), Sequence: uint64(i + 1)})
}

// endsCancelled reports whether o is a nack, an expiry or a reject for a job
// that was cancelled while it ran. If so, it ends the job as cancelled in the
// model.
func (q *queueWatch) endsCancelled(v machine.View, g *queueGroup, o *op.Op) bool {
	if g.models == nil || o.Kind != op.KindNack && o.Kind != op.KindExpire && o.Kind != op.KindDeadLetter {
		return false
	}
	m, i := g.models[o.Partition], int(o.Sequence)-1
	if j := &m.jobs[i]; !j.cancelled || j.state != jobInFlight || j.delivery != o.Delivery {
		return false
	}
	q.w.Coverage.Reach("sim.running_job_cancelled")
	if o.Kind != op.KindDeadLetter {
		m.spareBehind(i)
	}
	if o.Kind == op.KindNack && o.Reason >= op.NackUnseen {
		m.refundStart(i)
	}
	q.endCancelled(v, m, i)
	return true
}

// checkRetryScope checks that the retry of a dead job is restricted to its own
// group, if the queue has other groups. Every Redrive out of a queue's built-in
// dead-letter topic is such a retry, and so is a Move back to the queue.
func (q *queueWatch) checkRetryScope(o *op.Op) {
	g := q.groups[o.Origin.Group]
	if g == nil || o.Kind == op.KindMove && q.topics[o.Target] != g.topic || o.Variant == op.VariantFailedGroup ||
		q.w.Waived(checker.PropertyJobEnds, "a retry is for one group", q.w.IfQueuesLost()) {
		return
	}
	if slices.ContainsFunc(q.models, func(m *jobModel) bool { return m.group.topic == g.topic && m.group != g }) {
		g.models[o.Origin.Partition].fail(checker.PropertyJobEnds, int(o.Origin.Sequence)-1, "it is retried for all groups")
	}
}

// retryDead updates the model for an op that creates a new job from a dead one.
// It returns the only group that gets the new job, or 0 if all groups get it.
func (q *queueWatch) retryDead(v machine.View, o *op.Op, res *machine.Result) op.GroupID {
	g := q.groups[o.Origin.Group]
	if g == nil || g.models == nil {
		return 0
	}
	m, i := g.models[o.Origin.Partition], int(o.Origin.Sequence)-1
	g.changes++
	if j := &m.jobs[i]; o.Kind == op.KindRedrive && m.resets == 0 {
		q.w.Coverage.Reach("sim.dead_job_retried")
		q.w.requests.checkJob(g.job(m.partition, o.Origin.Sequence), op.KindRetry, wire.JobDead)
		if j.end != wire.JobDead || j.successor != 0 || stage.Identity(o.Key, o.Value) != g.topic.Records[m.partition][i].Payload {
			m.fail(checker.PropertyJobEnds, i, "it is retried twice, with another content, or while it is %v %v", j.state, j.end)
		}
		j.successor, m.looksUp = res.Append.Sequence, true
	}
	if o.Variant != op.VariantFailedGroup {
		return 0
	}
	return g.id
}

func (m *jobModel) isForOthers(i int) bool {
	only := m.message(i).onlyFor
	return only != 0 && only != m.group.id
}

// isSuperseded reports whether job seq is a retry that is older than the last
// reset, and whose dead job that reset has run again.
func (m *jobModel) isSuperseded(seq op.Sequence) bool {
	message := m.message(int(seq) - 1)
	return message.onlyFor == m.group.id && seq <= m.replayTo && message.original >= m.replayFrom
}

// checkReplay checks that a job which has just been leased is not superseded,
// unless retention has removed its dead job.
func (m *jobModel) checkReplay(v machine.View, seq op.Sequence) {
	g, _ := v.Group(m.group.id)
	if original := m.message(int(seq) - 1).original; m.isSuperseded(seq) && v.Retention().NextKept(g.Topic, m.partition, original) == original {
		m.fail(checker.PropertyJobEnds, int(seq)-1, "it is leased, and is a retry of job %d, which a reset has run again", original)
	}
}

// skipAtOnce checks and records that a group skips the job seq, a retry for
// another group, as soon as it is stored.
func (q *queueWatch) skipAtOnce(v machine.View, m *jobModel, seq op.Sequence) {
	q.w.Coverage.Reach("sim.retry_skipped_at_once")
	if !v.Settled(m.group.id, m.partition, seq) {
		m.fail(checker.PropertyJobEnds, int(seq)-1, "it waits, and is meant for another group")
	}
	q.drop(m.group, m.partition, seq, seq)
}

// skipRetried checks and records a dispatch step that skips the job seq. That
// is allowed only if the job is a retry for another group, or is superseded.
func (q *queueWatch) skipRetried(v machine.View, m *jobModel, seq op.Sequence) {
	i, isSettled := int(seq)-1, v.Settled(m.group.id, m.partition, seq)
	// A step has no effect if a second reset has come since it was planned.
	isOvertaken := m.resets > 1 && m.message(i).onlyFor == m.group.id && (!isSettled || m.jobs[i].state > jobWaiting)
	if m.isSuperseded(seq) {
		q.w.Coverage.Reach("sim.retry_superseded")
	} else if !m.isForOthers(i) && !isOvertaken {
		m.fail(checker.PropertyJobEnds, i, "it is skipped, and is meant for this group")
	}
	if isSettled {
		q.drop(m.group, m.partition, seq, seq)
	}
}

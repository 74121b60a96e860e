package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// This file adds single jobs to jobModel (jobs.md). A cancelled job is settled
// there, so checkLease reports it if it starts again.

// changeJobs follows a Cancel or a Retry. The keeper's cancels name no state,
// and its retries only jobs that have been delivered.
func (q *queueWatch) changeJobs(v machine.View, m *jobModel, o *op.Op, res *machine.Result) {
	_, _, now := v.Applied()
	m.looksUp = true
	changed := uint64(0)
	for n := range o.Jobs() {
		i := int(o.JobAt(n)) - 1
		switch j := &m.jobs[i]; {
		case o.Kind == op.KindRetry && j.state == jobWaiting && j.until > now:
			q.w.Coverage.Reach("sim.job_retried")
			j.until = now
			q.w.Rec.Jobs.Retried = append(q.w.Rec.Jobs.Retried, m.group.job(m.partition, o.JobAt(n)))
		case o.Kind == op.KindRetry || j.state >= jobDying || j.cancelled:
			continue
		case j.state == jobInFlight:
			j.cancelled = true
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

func (q *queueWatch) endCancelled(v machine.View, m *jobModel, i int) {
	_, _, now := v.Applied()
	q.drop(m.group, m.partition, op.Sequence(i+1), op.Sequence(i+1))
	m.jobs[i].end, m.jobs[i].endedAt = wire.JobCancelled, now+v.Downtime()
}

// freeDelay ends the delay of a job that a group has given up, and that no
// other one waits for. A group that comes later may get it at once.
func (q *queueWatch) freeDelay(v machine.View, g *queueGroup, p op.PartitionID, i int) {
	_, _, now := v.Applied()
	group, _ := v.Group(g.id)
	seq, message := op.Sequence(i+1), &g.topic.messages[p][i]
	waits := func(id op.GroupID) bool { return !v.Settled(id, p, seq) }
	if message.due <= now+v.Downtime() || slices.ContainsFunc(v.Readers(group.Topic), waits) {
		return
	}
	q.w.Coverage.Reach("sim.delay_freed")
	message.due = now + v.Downtime()
	q.w.Rec.Jobs.Undelayed = append(q.w.Rec.Jobs.Undelayed, checker.Job{Topic: g.topic.Name, Partition: uint16(p), Sequence: uint64(seq)})
}

// endsCancelled follows an op that gives back a cancelled job, and reports
// whether the op is such a one.
func (q *queueWatch) endsCancelled(v machine.View, g *queueGroup, o *op.Op) bool {
	if g.models == nil || o.Kind != op.KindNack && o.Kind != op.KindExpire && o.Kind != op.KindDeadLetter {
		return false
	}
	m, i := g.models[o.Partition], int(o.Sequence)-1
	if j := &m.jobs[i]; !j.cancelled || j.state != jobInFlight || j.delivery != o.Delivery {
		return false
	}
	q.w.Coverage.Reach("sim.running_job_cancelled")
	q.endCancelled(v, m, i)
	return true
}

// lookupStates are the answers that a lookup may give for each state.
var lookupStates = [...][]wire.JobState{
	jobFresh:    {wire.JobDelayed, wire.JobReady, wire.JobBlocked},
	jobInFlight: {wire.JobRunning},
	jobWaiting:  {wire.JobRetrying, wire.JobReady, wire.JobBlocked},
	jobDying:    {wire.JobDead},
	jobSettled:  {wire.JobDone, wire.JobDead, wire.JobCancelled, wire.JobForgotten},
}

// compareLookups looks up each job. An upgrade or a gap may make a job
// forgotten that was not cancelled. A cancel is forgotten only after
// keep_finished_ms.
func (m *jobModel) compareLookups(v machine.View, after *op.Op) {
	_, _, now := v.Applied()
	for i := range m.jobs {
		j := &m.jobs[i]
		got, _ := v.Job(m.group.id, m.partition, op.Sequence(i+1), now)
		m.compareName(v, i, &got)
		agrees := slices.Contains(lookupStates[j.state], got.State)
		switch {
		case j.end != 0:
			agrees = got.State == j.end || got.State == wire.JobForgotten && (j.end != wire.JobCancelled || now+v.Downtime() >= j.endedAt+v.KeepFinished(m.group.id))
		case j.state == jobInFlight:
			agrees = agrees && got.Cancelling == j.cancelled
		case j.state < jobDying:
			agrees = agrees && m.isDue(i, now, v.Downtime()) == (got.Due == 0)
		}
		if !agrees {
			m.fail(PropertyLookup, i, "after the op %v a lookup says %+v; it is %v %v", after.Kind, got, j.state, j.end)
			return
		}
	}
}

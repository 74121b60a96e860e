package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// This file adds the retry of dead jobs to jobModel (jobs.md).

// checkRetryScope checks that the retry of a dead job is for its group alone.
// Nothing else takes a job out of the built-in dead-letter topic of a queue.
func (q *queueWatch) checkRetryScope(o *op.Op) {
	g := q.groups[o.Origin.Group]
	if g == nil || o.Kind != op.KindRedrive || o.Cause == op.CauseFailedGroup || q.w.QueuesLost {
		return
	}
	if slices.ContainsFunc(q.models, func(m *jobModel) bool { return m.group.topic == g.topic && m.group != g }) {
		g.models[o.Origin.Partition].fail(checker.PropertyJobEnds, int(o.Origin.Sequence)-1, "it is retried for all groups")
	}
}

// retryDead follows an op that makes a new job of a dead one. It returns the
// group for which that is meant, or 0 for all.
func (q *queueWatch) retryDead(v machine.View, o *op.Op, res *machine.Result) op.GroupID {
	g := q.groups[o.Origin.Group]
	if g == nil || g.models == nil {
		return 0
	}
	m, i := g.models[o.Origin.Partition], int(o.Origin.Sequence)-1
	g.changes++
	if j := &m.jobs[i]; o.Kind == op.KindRedrive && m.resets == 0 {
		q.w.Coverage.Reach("sim.dead_job_retried")
		q.w.requests.checkJob(g.job(m.partition, o.Origin.Sequence), inspect.QueryRetry, wire.JobDead)
		if j.end != wire.JobDead || j.successor != 0 || stage.Identity(o.Key, o.Value) != g.topic.Records[m.partition][i].Payload {
			m.fail(checker.PropertyJobEnds, i, "it is retried twice, with another content, or while it is %v %v", j.state, j.end)
		}
		j.successor, m.looksUp = res.Append.Sequence, true
	}
	if o.Cause != op.CauseFailedGroup {
		return 0
	}
	return g.id
}

func (m *jobModel) isForOthers(i int) bool {
	only := m.message(i).onlyFor
	return only != 0 && only != m.group.id
}

// skipRetried follows a step that passes a job which another group has retried.
func (q *queueWatch) skipRetried(v machine.View, m *jobModel, seq op.Sequence) {
	if !m.isForOthers(int(seq) - 1) {
		m.fail(checker.PropertyJobEnds, int(seq)-1, "it is skipped, and is meant for this group")
	}
	if v.Settled(m.group.id, m.partition, seq) {
		q.drop(m.group, m.partition, seq, seq)
	}
}

package sim

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has what jobModel lets a lookup say of a job (jobs.md).

// lookupStates are the answers that a lookup may give for each state.
var lookupStates = [...][]wire.JobState{
	jobFresh:    {wire.JobDelayed, wire.JobReady, wire.JobBlocked},
	jobInFlight: {wire.JobRunning},
	jobWaiting:  {wire.JobRetrying, wire.JobReady, wire.JobBlocked},
	jobDying:    {wire.JobDead},
	jobSettled:  {wire.JobDone, wire.JobDead, wire.JobCancelled, wire.JobForgotten},
}

// noteReason follows the op after which a job is dying or settled.
func (m *jobModel) noteReason(v machine.View, i int) {
	j := &m.jobs[i]
	if j.endedIn != 0 {
		return
	}
	j.endedIn = v.Settings().Version
	switch {
	case j.state != jobDying:
	case !m.isSpent(i):
		j.reason = wire.JobReasonRejected
	case j.expired:
		j.reason = wire.JobReasonLeaseExpired
	default:
		j.reason = wire.JobReasonFailed
	}
}

// compareLookups looks up each job.
func (m *jobModel) compareLookups(v machine.View, after *op.Op) {
	_, _, now := v.Applied()
	for i := range m.jobs {
		j := &m.jobs[i]
		got, _ := v.Job(m.group.id, m.partition, op.Sequence(i+1), now)
		m.compareName(v, i, &got)
		waits := j.state == jobFresh || j.state == jobWaiting
		if !m.agrees(v, i, &got) || waits && m.isDue(i, now, v.Downtime()) != (got.Due == 0) {
			m.fail(PropertyLookup, i, "after the op %v a lookup says %+v; it is %v %v until %d", after.Kind, got, j.state, j.end, j.until)
			return
		}
	}
}

// agrees reports whether a lookup may say this of a job, at the applied log
// time or later. An end is forgotten only after keep_finished_ms, unless the
// group passes a gap.
func (m *jobModel) agrees(v machine.View, i int, got *machine.JobView) bool {
	j := &m.jobs[i]
	switch {
	case !slices.Contains(lookupStates[j.state], got.State):
		return false
	case got.State == wire.JobForgotten:
		return j.endedAt == 0 || m.hasGaps && j.end != wire.JobCancelled || m.w.leader.late.leaderTime(v)+v.Downtime()+1 >= j.endedAt+v.KeepFinished(m.group.id)
	case j.endedIn >= op.VersionSixth && j.end != 0 && j.end != wire.JobDone && (got.Reason != j.reason || got.ReplacedBy != j.replacedBy):
		return false
	case j.end != 0:
		return got.State == j.end && (j.successor == 0 || got.Successor == j.successor && !got.LetterLive)
	case j.state >= jobDying:
		return !j.dropped || got.State != wire.JobDone
	case j.state == jobFresh:
		return got.Due == 0 || got.Due+v.Downtime() == m.message(i).due
	}
	counted := m.group.topic.FirstVersion >= op.VersionFifth
	isTimely := got.Due == j.until || j.state == jobInFlight && got.Due == j.until+1 || j.state == jobWaiting && got.Due == 0 // a deadline is rounded up
	return isTimely && got.Cancelling == j.cancelled && (!counted || int64(got.Attempts) == j.attempts)
}

// idOf returns the id of a job.
func (m *jobModel) idOf(v machine.View, i int) wire.JobID {
	g, _ := v.Group(m.group.id)
	return wire.JobID{Tag: v.JobTag(g.Topic, wire.ClusterTag(m.w.ClusterID)), Partition: uint16(m.partition), Sequence: uint64(i + 1)}
}

// checkJob compares the fields of a lookup with the model.
func (m *jobModel) checkJob(v machine.View, got *inspect.JobInfo) {
	i := int(got.ID.Sequence) - 1
	j, message := &m.jobs[i], m.message(i)
	hasError := j.state < jobSettled || got.Letter.Sequence != 0 && got.HasRecord
	ending := j.errorText[max(0, len(j.errorText)-wire.MaxJobError/4):] // after an expiry a long one loses its middle
	if !j.expired {
		ending = j.errorText
	}
	var wrong string
	switch {
	case !m.agrees(v, i, &got.JobView):
		wrong = "state, attempts or time"
	case got.Name != j.heldName():
		wrong = "name"
	case hasError && m.group.topic.FirstVersion >= op.VersionFifth && !bytes.HasSuffix(got.Error, ending),
		(got.State == wire.JobDead || got.State == wire.JobCancelled) && len(got.Error) == 0:
		wrong = "error"
	case !got.HasRecord && j.state < jobSettled && !m.w.Waived(PropertyLookup, "a lookup has the record", m.w.model.IfDamage(), m.w.leader.late.ifScarce()),
		got.HasRecord && stage.Identity(got.Record.Key, got.Record.Value) != m.group.topic.Records[m.partition][i].Payload,
		got.HasRecord && got.Record.Priority != message.priority:
		wrong = "record"
	default:
		return
	}
	m.fail(PropertyLookup, i, "a lookup has the wrong %s: %+v, %q, %.40q; it is %v %v", wrong, got.JobView, got.Name, got.Error, j.state, j.end)
}

package machine

import (
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// JobTag returns the tag from which JobID makes the job ids of a topic, or 0 if
// the topic has no shared group. cluster is the wire.ClusterTag.
func (v View) JobTag(id op.TopicID, cluster uint64) wire.JobTag {
	t, dlq := v.m.topics.find(id)
	if t == nil || t.sharedReaders[dlq] == 0 {
		return 0
	}
	return wire.MakeJobTag(cluster, uint16(id), t.serial)
}

// countShared adds n to the number of shared groups that read the topic of g. n
// is 1 when g is created or loaded, and -1 when it is deleted.
func (t *topicTable) countShared(g *group, n int32) {
	pair, dlq := t.find(g.topic)
	pair.sharedReaders[dlq] += n
}

// JobView describes the state of one job of a shared group, as View.Job returns
// it.
type JobView struct {
	State wire.JobState
	// Due is the log time at which the job's delay, backoff or lease ends. For
	// a suspended job it is the deadline of its wait, or 0 if it has none.
	Due op.LogMillis

	// These fields are set for a job that has started and is not settled.
	Attempts   uint16
	Expired    bool // its last failure was an expired lease
	Cancelling bool // the job is cancelled, but its worker is still running it

	// HasEndTime says that EndedAgo is valid, which is how many ms ago the job
	// ended. For a job that was redriven, EndedAgo counts from the redrive.
	HasEndTime bool
	EndedAgo   op.LogMillis

	// Reason says why a job is dead or cancelled, and ReplacedBy which job has
	// replaced it.
	Reason     wire.JobReason
	ReplacedBy JobPlace

	// These fields are set for a dead job.
	Letter     workflows.Letter // where its dead letter is; zero once that record is removed
	LetterLive bool             // the dead letter can still be redriven
	Successor  op.Sequence      // the job that a redrive has created in the same partition, or 0

	// ResultDropped says that the job is done, but its result was not stored
	// because the disk was full.
	ResultDropped bool
}

// HasFinalEnd reports whether the job has ended in a way that no ack can
// change. A dead job has not while it waits for its dead letter, because a late
// ack can still complete it.
func (j JobView) HasFinalEnd() bool {
	return j.State.Ended() && !j.IsDying()
}

// IsDying reports whether the job waits for its dead letter.
func (j JobView) IsDying() bool { return j.State == wire.JobDead && !j.HasEndTime }

// Reported returns the state to show to users. Users act on the end of a job,
// so they must see only final ends. A dead job that still waits for its dead
// letter is therefore reported as blocked.
func (j JobView) Reported() wire.JobState {
	if j.IsDying() {
		return wire.JobBlocked
	}
	return j.State
}

// Job returns the state of job seq in partition p of the shared group id, at
// the log time now. It returns false if the partition never had that sequence.
// The group and the partition must exist, and now must not be below the applied
// log time.
func (v View) Job(id op.GroupID, p op.PartitionID, seq op.Sequence, now op.LogMillis) (JobView, bool) {
	g := v.m.groups.find(id)
	switch {
	case seq == 0 || seq > v.LastSeq(g.topic, p):
		return JobView{}, false
	case v.Settled(id, p, seq):
		return v.m.endedJob(g, p, seq, v.m.delayTimeAt(now)), true
	case v.Retention().GapSet(g.topic, p).Has(seq): // retention has removed the record, so the cursor will skip it
		return JobView{State: wire.JobForgotten}, true
	}
	return v.m.unsettledJob(g, p, seq, now), true
}

// endedJob implements View.Job for a settled job.
func (m *Machine) endedJob(g *group, p op.PartitionID, seq op.Sequence, now delayTime) JobView {
	e := g.ends(p)
	if e == nil {
		return JobView{State: wire.JobForgotten}
	}
	kind, r, isException := e.find(seq)
	switch {
	case !isException && seq > e.watermark:
		return JobView{State: wire.JobDone}
	case !isException || kind == endSkipped || !m.isKnown(g, p, kind, r, m.keepFinished(g), now):
		return JobView{State: wire.JobForgotten}
	case kind == endDone:
		return JobView{State: wire.JobDone, ResultDropped: e.cause(r.last) == causeResultDropped}
	case kind == endCancelled || e.isCancelledDead(seq):
		cause := e.cause(r.last)
		return JobView{State: wire.JobCancelled, HasEndTime: true, EndedAgo: now.since(r.at), Reason: cause.reason(), ReplacedBy: cause.replacement(seq)}
	}
	j := JobView{State: wire.JobDead, HasEndTime: true, EndedAgo: now.since(r.at), Successor: op.Sequence(e.detail(detailSuccessor, seq))}
	j.Reason = e.cause(seq).reason()
	if l := e.letter(seq); m.isStored(l) {
		j.Letter = l
		j.LetterLive = kind == endDead && m.isLive(l)
	}
	return j
}

// IsSelected reports whether job, which is in the given state, matches the
// filter selection. The filter wire.JobHeld matches workflows that have
// diverged, whatever their state is.
func (v View) IsSelected(job op.Origin, state, selection wire.JobState) bool {
	if selection == wire.JobHeld {
		_, isHeld := v.Workflows().Hold(job)
		return isHeld
	}
	return selection.Selects(state)
}

// JobPosition is a position in a listing of jobs, for View.NextJob. Running
// jobs are ordered by the id of their receive and then by sequence. All other
// jobs are ordered by sequence, and have a Receive of 0.
type JobPosition struct {
	Receive  op.ReceiveID
	Sequence op.Sequence
}

// NextJob returns the first position at or after from whose job may be in the
// given state. The result's Sequence is 0 if there is none. It takes
// logarithmic time. The job may turn out to be in another state, so the caller
// must check it with Job.
func (v View) NextJob(id op.GroupID, p op.PartitionID, state wire.JobState, from JobPosition, now op.LogMillis) JobPosition {
	g, seq := v.m.groups.find(id), max(from.Sequence, 1)
	kind := endCancelled
	switch state {
	case wire.JobCancelled:
	case wire.JobDead:
		kind = endDead
	case wire.JobRunning:
		return v.m.nextRunning(g, p, from)
	case wire.JobHeld:
		return JobPosition{Sequence: v.Workflows().NextHeld(id, p, seq)}
	default:
		return JobPosition{Sequence: v.m.nextUnsettled(g, p, state, seq, now)}
	}

	next := op.Sequence(0)
	if e := g.ends(p); e != nil {
		if r, ok := e.runFrom(kind, seq); ok {
			next = max(seq, r.first)
		}
	}
	if state == wire.JobDead { // dead jobs that wait for their dead letters are not settled yet
		next = lowest(next, v.m.nextUnsettled(g, p, state, seq, now))
	}
	return JobPosition{Sequence: next}
}

// lowest returns the lower of a and b, where 0 means no sequence. So it returns
// 0 only if both are 0.
func lowest(a, b op.Sequence) op.Sequence { return min(a-1, b-1) + 1 }

// HasSharedReader reports whether a shared group reads a topic, so that its
// messages are jobs.
func (v View) HasSharedReader(id op.TopicID) bool {
	t, dlq := v.m.topics.find(id)
	return t != nil && t.sharedReaders[dlq] > 0
}

package machine

import (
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

// countShared counts a shared group among the readers of its topic, or with -1
// no longer.
func (t *topicTable) countShared(g *group, n int32) {
	pair, dlq := t.find(g.topic)
	pair.sharedReaders[dlq] += n
}

// JobView is one job of a shared group.
type JobView struct {
	State wire.JobState
	// Due is the log time at which its delay, its backoff or its lease ends. A
	// suspended job has its deadline, or 0.
	Due op.LogMillis

	// Of a job that has started and is not settled.
	Attempts   uint16
	Expired    bool // its last failure was an expired lease
	Cancelling bool // it runs, and is cancelled

	// HasEndTime says that the job has ended EndedAgo ms before now. For one
	// that was redriven, it is the time of the redrive.
	HasEndTime bool
	EndedAgo   op.LogMillis

	// Reason says why a job is dead or cancelled, and ReplacedBy which job has
	// replaced it.
	Reason     wire.JobReason
	ReplacedBy JobPlace

	// Of a dead job.
	Letter     Letter      // while its record is stored
	LetterLive bool        // it can be redriven
	Successor  op.Sequence // in the job's partition, or 0

	// ResultDropped says that a done job had a result, and the disk no room.
	ResultDropped bool
}

// HasFinalEnd reports whether the job has an end that no ack can change. One
// that is dead has none while it waits for its dead letter.
func (j JobView) HasFinalEnd() bool {
	return j.State.Ended() && !j.IsDying()
}

// IsDying reports whether the job waits for its dead letter.
func (j JobView) IsDying() bool { return j.State == wire.JobDead && !j.HasEndTime }

// Reported returns the state that users are told. They act on an end, so they
// get none that is not final.
func (j JobView) Reported() wire.JobState {
	if j.IsDying() {
		return wire.JobBlocked
	}
	return j.State
}

// Job returns a job of a shared group at now, which is not below the applied
// log time. It returns false if the partition has no such record. The group and
// its partition exist.
func (v View) Job(id op.GroupID, p op.PartitionID, seq op.Sequence, now op.LogMillis) (JobView, bool) {
	g := v.m.groups.find(id)
	switch {
	case seq == 0 || seq > v.LastSeq(g.topic, p):
		return JobView{}, false
	case v.Settled(id, p, seq):
		return v.m.endedJob(g, p, seq, v.m.delayTimeAt(now)), true
	case v.GapSet(g.topic, p).Has(seq): // the group will skip it
		return JobView{State: wire.JobForgotten}, true
	}
	return v.m.unsettledJob(g, p, seq, now), true
}

// endedJob is Job for a settled job.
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

// IsSelected reports whether a selection has a job that is in a state.
func (v View) IsSelected(job op.Origin, state, selection wire.JobState) bool {
	if selection == wire.JobHeld {
		_, isHeld := v.Replays().Hold(job)
		return isHeld
	}
	return selection.Selects(state)
}

// JobPosition is a place in a list of jobs. Running jobs are in the order of
// their receives, and all others in that of their sequences, with Receive 0.
type JobPosition struct {
	Receive  op.ReceiveID
	Sequence op.Sequence
}

// NextJob returns the first position at or after from whose job may be in a
// state. Its Sequence is 0 if there is none. It takes logarithmic time. The
// caller checks the answer with Job: a candidate may be in another state.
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
		return JobPosition{Sequence: v.Replays().NextHeld(id, p, seq)}
	default:
		return JobPosition{Sequence: v.m.nextUnsettled(g, p, state, seq, now)}
	}

	next := op.Sequence(0)
	if e := g.ends(p); e != nil {
		if r, ok := e.runFrom(kind, seq); ok {
			next = max(seq, r.first)
		}
	}
	if state == wire.JobDead { // some wait for their dead letters
		next = lowest(next, v.m.nextUnsettled(g, p, state, seq, now))
	}
	return JobPosition{Sequence: next}
}

// lowest returns the lower of two sequences, of which 0 stands for none.
func lowest(a, b op.Sequence) op.Sequence { return min(a-1, b-1) + 1 }

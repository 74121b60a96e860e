package machine

// This file carries workflows over the restore of a backup. That changes the
// tag in job ids, and has lost the journal from which downtime is measured.

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/internal/jobid"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// stamp is the cluster and the time of the newest step or hook.
type stamp struct {
	cluster uint64 // wire.ClusterTag
	wall    uint64 // Unix ms
	at      retryTime
}

// era is the cluster in which a lane's jobs were published, from those of the
// previous era on.
type era struct{ cluster uint64 }

// setStamp notes the cluster and the time of a change. Another cluster ends an
// era in each lane. That happens once, at the first start after a restore.
func (m *Machine) setStamp(c *op.WorkflowChange) {
	t := workflowsOf(m)
	if old, ok := t.stamps.Get(keyValue{}); ok && old.cluster != c.Cluster {
		m.work.Visit(t.lanes.Len() / entriesPerVisit)
		for key, l := range t.lanes.From(keyValue{}) {
			last := jobRef{laneID(key.Key), m.topics.lastSeq(l.topic, l.partition)}
			if !l.closed && t.eras.nextJob(last) == 0 {
				t.eras.Set(last.key(), era{old.cluster})
			}
		}
	}
	t.stamps.Set(keyValue{}, stamp{c.Cluster, c.Timestamp, m.retryTime()})
}

// restoreWorkflows applies a WorkflowRestore. Delay time stays, because a
// restore keeps the delays that were left.
func (m *Machine) restoreWorkflows(c *op.WorkflowChange) {
	m.delays.credited += op.LogMillis(min(c.Millis, wire.MaxLongDelayMillis+1))
	m.setStamp(c)

	// The timers of subqueues are in delay time, and would now be late.
	for _, g := range m.groups.byID {
		if g == nil || g.shared == nil || g.shared.tally.subqueues == 0 {
			continue
		}
		for p := range op.PartitionID(g.partitions) {
			if l := g.shared.queueIndex(p); l != nil {
				l.subqueues.stale = len(l.subqueues.all)
			}
		}
	}
}

// WorkflowStamp returns the cluster in which the newest step was stored. wall
// is the Unix ms at the log time now, if all time since then was counted.
func (v View) WorkflowStamp(now op.LogMillis) (cluster, wall uint64, ok bool) {
	s, ok := workflowsOf(v.m).stamps.Get(keyValue{})
	return s.cluster, s.wall + uint64(v.m.retryTimeAt(now)-s.at), ok
}

// firstTag returns the tag that a job's topic had at its publish, or 0 if that
// is not known.
func (t *workflowTable) firstTag(job jobRef) wire.JobTag {
	s, ok := t.stamps.Get(keyValue{})
	if !ok || job.lane == 0 {
		return 0
	}
	if r, ok := t.eras.Ceiling(job.key()); ok && refOf(r.Key).lane == job.lane {
		s.cluster = r.Value.cluster
	}
	l := t.lane(job.lane)
	return wire.MakeJobTag(s.cluster, uint16(l.topic), l.serial)
}

// laneOfTopic returns the open lane of a partition of a queue, or 0.
func (m *Machine) laneOfTopic(id op.TopicID, p op.PartitionID) laneID {
	pair, dlq := m.topics.find(id)
	if pair == nil || dlq != 0 {
		return 0
	}
	g := m.defaultGroup(pair)
	if g == nil {
		return 0
	}
	return workflowsOf(m).laneOf(g, p)
}

// erasOf returns the former tags of a topic, by partition.
func (m *Machine) erasOf(id op.TopicID) map[op.PartitionID][]jobid.Era {
	t := workflowsOf(m)
	pair, _ := m.topics.find(id)
	if t.eras.Len() == 0 || pair == nil {
		return nil
	}
	m.work.Visit(int(pair.partitionCount) / entriesPerVisit)
	eras := map[op.PartitionID][]jobid.Era{}
	for p := range op.PartitionID(pair.partitionCount) {
		lane := m.laneOfTopic(id, p)
		for key := range t.eras.From(jobRef{lane: lane}.key()) {
			last := refOf(key).jobRef
			if last.lane != lane {
				break
			}
			eras[p] = append(eras[p], jobid.Era{Last: last.seq, Tag: t.firstTag(last)})
		}
	}
	return eras
}

// IsFirstID reports whether a job of a group was published under an id. Only
// partitions that have had workflows know that.
//
// Deprecated: use IsJobID, which also accepts an id with today's tag.
func (v View) IsFirstID(group op.GroupID, id wire.JobID) bool {
	job := v.jobRef(op.Origin{Group: group, Partition: op.PartitionID(id.Partition), Sequence: op.Sequence(id.Sequence)})
	t := workflowsOf(v.m)
	return v.m.topics.saltsOf(t.lane(job.lane).topic).Matches(t.firstTag(job), id)
}

// WorkflowID returns the workflow id of a job whose topic has a tag today. It
// is zero if the job has no workflow, and would begin one under its own id.
func (v View) WorkflowID(job op.Origin, tag wire.JobTag) wire.JobID {
	first := v.jobRef(job)
	if first.lane == 0 {
		return wire.JobID{}
	}
	w, exists := v.workflow(job)
	if exists {
		first = w.id
	}
	firstTag := cmp.Or(workflowsOf(v.m).firstTag(first), tag)
	if !exists && firstTag == tag {
		return wire.JobID{}
	}
	return v.m.idInLane(firstTag, first)
}

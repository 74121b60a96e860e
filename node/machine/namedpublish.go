package machine

// This file has what a Publish with a name does beside appending its record.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Refusals of a Publish with a name.
const (
	textNamesNeedQueue = "only a job of a queue can have a name, and the topic is no queue: make it one (mortarmq topics create NAME --queue)"
	textNamesMax       = "all queues together have 4000000 jobs with a name, or 128 MiB of names, which is the limit: let such jobs end, or cancel some"
)

// defaultGroup returns the default group of a topic, or nil.
func (m *Machine) defaultGroup(t *topic) *group {
	return m.groups.find(m.groups.byName[wire.DefaultGroupName(t.name)])
}

// claimName gives its name to the record that a new Publish is about to append.
// It returns false if there must be no record: res is then a refusal, or names
// the job that is kept. w is the producer's dedup window.
func (m *Machine) claimName(t *topic, o *op.Op, w uint32, res *Result) bool {
	g, scheduled := m.defaultGroup(t), len(o.Schedule) > 0
	if g == nil {
		if !scheduled { // a schedule goes on for the topic's other groups
			res.refuse(wire.CodeUnknownGroup, textNamesNeedQueue)
		}
		return scheduled
	}

	seq := m.topics.lastSeq(o.Topic, o.Partition) + 1
	jobs := m.jobsNamed(g, o.Name)
	switch old := jobs.Unstarted; {
	case old.Sequence == 0, o.Replace && m.sparesDue(g, o.Name, jobs):
		if !m.names.hasRoom(o.Name, scheduled) {
			res.refuse(wire.CodeQuotaExceeded, textNamesMax)
			return false
		}
	case !o.Replace:
		m.keepJob(t, o, w, old, res)
		return false
	case m.ends.ahead >= AheadMax && old.Sequence > g.cursor(old.Partition).next:
		res.refuse(wire.CodeQuotaExceeded, textAheadMax)
		return false
	default:
		m.work.Visit(jobVisits)
		cause := causeReplaced(old.Sequence, JobPlace{o.Partition, seq})
		m.cancel(g, old.Partition, old.Sequence, cause)
		jobs = m.jobsNamed(g, o.Name)
	}

	m.changeNames(g, o.Partition, func(n *names) {
		n.index(seq, o.Name, 0, (*pairSet).Add, 1)
		// Whatever job is left is the predecessor, also one that was given back
		// unseen or is spared.
		if before := jobs.newest(); before.Sequence != 0 {
			g.holds(o.Partition).add(holdForName, seq, uint64(before.Partition))
		}
	})
	if g.shared.inLines > 0 {
		m.takeTurns(g, o.Name)
	}
	return true
}

// sparesDue reports whether replace_keeps_due keeps the unstarted job of a name
// from being replaced. Beside another job it does not: that one is sure to run.
func (m *Machine) sparesDue(g *group, name []byte, jobs NamedJobs) bool {
	if m.setting(g, op.SettingReplaceKeepsDue, op.SettingReplaceKeepsDue.Info().Default) == 0 {
		return false
	}
	retried, _ := m.lineOf(g, name)
	return jobs.Started.Sequence == 0 && retried.Sequence == 0 && m.isPastDelay(g, jobs.Unstarted)
}

func (m *Machine) isPastDelay(g *group, job JobPlace) bool {
	c := g.cursor(job.Partition)
	return m.delayOf(g, job.Partition, &c, job.Sequence) <= m.delayTime()
}

// newest returns the job that was published last.
func (j NamedJobs) newest() JobPlace {
	if j.Unstarted.Sequence != 0 {
		return j.Unstarted
	}
	return j.Started
}

// hasRoom reports whether one more job may have a name. Schedules have twice
// the room, so that publishers cannot stop them.
func (c NameCounts) hasRoom(name []byte, scheduled bool) bool {
	times := 1
	if scheduled {
		times = 2
	}
	return c.Jobs < times*wire.MaxNamedJobs && c.Bytes+len(name) <= times*wire.MaxJobNamesBytes
}

// keepJob answers a Publish with the unstarted job that has its name. A repeat
// must get the same answer, though that job may have started by then. So its id
// and its producer sequence remember the job.
func (m *Machine) keepJob(t *topic, o *op.Op, w uint32, job JobPlace, res *Result) {
	kept := Append{Partition: job.Partition, Sequence: job.Sequence, LeaderEpoch: m.epoch}
	if o.Flags&op.FlagID != 0 {
		m.ids.remember(o, &kept, m.logTime)
	}
	if o.ProducerID != 0 && job.Partition != o.Partition {
		m.ids.remember(&op.Op{ID: keptJobID(t, o)}, &kept, m.logTime)
	}
	m.answerWith(t, o, w, true, StoredView{job.Partition, job.Sequence, m.epoch}, res)
}

// keptJobID is the retry id that stands in for a dedup window, which can only
// name records of its own partition.
func keptJobID(t *topic, o *op.Op) op.MessageID {
	id := putU64(putU64(putU16([]byte("\x00kept"), uint16(o.Partition)), o.ProducerID), o.ProducerSeq)
	return op.HashMessageID(o.Topic, t.serial, true, id)
}

// KeptJob returns the job of another partition that was the answer to a Publish
// with a name, if that was at most RetryIDMillis ago. It needs the op's topic,
// partition, producer id and producer sequence.
func (v View) KeptJob(o *op.Op, now op.LogMillis) (StoredView, bool) {
	t, _ := v.m.topics.find(o.Topic)
	return v.Stored(keptJobID(t, o), now)
}

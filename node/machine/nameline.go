package machine

// This file has the line of a name: its dead jobs that were retried under
// retry_keeps_name, in the order of their retries (jobs.md, "Retried jobs").
// A publish never meets them. Since version 6.

import (
	"bytes"
	"iter"
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// behindLine takes the place of a partition in setOnHold if a job is in a
// line or waits for one. The job that it waits for changes.
const behindLine uint64 = math.MaxUint16

// nameToRetry returns in buf the name of the dead job that an op puts into a
// topic, if that is the job's own. keeps says whether the new job gets it.
func (m *Machine) nameToRetry(o *op.Op, to op.TopicID, buf *nameBuffer) (name []byte, keeps bool) {
	g, _ := m.findOrigin(o)
	if g == nil || g.topic != to {
		return nil, false
	}
	name = g.ends(o.Origin.Partition).deadName(o.Origin.Sequence, buf)
	return name, len(name) > 0 && m.setting(g, op.SettingRetryKeepsName, op.SettingRetryKeepsName.Info().Default) != 0
}

// admitsRetried refuses a Redrive or a Move whose job has no room for its name.
func (m *Machine) admitsRetried(o *op.Op, to op.TopicID, res *Result) bool {
	var buf nameBuffer
	if name, keeps := m.nameToRetry(o, to, &buf); keeps && !m.names.hasRoom(name, false) {
		res.refuse(wire.CodeQuotaExceeded, textNamesMax)
		return false
	}
	return true
}

// nameRetried puts the job that a Redrive or a Move has appended at the end of
// its name's line. The job is not indexed yet.
func (m *Machine) nameRetried(o *op.Op, res *Result) {
	var buf nameBuffer
	a := &res.Append
	name, keeps := m.nameToRetry(o, a.Topic, &buf)
	if !keeps {
		res.LostName = len(name) > 0
		return
	}
	g := m.groups.find(o.Origin.Group)
	_, lastTicket := m.lineOf(g, name)
	m.changeNames(g, a.Partition, func(n *names) {
		n.index(a.Sequence, name, lastTicket+1, (*pairSet).Add, 1)
		g.holds(a.Partition).add(holdForName, a.Sequence, behindLine)
	})
	m.takeTurns(g, name)
}

// line returns a partition's jobs in the line of a name. n may be nil.
func (n *names) line(name []byte, hash uint64) iter.Seq[op.Sequence] {
	return func(yield func(op.Sequence) bool) {
		if n == nil {
			return
		}
		var buf nameBuffer
		for x := range n.sets[setLines].From(hash) {
			seq := op.Sequence(x.Value)
			if x.Key != hash || bytes.Equal(n.nameOf(seq, &buf), name) && !yield(seq) {
				return
			}
		}
	}
}

// lineOf returns the first job in the line of a name, and a ticket that none in
// the line exceeds. Within a partition, tickets rise with the sequences.
func (m *Machine) lineOf(g *group, name []byte) (first JobPlace, lastTicket uint64) {
	if g.shared.inLines == 0 {
		return first, 0
	}
	hash, firstTicket := hashName(name), uint64(math.MaxUint64)
	m.work.Visit(1 + len(g.shared.names)/pairsPerVisit)
	for p, n := range g.shared.names {
		if n == nil {
			continue
		}
		if x, ok := n.sets[setLines].Below(keyValue{hash, math.MaxUint64}); ok && x.Key == hash {
			lastTicket = max(lastTicket, n.ticket(op.Sequence(x.Value)))
		}
		for seq := range n.line(name, hash) {
			if ticket := n.ticket(seq); ticket < firstTicket {
				first, firstTicket = JobPlace{op.PartitionID(p), seq}, ticket
			}
			break
		}
	}
	return first, lastTicket
}

// contender is a job that may be the next of its name to start.
type contender struct {
	JobPlace
	waits bool
}

// contenders returns the older published job of a name and the first of its
// line. Either may be none. Whichever starts first makes the other wait. A
// fixed order between them could oppose that of their key, and stop both.
func (m *Machine) contenders(g *group, name []byte) [2]contender {
	hasEntry := func(job JobPlace) bool {
		return job.Sequence != 0 && m.ledger.find(g.cursors.Find(job.Partition), job.Sequence) != 0
	}
	jobs := m.jobsNamed(g, name)
	retried, _ := m.lineOf(g, name)
	if jobs.Started.Sequence != 0 {
		return [2]contender{{jobs.Started, false}, {retried, true}}
	}
	return [2]contender{{jobs.Unstarted, hasEntry(retried)}, {retried, hasEntry(jobs.Unstarted)}}
}

// takeTurns holds and releases the jobs of a name, after one of them was
// added, has started or has ended. No subqueue is open.
func (m *Machine) takeTurns(g *group, name []byte) {
	for _, job := range m.contenders(g, name) {
		switch {
		case job.Sequence == 0 || job.waits == g.holds(job.Partition).hasFor(holdForName, job.Sequence):
		case job.waits:
			m.changeQueue(g, job.Partition).hold(holdForName, job.Sequence, behindLine)
		default:
			m.changeQueue(g, job.Partition).release(holdForName, job.Sequence)
		}
	}
}

// takeName follows the first lease of a job. Without a line, all other jobs of
// its name wait already.
func (m *Machine) takeName(g *group, job JobPlace) {
	if g.shared.inLines == 0 {
		return
	}
	var buf nameBuffer
	if name := g.names(job.Partition).nameOf(job.Sequence, &buf); len(name) > 0 {
		m.takeTurns(g, name)
	}
}

// JobsRetried returns up to most of the retried jobs that have a name, in a
// shared group that exists. The one whose turn is next comes first.
func (v View) JobsRetried(id op.GroupID, name string, most int) []JobPlace {
	g, text := v.m.groups.find(id), []byte(name)
	first, _ := v.m.lineOf(g, text)
	if first.Sequence == 0 || most < 1 {
		return nil
	}
	jobs, hash := []JobPlace{first}, hashName(text)
	for p, n := range g.shared.names {
		for seq := range n.line(text, hash) {
			if len(jobs) == most {
				return jobs
			}
			v.m.work.Visit(1)
			if job := (JobPlace{op.PartitionID(p), seq}); job != first {
				jobs = append(jobs, job)
			}
		}
	}
	return jobs
}

package machine

// This file changes the jobs that a shared group has moved past without a
// delivery. A delayed one is in the dueSet of cursor.deferred, any other in
// its runs.

import "github.com/mortarmq/mortarmq/node/op"

// addRun adds jobs to an open subqueue. They extend the run before them, if
// that has their tag and room.
func (q queue) addRun(s *subqueue, r jobRun) {
	if q.c.deferred == nil {
		q.c.deferred = &deferred{}
	}
	runs := &q.c.deferred.runs
	runs.jobs += r.len()
	before, ok := runs.from(r.first - 1)
	extends := ok && before.last == r.first-1 && before.tag == r.tag && before.len()+r.len() <= runMax
	if !extends {
		runs.pairs.Add(r.pair())
		q.indexRun(s, r, (*pairSet).Add, 1)
		return
	}
	q.resizeRun(s, before, jobRun{before.first, r.last, r.tag})
}

// resizeRun replaces a run of an open subqueue by one that overlaps it.
func (q queue) resizeRun(s *subqueue, old, r jobRun) {
	q.c.deferred.runs.pairs.Replace(old.pair(), r.pair())
	s.jobs.Replace(s.runPair(old), s.runPair(r))
	q.countQueued(s, r.tag, r.len()-old.len())
}

// cutRun removes the jobs from first to last out of a run of an open subqueue.
func (q queue) cutRun(s *subqueue, r jobRun, first, last op.Sequence) {
	runs := &q.c.deferred.runs
	runs.jobs -= int(last - first + 1)
	if last < r.last {
		q.resizeRun(s, r, jobRun{last + 1, r.last, r.tag})
	} else {
		runs.pairs.Remove(r.pair())
		q.indexRun(s, r, (*pairSet).Remove, -1)
	}
	if r.first < first {
		rest := jobRun{r.first, first - 1, r.tag}
		runs.pairs.Add(rest.pair())
		q.indexRun(s, rest, (*pairSet).Add, 1)
	}
	if q.c.deferred.len() == 0 {
		q.c.deferred = nil
	}
}

// indexRun applies change, which is add or remove, to a run in its subqueue.
// times is 1 or -1 accordingly.
func (q queue) indexRun(s *subqueue, r jobRun, change func(*pairSet, keyValue), times int) {
	change(&s.jobs, s.runPair(r))
	q.countQueued(s, r.tag, r.len()*times)
	q.runs += times
	q.g.shared.tally.runs += times
	q.m.shared.tally.runs += times
	if oldest := &q.oldest[levelOf(r.tag.priority)]; times > 0 {
		*oldest = min(*oldest, r.first)
	}
}

func (q queue) countQueued(s *subqueue, tag jobTag, jobs int) {
	s.queued += jobs
	q.waits[levelOf(tag.priority)] += jobs
}

// addDelayed adds a delayed job to an open subqueue. One that is tagged counts
// as a part of the index, and not against max_delayed.
func (q queue) addDelayed(s *subqueue, job dueMessage, tag jobTag, tagged bool) {
	q.m.delays.addDeferred(q.g, q.c, job)
	q.indexDelayed(s, job, tag, (*pairSet).Add, 1)
	if tagged {
		q.addTag(job.Sequence, tag)
		q.countTagged(1)
	}
}

// removeDelayed removes a delayed job from an open subqueue.
func (q queue) removeDelayed(s *subqueue, seq op.Sequence) {
	tag, tagged := q.tagOf(seq)
	q.indexDelayed(s, dueMessage{seq, q.c.deferred.dueTime(seq)}, tag, (*pairSet).Remove, -1)
	q.m.delays.removeDeferred(q.g, q.c, seq)
	if tagged {
		q.removeTag(seq, tag)
		q.countTagged(-1)
	}
}

// indexDelayed is indexRun for a delayed job.
func (q queue) indexDelayed(s *subqueue, job dueMessage, tag jobTag, change func(*pairSet, keyValue), times int) {
	if job.Due != dueBlocked {
		change(&s.jobs, s.pair(sectionDelayed, tag.priority, uint64(job.Due), job.Sequence))
	}
	if s.ordered || job.Due == dueBlocked {
		change(&s.jobs, s.pair(sectionHolding, 0, 0, job.Sequence))
	}
	s.delayed += int32(times)
	q.waits[levelOf(tag.priority)] += times
}

func (q queue) countTagged(jobs int) {
	q.tagged += jobs
	q.m.shared.count(q.g, tally{tagged: jobs}, 1)
}

// undelivered is a job that a cursor has deferred.
type undelivered struct {
	seq   op.Sequence
	tag   jobTag
	run   jobRun // that has it, if inRun
	inRun bool
}

// findUndelivered returns a job that the cursor has deferred.
func (q queue) findUndelivered(seq op.Sequence) (job undelivered, ok bool) {
	d := q.c.deferred
	if d == nil {
		return job, false
	}
	if r, ok := d.runs.find(seq); ok {
		return undelivered{seq, r.tag, r, true}, true
	}
	tag, _ := q.tagOf(seq)
	return undelivered{seq: seq, tag: tag}, d.dueTime(seq) != 0
}

// removeUndelivered removes a job from its open subqueue, and with it those
// that follow in its run, up to most. It returns the last one that it removed.
func (q queue) removeUndelivered(s *subqueue, job *undelivered, most op.Sequence) (last op.Sequence) {
	if !job.inRun {
		q.removeDelayed(s, job.seq)
		return job.seq
	}
	last = min(job.run.last, most)
	q.cutRun(s, job.run, job.seq, last)
	return last
}

// deferNext moves a cursor of any group past its next message, which stays
// unsettled. It is due when its delay ends, or now.
func (m *Machine) deferNext(g *group, p op.PartitionID, c *cursor) {
	key := partitionKey{g.topic, p}
	job := dueMessage{c.next, max(m.delays.pending[key].dueTime(c.next), m.delayTime(), 1)}
	if g.shared == nil || g.shared.parks {
		m.delays.addDeferred(g, c, job)
	} else {
		q, tag := m.changeQueue(g, p), jobTag{}
		if job.Sequence <= m.topics.partition(key).prioritized && job.Sequence >= q.plainTo {
			tag.key = keyUnread
		}
		s := q.open(tag.key)
		q.addDelayed(s, job, tag, tag.key != keyIgnored)
		q.close(s)
	}
	m.moveTo(g, p, c, job.Sequence+1)
}

// removeDeferred removes a deferred message of any group: it is settled without
// a delivery. Those that follow in its run go with it, up to most. It returns
// the number of messages.
func (m *Machine) removeDeferred(g *group, p op.PartitionID, seq, most op.Sequence) uint64 {
	switch {
	case g.shared == nil:
		m.delays.removeDeferred(g, m.changeCursor(g, p), seq)
	case g.shared.parks:
		m.changeQueue(g, p).removeParked(seq)
	default:
		q := m.changeQueue(g, p)
		job, _ := q.findUndelivered(seq)
		s := q.open(job.tag.key)
		last := q.removeUndelivered(s, &job, most)
		q.close(s)
		return uint64(last-seq) + 1
	}
	return 1
}

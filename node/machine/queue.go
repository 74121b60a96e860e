package machine

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
)

// queue is one partition of a shared group. Its methods keep the invariants of
// the queueIndex.
type queue struct {
	*queueIndex
	m      *Machine
	g      *group
	c      *cursor
	policy *policy
	part   op.PartitionID
}

// changeQueue returns a partition of a shared group, which is about to change.
func (m *Machine) changeQueue(g *group, p op.PartitionID) queue {
	c := m.changeCursor(g, p)
	l := g.shared.indexes.Get(p)
	if l == nil {
		l = &queueIndex{}
		g.shared.indexes.Set(p, l)
		m.shared.count(g, l.tally(), 1)
	}
	return queue{l, m, g, c, m.policyOf(g), p}
}

// entry returns the entry of a message that has one.
func (q queue) entry(seq op.Sequence) *ledgerEntry { return q.m.ledger.At(q.m.ledger.find(q.c, seq)) }

// open returns the subqueue of a key, which the caller is about to change.
// close must follow.
func (q queue) open(key keyID) *subqueue {
	s := q.subqueue(key)
	if s.ordered {
		q.countOrder(s, (*pairSet).Remove, -1)
	}
	return s
}

// close ends a change of a subqueue, and removes it if it is empty.
func (q queue) close(s *subqueue) {
	if s.ordered {
		q.countOrder(s, (*pairSet).Add, 1)
	}
	if s.key >= keyFirst {
		q.rerank(s, q.m.logTime)
	}
}

// countOrder applies change, which is add or remove, to what depends on which
// job is the first of an ordered subqueue. times is 1 or -1 accordingly.
func (q queue) countOrder(s *subqueue, change func(*pairSet, keyValue), times int) {
	blocked := int(s.retries) + s.queued
	if p, ok := s.next(sectionDelivered, keyValue{}); !ok {
		if !q.firstIsOnHold(s) {
			blocked = max(0, blocked-1)
		}
	} else if first := q.entry(op.Sequence(p.Value)); first.state == DeliveryWaiting {
		blocked--
		q.indexWaiting(first, change, times)
	}
	q.blocked += blocked * times
	q.g.shared.tally.blocked += blocked * times
	q.m.shared.tally.blocked += blocked * times
}

// listing is where an entry belongs in the index.
type listing struct {
	subqueue  *subqueue // it is open
	tag       jobTag
	parkedKey op.KeyHash // in a group that parks, in place of the others
}

// unlist takes an entry out of the index before it changes, and list puts it
// back afterwards.
func (q queue) unlist(e *ledgerEntry) (at listing) {
	q.m.checkpoint.saveEntry(e)
	if q.g.shared.parks {
		at.parkedKey, _ = q.keyOf(e.seq)
		q.blockKey(at.parkedKey)
		q.indexParking(e, at.parkedKey, (*pairSet).Remove, -1)
		return at
	}
	at.tag, _ = q.tagOf(e.seq)
	at.subqueue = q.open(at.tag.key)
	q.index(e, at, (*pairSet).Remove, -1)
	return at
}

func (q queue) list(e *ledgerEntry, at listing) {
	if q.g.shared.parks {
		q.indexParking(e, at.parkedKey, (*pairSet).Add, 1)
		q.unblockKey(at.parkedKey)
		return
	}
	q.index(e, at, (*pairSet).Add, 1)
	q.close(at.subqueue)
}

// listFailed is list for an entry whose delivery has ended without an ack.
func (q queue) listFailed(e *ledgerEntry, at listing) {
	if q.g.shared.parks {
		q.endRun(e, at.parkedKey)
	} else if q.sparesRun(at) {
		q.spareBehind(e, at.subqueue)
	}
	q.list(e, at)
	if e.state == DeliveryDead {
		q.m.noteDying(q.g, e)
	}
}

// sparesRun reports whether the jobs of a key run keep their attempts when one
// before them fails.
func (q queue) sparesRun(at listing) bool {
	return q.m.settings.Version >= feature.KeyRunsFailAlone && at.subqueue.ordered && !q.policy.runFailsTogether
}

// spareBehind marks the rest of an entry's key run. They keep their leases, and
// the failed job may be settled by the time that those end.
func (q queue) spareBehind(e *ledgerEntry, s *subqueue) {
	for {
		p, ok := s.next(sectionDelivered, s.pair(sectionDelivered, 0, 0, e.seq+1))
		if !ok {
			return
		}
		e = q.entry(op.Sequence(p.Value))
		if e.state != DeliveryOut || e.marks&markSpared != 0 {
			return // an earlier call has marked the rest
		}
		q.m.work.Visit(1)
		q.m.checkpoint.saveEntry(e)
		e.marks |= markSpared
	}
}

// index applies change, which is add or remove, to the sets that the entry's
// state belongs in. times is 1 or -1 accordingly.
func (q queue) index(e *ledgerEntry, at listing, change func(*pairSet, keyValue), times int) {
	s := at.subqueue
	if s.ordered {
		change(&s.jobs, s.pair(sectionDelivered, 0, 0, e.seq))
	}
	if q.note(noteExempt, e.seq) == 0 {
		q.inProgress += times
		q.g.shared.tally.inProgress += times
		q.m.shared.tally.inProgress += times
	}
	switch e.state {
	case DeliveryOut:
		q.indexLease(e, change, times)
		s.running += int32(times)
		if s.key == keyNone {
			q.m.shared.count(q.g, tally{keyless: 1}, times)
		}
	case DeliveryWaiting:
		s.retries += int32(times)
		q.waits[levelOf(at.tag.priority)] += times
		if !e.wasSuspended() {
			change(&q.returned, keyValue{Key: uint64(e.seq)})
		}
		in := sectionDelivered
		if q.isFreeWake(e) {
			in = sectionFree
			s.free += int32(times)
			q.free += times
			q.m.shared.count(q.g, tally{free: 1}, times)
		}
		if !s.ordered {
			q.indexWaiting(e, change, times)
			change(&s.jobs, s.pair(in, at.tag.priority, e.due, e.seq))
		}
	case DeliveryDead:
	}
}

func (q queue) indexWaiting(e *ledgerEntry, change func(*pairSet, keyValue), times int) {
	change(&q.waiting, e.byTime())
	if e.wasSuspended() {
		change(&q.suspended, e.byTime())
		q.m.shared.count(q.g, tally{suspended: 1}, times)
	}
}

// unacked returns the entries that count for max_unsettled.
func (q queue) unacked() int { return int(q.c.count) - q.suspended.Len() }

func (q queue) indexLease(e *ledgerEntry, change func(*pairSet, keyValue), times int) {
	change(&q.inFlight, e.byTime())
	change(&q.byReceive, keyValue{uint64(e.receive()), uint64(e.seq)})
	q.g.shared.tally.leases += times
	q.m.shared.tally.leases += times
}

func (q queue) addTag(seq op.Sequence, tag jobTag) {
	q.tags.Add(keyValue{uint64(seq), tag.pack()})
	q.g.shared.tally.tags++
	q.m.shared.tally.tags++
}

func (q queue) removeTag(seq op.Sequence, tag jobTag) {
	q.tags.Remove(keyValue{uint64(seq), tag.pack()})
	q.g.shared.tally.tags--
	q.m.shared.tally.tags--
}

// setNote changes a note of a job. 0 removes it.
func (q queue) setNote(kind noteKind, seq op.Sequence, value uint64) {
	if old := q.note(kind, seq); old != 0 {
		q.notes[kind].Remove(keyValue{uint64(seq), old})
		q.m.shared.count(q.g, tally{notes: 1}, -1)
	}
	if value != 0 {
		q.notes[kind].Add(keyValue{uint64(seq), value})
		q.m.shared.count(q.g, tally{notes: 1}, 1)
	}
}

// removeEntry frees entry n of any group: its message is settled. The cursor
// was saved.
func (m *Machine) removeEntry(g *group, c *cursor, n uint32) {
	if g.shared == nil {
		m.ledger.remove(c, n)
		return
	}
	e := m.ledger.At(n)
	m.forgetDying(g, e)
	q := m.changeQueue(g, e.partition)
	at := q.unlist(e)
	if at.parkedKey != 0 {
		q.leave(at.parkedKey, job{seq: e.seq})
	} else if at.tag != (jobTag{}) {
		q.removeTag(e.seq, at.tag)
	}
	q.keepReported(e.seq)
	for kind := range noteKinds {
		q.setNote(kind, e.seq, 0)
	}
	m.ledger.remove(c, n)
	if g.shared.parks {
		q.unblockKey(at.parkedKey)
	} else {
		q.close(at.subqueue)
	}
}

// rebuild fills a new queueIndex from its tags and the cursor.
func (q queue) rebuild() {
	for n := q.c.head; n != 0; n = q.m.ledger.At(n).next {
		e := q.m.ledger.At(n)
		tag, _ := q.tagOf(e.seq)
		q.index(e, listing{subqueue: q.subqueue(tag.key), tag: tag}, (*pairSet).Add, 1)
	}
	if d := q.c.deferred; d != nil {
		for p := range d.runs.pairs.From(0) {
			r := runOf(p)
			q.indexRun(q.subqueue(r.tag.key), r, (*pairSet).Add, 1)
		}
		for p := range d.bySeq.From(0) {
			job := dueMessage{op.Sequence(p.Key), delayTime(p.Value)}
			tag, tagged := q.tagOf(job.Sequence)
			q.indexDelayed(q.subqueue(tag.key), job, tag, (*pairSet).Add, 1)
			if tagged {
				q.countTagged(1)
			}
		}
	}
	// From the back, because close removes one that has only dead jobs.
	for i := len(q.subqueues.all) - 1; i >= 0; i-- {
		q.close(q.subqueues.all[i])
	}
	q.subqueues.stale = 0
}

// This section changes the jobs that a shared group has moved past without a
// delivery. A delayed one is in the dueSet of cursor.deferred, any other in
// its runs.

// addRun adds jobs to an open subqueue. They extend the run before them, if
// that has their tag and room.
func (q queue) addRun(s *subqueue, r jobRun) {
	if q.c.deferred == nil {
		q.c.deferred = &deferred{}
	}
	runs := &q.c.deferred.runs
	runs.jobs += r.len()
	before, ok := runs.from(r.first - 1)
	extends := ok && before.last == r.first-1 && before.tag == r.tag && before.len()+r.len() <= q.m.limits.RunJobs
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
	s.onRunChanged(s.runPair(old))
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
	s.onRunChanged(s.runPair(r))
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

package machine

// This file finds the unsettled jobs of a shared group. An unsettled job has an
// entry in the ledger, or is deferred, or lies ahead of the cursor.

import (
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// unsettledJob implements View.Job for a job that is not settled.
func (m *Machine) unsettledJob(g *group, p op.PartitionID, seq op.Sequence, now op.LogMillis) JobView {
	v, c := m.View(), g.cursor(p)
	j := JobView{State: wire.JobReady}
	if d, delivered := v.Delivery(g.id, p, seq); delivered {
		j.Attempts, j.Expired = d.Attempts, d.Suspect
		switch {
		case d.State == DeliveryOut:
			j.State, j.Due, j.Cancelling = wire.JobRunning, d.Due, v.IsCancelled(g.id, d.Delivery)
		case d.State == DeliveryDead:
			j.State = wire.JobDead
			j.Reason = m.causeOfDeath(g, m.ledger.At(m.ledger.find(&c, seq))).reason()
			j.Expired = j.Reason == wire.JobReasonLeaseExpired
		case d.Suspended && d.Due == never:
			j.State = wire.JobSuspended
		case d.Suspended && d.Due > now:
			j.State, j.Due = wire.JobSuspended, d.Due
		case d.Due > now:
			j.State, j.Due = wire.JobRetrying, d.Due
		}
	} else if due := m.delayOf(g, p, &c, seq); due > m.delayTimeAt(now) && due != dueBlocked {
		j.State, j.Due = wire.JobDelayed, v.Delays().logTimeOf(due)
	}
	if j.State == wire.JobReady && (g.shared.byKey || !g.holds(p).isEmpty()) && v.Blocked(g.id, p, seq) {
		j.State = wire.JobBlocked
	}
	return j
}

// delayOf returns the delay time at which job seq, which was never delivered,
// is due for group g. It returns 0 for a job without a delay, and may return 0
// if the delay is over.
func (m *Machine) delayOf(g *group, p op.PartitionID, c *cursor, seq op.Sequence) delayTime {
	if seq >= c.next {
		return m.delays.pending[partitionKey{g.topic, p}].dueTime(seq)
	}
	if c.deferred == nil {
		return 0
	}
	return c.deferred.dueTime(seq)
}

// makeDue ends the delay, the backoff or the suspension of a job.
func (m *Machine) makeDue(g *group, p op.PartitionID, seq op.Sequence) {
	q := m.changeQueue(g, p)
	if n := m.ledger.find(q.c, seq); n != 0 {
		e := m.ledger.At(n)
		at := q.unlist(e)
		e.waitUntil(m.retryTime())
		q.list(e, at)
		return
	}
	if seq < q.c.next {
		m.setDeferredDue(g, p, dueMessage{seq, max(m.delayTime(), 1)})
	}
	// A job that the cursor has not reached has no due time of this group's
	// own. So change the due time in the partition, which all groups share.
	// Also change it if no other group reads the topic.
	if seq >= q.c.next || len(m.topics.readers(g.topic)) == 1 {
		m.endDelay(partitionKey{g.topic, p}, seq)
	}
}

// nextRunning implements View.NextJob for the jobs in flight.
func (m *Machine) nextRunning(g *group, p op.PartitionID, from JobPosition) JobPosition {
	q := m.View().Queue(g.id, p)
	x, _ := q.l.byReceive.Ceiling(keyValue{uint64(from.Receive), uint64(from.Sequence)})
	return JobPosition{op.ReceiveID(x.Key), op.Sequence(x.Value)}
}

// nextUnsettled implements View.NextJob for unsettled jobs in a state other
// than running. It searches only the data structures that can contain a job in
// that state, so that many jobs in one state do not hide the jobs in another.
func (m *Machine) nextUnsettled(g *group, p op.PartitionID, state wire.JobState, from op.Sequence, now op.LogMillis) op.Sequence {
	v := m.View()
	q := v.Queue(g.id, p)
	c, delayNow := &q.c, m.delayTimeAt(now)
	delays := m.delays.pending[partitionKey{g.topic, p}]

	var entries, deferred, ahead op.Sequence
	switch state {
	case wire.JobDead:
		return m.nextDying(c, from)
	case wire.JobRetrying:
		first, _ := q.l.returned.Ceiling(keyValue{Key: uint64(from)})
		return op.Sequence(first.Key)
	case wire.JobSuspended:
		return m.nextEntry(g, p, c, from)
	case wire.JobDelayed:
		if c.deferred != nil {
			deferred = orNone(c.deferred.dueSet.atOrAbove(from))
		}
		return lowest(deferred, orNone(delays.atOrAbove(max(from, c.next))))
	case wire.JobBlocked:
		// A job that is blocked by its name may also lie ahead of the cursor.
		ahead = g.holds(p).next(from)
		ahead = lowest(ahead, m.nextDying(c, from)) // users see jobs that wait for their dead letter as blocked
		if !g.shared.byKey {
			return ahead
		}
	default:
		ahead = m.nextAhead(g, p, max(from, c.next), state == wire.JobReady && delays != nil && !hasDue(&delays.byDue, delayNow))
	}
	// A job that is not due cannot be ready. If none is due, skip the entries,
	// so that many waiting retries do not hide the ready jobs.
	if state != wire.JobReady || hasDue(&q.l.waiting, m.retryTimeAt(now)) {
		entries = m.nextEntry(g, p, c, from)
	}
	if c.deferred != nil && (state == wire.JobAny || state == wire.JobBlocked || hasDue(&c.deferred.byDue, delayNow)) {
		deferred = orNone(c.deferred.dueSet.atOrAbove(from))
	}
	return lowest(lowest(entries, deferred), lowest(q.nextInRun(state, from), ahead))
}

// hasDue reports whether s, a set whose keys are due times, has a job that is
// due at now.
func hasDue[T delayTime | retryTime](s *pairSet, now T) bool {
	return s.Len() > 0 && T(s.First().Key) <= now
}

// nextInRun returns the lowest job at or above from that is in a run of the
// index (see jobRun) and may be in the given state, or 0.
func (q *QueueView) nextInRun(state wire.JobState, from op.Sequence) op.Sequence {
	if q.c.deferred == nil {
		return 0
	}
	r, ok := q.c.deferred.runs.from(from)
	// With order=key only the first job of a run can be ready.
	if ok && r.first < from && state == wire.JobReady && q.g.shared.byKey && r.tag.key >= keyFirst {
		r, ok = q.c.deferred.runs.from(r.last + 1)
	}
	if !ok {
		return 0
	}
	return max(from, r.first)
}

// orNone returns the sequence of d, a result of dueSet.atOrAbove, or 0 if that
// call found no message.
func orNone(d dueMessage) op.Sequence {
	if d.Sequence == math.MaxUint64 {
		return 0
	}
	return d.Sequence
}

// nextEntry returns the lowest job at or above from that has a ledger entry, or
// 0.
func (m *Machine) nextEntry(g *group, p op.PartitionID, c *cursor, from op.Sequence) op.Sequence {
	switch {
	case c.tail == 0 || m.ledger.At(c.tail).seq < from:
		return 0
	case c.deferred != nil && c.deferred.hasEntriesFrom(from):
		x, _ := c.deferred.entries.Ceiling(keyValue{Key: uint64(from)})
		return op.Sequence(x.Key)
	}
	d, _ := m.View().NextDelivery(g.id, p, from-1)
	return d.Sequence
}

// dyingVisitsMax is the longest list of dead entries that nextDying searches.
// With more, it returns the next ledger entry in any state.
const dyingVisitsMax = 256

// nextDying returns the lowest job at or above from that may be waiting for its
// dead letter, or 0. The caller must check the job's state.
func (m *Machine) nextDying(c *cursor, from op.Sequence) (next op.Sequence) {
	if c.dead.count > dyingVisitsMax {
		e := m.ledger.At(c.head)
		return m.nextEntry(m.groups.find(e.group), e.partition, c, from)
	}
	m.work.Visit(int(c.dead.count) / entriesPerVisit)
	for n := c.dead.head; n != 0; n = m.ledger.At(n).nextDead {
		if seq := m.ledger.At(n).seq; seq >= from {
			next = lowest(next, seq)
		}
	}
	return next
}

// nextAhead returns the first record at or above from that is neither in a gap
// nor settled ahead of the cursor, or 0 if there is none. If undelayed is set,
// it then also skips the records that have a due time.
func (m *Machine) nextAhead(g *group, p op.PartitionID, from op.Sequence, undelayed bool) op.Sequence {
	key := partitionKey{g.topic, p}
	from = m.skipSettled(g, p, from)
	if undelayed {
		from = m.View().Retention().firstUndelayed(key, from)
	}
	if from > m.topics.lastSeq(g.topic, p) {
		return 0
	}
	return from
}

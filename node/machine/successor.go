package machine

// This file keeps a successor from starting: a job whose name an earlier job
// still has. In an ordered subqueue it stays in its place, and so holds up its
// key. Anywhere else it is set aside, as a delayed job that is never due, and
// costs a Plan nothing from then on.

import "github.com/mortarmq/mortarmq/node/op"

func (q queue) isSuccessor(seq op.Sequence) bool { return q.g.names(q.part).isSuccessor(seq) }

// setAsideAppended sets aside the job that an op has appended, if it is a
// successor. One that is delayed, or that the group has not come to, is left to
// a later ActionDefer.
func (m *Machine) setAsideAppended(o *op.Op, a *Append) {
	t, _ := m.topics.find(a.Topic)
	if g := m.defaultGroup(t); g != nil && o.Delay() == 0 && g.names(a.Partition).isSuccessor(a.Sequence) {
		m.changeQueue(g, a.Partition).setAside(a.Sequence)
	}
}

// setAside sets a successor aside, and reports whether it could.
func (q queue) setAside(seq op.Sequence) bool {
	job, indexed := q.findUndelivered(seq)
	aside := Delayed{seq, dueBlocked}
	isNextPlain := seq == q.c.next && !q.policy.keyed && seq > q.m.topics.partition(partitionKey{q.g.topic, q.part}).prioritized
	if !indexed && !isNextPlain || indexed && q.subqueues.find(job.tag.key).ordered {
		return false
	}

	s, deferred := q.open(job.tag.key), q.c.deferred
	if indexed {
		q.removeUndelivered(s, &job, seq)
		q.c.deferred = deferred // as in retag
	}
	q.addDelayed(s, aside, job.tag, true)
	q.close(s)
	if !indexed {
		q.m.moveTo(q.g, q.part, q.c, seq+1)
	}
	return true
}

// block makes an unstarted job a successor, because of its name's line. It
// stays in its place until an ActionDefer sets it aside.
func (q queue) block(seq op.Sequence) {
	if job, indexed := q.findUndelivered(seq); indexed {
		s := q.open(job.tag.key)
		defer q.close(s)
	}
	q.g.names(q.part).sets[setSuccessors].add(keyValue{uint64(seq), uint64(behindLine)})
}

// release lets a successor start, because its predecessor has ended.
func (q queue) release(seq op.Sequence) {
	job, indexed := q.findUndelivered(seq)
	if !indexed {
		q.g.names(q.part).removeSuccessor(seq)
		return
	}
	s := q.open(job.tag.key)
	q.g.names(q.part).removeSuccessor(seq)
	q.close(s)
	if q.c.deferred.dueTime(seq) == dueBlocked {
		q.m.setDeferredDue(q.g, q.part, Delayed{seq, max(q.m.delayTime(), 1)})
	}
}

// firstAwaitsName reports whether the first queued job of a subqueue is a
// successor.
func (q queue) firstAwaitsName(s *subqueue) bool {
	n := q.g.names(q.part)
	return n != nil && n.sets[setSuccessors].count > 0 && n.isSuccessor(q.nextQueued(s, &position{}).seq)
}

// IsSuccessor reports whether a job waits for another one of its name. If a
// Plan yields such a job, an ActionDefer sets it aside.
func (q *QueueView) IsSuccessor(seq op.Sequence) bool { return q.g.names(q.part).isSuccessor(seq) }

package machine

// This file keeps single jobs from starting. A job that was never delivered is
// put on hold for a reason, and may start once each reason has released it.
// Leases, plans, counts and lists only ask whether a job is on hold, never why.
//
// In an ordered subqueue such a job stays in its place, and so holds up its
// key. Anywhere else it is set aside, and costs a Plan nothing from then on.

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
)

// holdReason says why a job is on hold.
type holdReason uint8

const (
	// holdForName: another job has its name. The detail is the partition of
	// that job, behindLine or behindCancel.
	holdForName holdReason = iota

	holdReasons
)

// holds has the jobs of a partition that are on hold, for each reason: their
// sequences, and a detail. A set may be nil. It is part of the jobTable that
// gives the reason, which stores it and removes the jobs that end.
type holds [holdReasons]*pairSet

func (g *group) holds(p op.PartitionID) (h holds) {
	if n := g.names(p); n != nil {
		h[holdForName] = &n.sets[setOnHold]
	}
	return h
}

// isEmpty reports whether no job is on hold.
func (h holds) isEmpty() bool {
	for _, s := range h {
		if s != nil && s.Len() > 0 {
			return false
		}
	}
	return true
}

// nextFor returns the first job from a sequence on that is on hold for a
// reason, or 0.
func (h holds) nextFor(why holdReason, from op.Sequence) (seq op.Sequence, detail uint64) {
	if h[why] == nil {
		return 0, 0
	}
	x, _ := h[why].Ceiling(keyValue{Key: uint64(from)})
	return op.Sequence(x.Key), x.Value
}

// next is nextFor for any reason.
func (h holds) next(from op.Sequence) (first op.Sequence) {
	for why := range holdReasons {
		seq, _ := h.nextFor(why, from)
		first = lowest(first, seq)
	}
	return first
}

// hasFor reports whether a job is on hold for a reason.
func (h holds) hasFor(why holdReason, seq op.Sequence) bool {
	next, _ := h.nextFor(why, seq)
	return next != 0 && next == seq
}

// has is hasFor for any reason.
func (h holds) has(seq op.Sequence) bool { return h != holds{} && seq != 0 && h.next(seq) == seq }

// add is queue.hold for a job that is in no subqueue yet. The reason has a set.
func (h holds) add(why holdReason, seq op.Sequence, detail uint64) {
	h[why].Add(keyValue{uint64(seq), detail})
}

// remove is queue.release for a job that is in no subqueue.
func (h holds) remove(why holdReason, seq op.Sequence) {
	_, detail := h.nextFor(why, seq)
	h[why].Remove(keyValue{uint64(seq), detail})
}

func (q queue) holds() holds { return q.g.holds(q.part) }

// hold puts a job on hold. It stays in its place until an ActionDefer sets it
// aside. No subqueue is open.
func (q queue) hold(why holdReason, seq op.Sequence, detail uint64) {
	if job, indexed := q.findUndelivered(seq); indexed {
		s := q.open(job.tag.key)
		defer q.close(s)
	}
	q.holds().add(why, seq, detail)
}

// release undoes hold. A job that was set aside is due now, unless it is on
// hold for another reason too.
func (q queue) release(why holdReason, seq op.Sequence) {
	job, indexed := q.findUndelivered(seq)
	if !indexed {
		q.holds().remove(why, seq)
		return
	}
	s := q.open(job.tag.key)
	q.holds().remove(why, seq)
	q.close(s)
	if q.c.deferred.dueTime(seq) == dueBlocked && !q.holds().has(seq) {
		q.m.setDeferredDue(q.g, q.part, dueMessage{seq, max(q.m.delayTime(), 1)})
	}
}

// firstIsOnHold reports whether the first queued job of a subqueue is on hold.
func (q queue) firstIsOnHold(s *subqueue) bool {
	h := q.holds()
	return !h.isEmpty() && h.has(q.nextQueued(s, &position{}).seq)
}

// dueBlocked is the due time of a deferred job that waits for no time: it is
// set aside, or parked (queue_format4.go). Its value is in checkpoints.
const dueBlocked delayTime = 1 << 62

// setAsideAppended sets aside the job that an op has appended, if it is on
// hold. One that is delayed, or that the group has not come to, is left to a
// later ActionDefer.
func (m *Machine) setAsideAppended(o *op.Op, a *Append) {
	t, _ := m.topics.find(a.Topic)
	if g := m.defaultGroup(t); g != nil && o.Delay() == 0 && g.holds(a.Partition).has(a.Sequence) {
		m.changeQueue(g, a.Partition).setAside(a.Sequence)
	}
}

// setAside sets aside a job that is on hold, and reports whether it could.
func (q queue) setAside(seq op.Sequence) bool {
	job, indexed := q.findUndelivered(seq)
	aside := dueMessage{seq, dueBlocked}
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

// checkAside finds a job that is set aside, and that nothing would release.
func (m *Machine) checkAside(g *group) string {
	for p := g.cursors.Next(0); p != noPartition && !g.shared.parks; p = g.cursors.Next(p + 1) {
		d := g.cursors.Find(p).deferred
		if d == nil {
			continue
		}
		for x := range d.byDue.From(uint64(dueBlocked)) {
			if !g.holds(p).has(op.Sequence(x.Value)) {
				return fmt.Sprintf("job %d of partition %d is set aside, and is not on hold", x.Value, p)
			}
		}
	}
	return ""
}

// IsOnHold reports whether a job must not start yet, though it may be due. If a
// Plan yields such a job, an ActionDefer sets it aside.
func (q *QueueView) IsOnHold(seq op.Sequence) bool { return q.g.holds(q.part).has(seq) }

// IsSuccessor reports whether a job waits for another one of its name.
//
// Deprecated: Use IsOnHold.
func (q *QueueView) IsSuccessor(seq op.Sequence) bool {
	return q.g.holds(q.part).hasFor(holdForName, seq)
}

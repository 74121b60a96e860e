package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// searchEvery is how often the search for late work runs while a node applies
// no ops.
const searchEvery = 200 * clock.Millisecond

// afterTurn checks a leader that has no work in progress. Then no receive may
// wait while a job is ready, and no lease may be long overdue.
func (r *receiveWatch) afterTurn(n *simNode) {
	l := &n.late
	if n != r.w.leader || !l.served || l.unfinished || l.stop.begun || n.process.Pending() > 0 {
		return
	}
	if n.process.Applied() == r.checked && r.w.Now < r.checkAt {
		return
	}
	r.checked, r.checkAt = n.process.Applied(), r.w.Now.Add(searchEvery)
	r.checkDeadlines()
	r.checkIndexes()
	var idle []*checker.Receive // one for each group that has no job ready
	for _, c := range r.conns {
		for _, x := range c.receives {
			asked := &r.w.Rec.Jobs.Receives[x.index]
			sameGroup := func(o *checker.Receive) bool { return o.Topic == asked.Topic && o.Group == asked.Group }
			if !x.accepted || x.ending || x.max == 0 || slices.ContainsFunc(idle, sameGroup) {
				continue
			}
			if job, _ := r.readyFor(x); job.Sequence != 0 {
				r.checkWait(c, x, job)
			} else {
				idle = append(idle, asked)
			}
		}
	}
}

// readyFor returns a job that a receive could get, and the count of its group's
// changes. The job's sequence is 0 if there is none. A job that became due
// after the last op is only returned once lateMax has passed.
func (r *receiveWatch) readyFor(x *openReceive) (checker.Job, int) {
	asked := &r.w.Rec.Jobs.Receives[x.index]
	g := r.w.queues.sharedGroup(r.n, asked.Topic, asked.Group)
	if g == nil || x.max == 0 || !r.n.serving() {
		return checker.Job{}, 0
	}
	v := r.n.process.Machine().View()
	_, _, at := v.Applied()
	at = max(at, 1) - 1 // log time is rounded down, so a timer ends within its millisecond
	at += op.LogMillis(max(r.n.late.mono.Sub(r.n.late.appliedAt)-lateMax, 0).Millis())
	for _, model := range g.models {
		seq := model.ready(at, v.Downtime())
		if seq != 0 && !r.w.Waived(PropertyReceiverWaits, "a delayed job holds no other back", model.ifCannotDefer(v, seq, at)) {
			return g.job(model.partition, seq), g.changes
		}
	}
	return checker.Job{}, g.changes
}

// ifHeldBack returns the reasons why a ready job may not be dispatched.
func (r *receiveWatch) ifHeldBack() []waiver.Reason {
	l := &r.n.late
	return []waiver.Reason{
		r.w.model.ifSpoiled(r.n), r.w.model.IfDamage(), l.ifScarce(), // records may be unreadable
		l.ifLacksOutput(), l.ifLacksMemory(),
		waiver.When(l.patient.Sub(l.refusedAt) <= resumeMax, "the node refused changes"),
	}
}

// checkWait checks a receive that waits although a job is ready.
func (r *receiveWatch) checkWait(c *jobConn, x *openReceive, job checker.Job) {
	l := &r.n.late
	conn := l.conn(c.id)
	full := waiver.When(conn == nil || l.patient.Sub(conn.fullAt) <= resumeMax, "the client had much to read")
	if !r.w.Waived(PropertyReceiverWaits, "no receive waits beside a job", append(r.ifHeldBack(), l.ifReading(), full, r.ifOnProbation(x, job))...) {
		r.w.Fail(PropertyReceiverWaits, "the receive %x waits, and %v is ready", x.id, job)
	}
}

// checkEmptyEnd checks a receive that did not wait and got nothing, though a
// job was ready when it was read.
func (r *receiveWatch) checkEmptyEnd(x *openReceive) {
	_, changes := r.readyFor(x)
	taken := waiver.When(changes != x.changes || r.n.process.Pending() > 0, "another receive may have got the job")
	if !r.w.Waived(PropertyReceiverWaits, "a receive ends empty only if nothing is ready", append(r.ifHeldBack(), taken, r.ifOnProbation(x, x.ready))...) {
		r.w.Fail(PropertyReceiverWaits, "the receive %x ends empty, and %v is ready", x.id, x.ready)
	}
}

// onHeldBack runs when a receive was allowed to end empty although a job may
// have been ready. A worker cannot know better than the broker, so the checks
// of workers treat that group's jobs as ready only from now on.
func (r *receiveWatch) onHeldBack(x *openReceive) {
	asked := &r.w.Rec.Jobs.Receives[x.index]
	since := r.w.Queue(asked.Topic).ReadySince
	for job := range since { // order-free: each on its own
		if job.Group == asked.Group {
			since[job] = r.w.Now
		}
	}
}

// slowSlackMax is how late a lease may expire while commits are slow
// (queues.md, "The clock of leases"), with an allowance.
const slowSlackMax op.LogMillis = 2250

// checkDeadlines looks for leases that should have expired.
func (r *receiveWatch) checkDeadlines() {
	l, q := &r.n.late, &r.w.queues
	if r.w.QueuesLost || r.n.process.Applied() != q.log.seen.entry {
		return
	}
	now := l.logTime(r.n.process.Machine().View())
	for _, model := range q.models {
		for i, j := range model.jobs {
			overdue := j.state == jobInFlight && max(j.until, j.grace)+op.LogMillis(lateMax.Millis()) < now
			if overdue && !r.w.Waived(PropertyLate, "a lease of a shared group expires in time",
				waiver.When(now < max(j.until, j.grace)+slowSlackMax && r.w.slow.wasSlowLately(), "commits are slow"),
				l.ifScarce(), waiver.When(l.patient.Sub(l.refusedAt) <= resumeMax, "the node refused changes"),
			) {
				model.fail(PropertyLate, i, "its lease ended %d ms ago, and it is still in flight", now-j.until)
			}
		}
	}
}

// checkIndexes checks that an idle leader has indexed all jobs that its budget
// allows. So the waiver for an index that is behind does not last.
func (r *receiveWatch) checkIndexes() {
	q := &r.w.queues
	if r.w.QueuesLost || r.n.process.Applied() != q.log.seen.entry {
		return
	}
	for _, m := range q.models {
		if m.lacksIndex && !m.isOverBudget() && !r.w.Waived(PropertyPriority, "the index catches up", append(r.ifHeldBack(), r.n.late.ifReading())...) {
			m.fail(PropertyPriority, int(m.next)-1, "the leader has no work, and has not indexed all jobs of the partition")
		}
	}
}

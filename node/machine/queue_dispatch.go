package machine

import (
	"math"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// deal applies a Deal: its steps, and the rules of format 5 around a lease.
func (m *Machine) deal(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g != nil && m.diesOnReceive(g) && !m.lacksDeadLetterTopic(g) {
		res.Dead = m.rejectSpent(g, o)
	}
	m.dispatch(o, res)
}

// diesOnReceive reports whether a job that has used up its attempts waits like
// any retry. Until a receive comes for it, its last worker may still settle or
// extend it.
func (m *Machine) diesOnReceive(g *group) bool {
	return g.shared != nil && m.setting(g, op.SettingDeadLetterOnReceive, op.SettingDeadLetterOnReceive.Info().Default) == 1
}

// lacksDeadLetterTopic reports whether a group's topic names a dead-letter
// topic that does not exist.
func (m *Machine) lacksDeadLetterTopic(g *group) bool {
	t, _ := m.topics.find(g.topic)
	_, exists := m.topics.byName[t.deadLetterTopic]
	return t.deadLetterTopic != "" && !exists
}

// leasedBy returns the number of the entry that a step asks to lease, or 0.
func (m *Machine) leasedBy(g *group, s op.Step) uint32 {
	if s.Action != op.ActionLease || uint16(s.Partition) >= g.partitions {
		return 0
	}
	return m.ledger.find(g.cursors.Find(s.Partition), s.Sequence)
}

// rejectSpent makes the jobs of a Deal that have used up their attempts wait
// for their dead letters, so their steps have no effect. It reports whether
// there were any.
func (m *Machine) rejectSpent(g *group, o *op.Op) (rejected bool) {
	for i := range o.Steps() {
		n := m.leasedBy(g, o.Step(i))
		if n == 0 {
			continue
		}
		if e := m.ledger.At(n); e.state == DeliveryWaiting && e.retryAt() <= m.retryTime() && m.outOfAttempts(g, e) {
			m.changeQueue(g, e.partition).reject(n, nil)
			rejected = true
		}
	}
	return rejected
}

// dispatch applies one dispatch batch of a shared group: a list of steps, each
// of which leases, renews, indexes, defers, skips or cancels a message. The
// leader planned the batch from an earlier state, so each step is checked
// again, and one that no longer fits has no effect. The leader reads the
// outcomes from the View.
func (m *Machine) dispatch(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g == nil || g.shared == nil {
		res.refuse(wire.CodeUnknownGroup, "the group was deleted")
		return
	}
	m.work.Visit(o.Steps())
	m.shared.dealTime = o.Timestamp
	m.shared.dealFirst = o.Delivery
	var q queue
	for i := range o.Steps() {
		s := o.Step(i)
		if uint16(s.Partition) >= g.partitions || s.Sequence == 0 || s.Sequence > m.topics.lastSeq(g.topic, s.Partition) {
			continue
		}
		if q.queueIndex == nil || q.part != s.Partition {
			q = m.changeQueue(g, s.Partition)
		}
		if q.step(&s, o.Delivery+op.DeliveryID(i)) {
			res.Count++
		}
	}
}

// step applies one step, and reports whether it had an effect.
func (q queue) step(s *op.Step, id op.DeliveryID) bool {
	c, seq := q.c, s.Sequence
	switch s.Action {
	case op.ActionLease, op.ActionBlock:
		if q.g.shared.parks {
			return q.stepParking(s, id)
		}
		return s.Action == op.ActionLease && q.lease(s, id)
	case op.ActionRenew:
		n := q.m.ledger.find(c, seq)
		if n == 0 || !q.m.ledger.At(n).isLeasedTo(s.Receive) {
			return false
		}
		e := q.m.ledger.At(n)
		q.setDeadline(e, s.LeaseMillis)
		e.marks |= markRepeated
		return true
	case op.ActionIndex:
		return q.m.settings.Version >= feature.JobIndex && q.indexStep(s)
	case op.ActionTooLate:
		return q.m.keepsCauses(q.g) && q.endTooLate(seq)
	case op.ActionPostpone:
		return q.postpone(s, id)
	case op.ActionDefer:
		if q.holds().has(seq) && q.m.delayOf(q.g, q.part, c, seq) <= q.m.delayTime() {
			return q.setAside(seq)
		}
		if seq != c.next {
			return false
		}
		q.m.deferNext(q.g, q.part, c)
		return true
	default:
		return q.skip(seq)
	}
}

// endTooLate cancels a job that has expired, unless it has started or ended.
func (q queue) endTooLate(seq op.Sequence) bool {
	unstarted := seq == q.c.next || q.c.deferred.has(seq)
	if n := q.m.ledger.find(q.c, seq); n != 0 {
		unstarted = q.m.ledger.At(n).isGivenBackUnseen()
	}
	if !unstarted {
		return false
	}
	q.m.settleCancelled(q.g, q.part, seq, causeOf(wire.JobReasonTooLate))
	q.g.ends(q.part).tooLate++
	return true
}

// postpone delays a due job as a decline would, but never fails it. A suspended
// job stays so, and counts for no limit.
func (q queue) postpone(s *op.Step, id op.DeliveryID) bool {
	// Only an entry can wait, so a redriven job is leased and given back
	// unseen.
	isNew := q.m.ledger.find(q.c, s.Sequence) == 0
	if isNew && !q.lease(s, id) {
		return false
	}
	e := q.entry(s.Sequence)
	if !isNew && (e.state != DeliveryWaiting || e.retryAt() > q.m.retryTime()) {
		return false
	}
	at := q.unlist(e)
	q.setNote(noteDeclines, e.seq, min(q.note(noteDeclines, e.seq), declineDoublings))
	_, delay := q.decline(e)
	e.waitUntil(q.m.retryTime().add(delay))
	q.list(e, at)
	if isNew {
		e.attempts = 0
		q.refundUnseen(e, at.tag.key)
	}
	return true
}

// skip settles a message that is meant for another group.
func (q queue) skip(seq op.Sequence) bool {
	switch {
	case seq == q.c.next:
		q.m.moveTo(q.g, q.part, q.c, seq+1)
	case q.m.settings.Version >= feature.JobIndex && q.c.deferred.has(seq):
		q.m.removeDeferred(q.g, q.part, seq, seq)
	default:
		return false
	}
	q.c.start++ // skipped: neither delivered nor dropped (M5)
	q.m.endJobs(q.g, q.part, endSkipped, seq, seq, 0)
	return true
}

// lease starts a job, unless a limit or the order of its key forbids that.
// Which of the jobs that may start comes first is the leader's choice (Plan).
func (q queue) lease(s *op.Step, id op.DeliveryID) bool {
	charged := q.nextCharge(s.Sequence, joboption.Price(s.Price))
	if q.policy.room(q.g.shared.tally.leases) == 0 || !q.affords(limiterOfGroup, 0, charged.required()) {
		return false
	}
	if s.Sequence != q.c.next {
		if n := q.m.ledger.find(q.c, s.Sequence); n != 0 {
			return q.leaseAgain(q.m.ledger.At(n), s, id, charged)
		}
	}
	return q.leaseFirst(s, id, charged)
}

// affords reports whether a key's bucket in a limiter can pay a cost now.
func (q queue) affords(which int, key keyID, cost uint32) bool {
	b := q.m.bucketOf(q.g, which, key, q.m.logTime)
	return b.wait(cost) == 0
}

// entriesMax returns how many entries a cursor may have. From format 5 on those
// of a shared group are mostly bounded by their memory.
func (m *Machine) entriesMax(g *group) uint32 {
	if g.shared != nil && m.settings.Version >= feature.JobIndex {
		return 1 << 24
	}
	return wire.MaxUnsettled
}

// leaseFirst leases a job that was never delivered.
func (q queue) leaseFirst(s *op.Step, id op.DeliveryID, charged charge) bool {
	c, seq := q.c, s.Sequence
	job, indexed := undelivered{}, false
	if seq != c.next {
		if job, indexed = q.findUndelivered(seq); !indexed {
			return false
		}
	}
	isFull := c.count == q.m.entriesMax(q.g) || q.policy.roomToStart(q.g.shared) == 0
	if isFull || q.holds().has(seq) || !q.keyAllows(job.tag.key, charged.required()) || !q.mayStartFirst(&job, s.Receive) {
		return false
	}

	at := listing{subqueue: q.open(job.tag.key), tag: job.tag}
	e := q.m.ledger.add(c, q.g.id, q.part, seq)
	kind := kindNew
	if !indexed {
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else if q.removeUndelivered(at.subqueue, &job, seq); !job.inRun {
		kind = kindDue
	}
	if job.tag != (jobTag{}) {
		q.addTag(seq, job.tag)
	}
	q.setNote(noteRetries, seq, s.Retries)
	if q.m.workflows.HasLane(q.g.id, q.part) && q.m.workflows.Replays.IsExempt(e.job()) { // it was exempt before a redrive
		q.setNote(noteExempt, seq, 1)
	}
	q.beginLease(e, s, id)
	q.countStart(seq, at, kind, charged)
	q.list(e, at)
	q.m.takeName(q.g, JobPlace{q.part, seq})
	return true
}

// leaseAgain leases a job that waits for its next attempt.
func (q queue) leaseAgain(e *ledgerEntry, s *op.Step, id op.DeliveryID, charged charge) bool {
	tag, _ := q.tagOf(e.seq)
	isDue := e.state == DeliveryWaiting && e.retryAt() <= q.m.retryTime()
	if !isDue || !q.keyAllows(tag.key, charged.required()) || !q.followsOwn(tag.key, e.seq, s.Receive) {
		return false
	}
	at := q.unlist(e)
	if e.attempts > 0 && !e.wasSuspended() {
		q.c.retries++
	}
	if q.m.workflows.HasLane(e.group, e.partition) {
		q.m.workflows.BeginRun(e.job())
	}
	if e.attempts == 0 && s.Retries != 0 { // postpone has made the entry without them
		q.setNote(noteRetries, e.seq, s.Retries)
	}
	q.beginLease(e, s, id)
	q.countStart(e.seq, at, kindDue, charged)
	q.list(e, at)
	return true
}

// keyAllows reports whether the limits per key let a job start.
func (q queue) keyAllows(key keyID, cost uint32) bool {
	if !q.policy.keyed {
		return key != keyUnread
	}
	if key < keyNone || q.lacksRunningKeys() {
		return false
	}
	if !q.policy.mayLimitRunningKeys && !q.policy.ratePerKey.limits() {
		return true
	}
	return q.keyRoom(q.subqueues.find(key)) > 0 && q.affords(limiterOfKeys, key, cost)
}

// lacksRunningKeys reports whether max_running_per_key cannot be checked yet,
// because jobs that started before it was set still lack their keys.
func (q queue) lacksRunningKeys() bool {
	s := q.subqueues.special[keyIgnored]
	return q.policy.mayLimitRunningKeys && s != nil && s.running > 0
}

// followsOwn reports whether order=key lets a receive have a job that was
// delivered before. It does if the job is the first of its key, or if the same
// receive holds the one before it (M15).
func (q queue) followsOwn(key keyID, seq op.Sequence, receive op.ReceiveID) bool {
	if !q.g.shared.byKey || key < keyFirst {
		return true
	}
	before := q.subqueues.find(key).deliveredBefore(seq)
	return before == 0 || q.entry(before).isLeasedTo(receive)
}

// mayStartFirst is followsOwn for a job that was never delivered. That one
// comes behind all that were, and must not overtake one that waits.
func (q queue) mayStartFirst(job *undelivered, receive op.ReceiveID) bool {
	key, seq := job.tag.key, job.seq
	if !q.g.shared.byKey || key < keyFirst {
		return true
	}
	s := q.subqueues.find(key)
	// The first run either has the job, or lies behind it.
	if first, ok := s.next(sectionQueued, keyValue{}); ok {
		if end := op.Sequence(first.Value); end < seq || job.inRun && job.run.first < seq {
			return false
		}
	}
	// A delayed job may come due behind one with a higher sequence. Delivered
	// jobs are ordered by sequence, so leasing it would swap the two.
	last := s.deliveredBefore(math.MaxUint64)
	return last == 0 || last < seq && q.entry(last).isLeasedTo(receive)
}

// mayResume reports whether a job whose lease has expired may be in flight
// again. That is no start, so a pause and the rates do not apply.
func (q queue) mayResume(e *ledgerEntry) bool {
	if q.g.shared.parks {
		key, _ := q.keyOf(e.seq)
		return q.mayLease(key, job{seq: e.seq}, e.seq, e.receive())
	}
	tag, _ := q.tagOf(e.seq)
	keyIsFull := q.policy.mayLimitRunningKeys &&
		(tag.key < keyNone || q.lacksRunningKeys() || roomUnder(q.m.maxRunningOf(q.g, tag.key), q.runningOf(q.subqueues.find(tag.key))) == 0)
	return !keyIsFull && roomUnder(q.policy.maxRunning, q.g.shared.tally.leases) > 0 && q.followsOwn(tag.key, e.seq, e.receive())
}

// countStart notes a start for the rates, and for whose turn comes next.
func (q queue) countStart(seq op.Sequence, at listing, kind jobKind, charged charge) {
	q.chargeStart(seq, at.tag.key, charged)
	s := at.subqueue
	if s.awaited.seq == seq {
		s.awaited = awaitedJob{}
	}
	// A free wake that overtakes must not use up the turn of the job that waits
	// for the group's bucket. That job could wait for ever.
	if charged.cost == 0 && !q.affords(limiterOfGroup, 0, q.m.nextCost(q.g)) {
		return
	}
	if q.policy.fairByCost {
		q.g.shared.spent.countStart(q.costShareOf(s), charged.cost)
	}
	q.served = q.g.shared.tick()
	q.dueTurn = q.dueTurn.after(at.tag.priority, kind)
	s.served = q.served
	s.dueTurn = s.dueTurn.after(at.tag.priority, kind)
	if s.key == keyNone {
		q.g.shared.keylessServed = s.served
	}
}

// nextCost returns the cost that a group's bucket must pay next, as far as this
// node knows.
func (m *Machine) nextCost(g *group) uint32 {
	a := g.shared.awaited
	if a.seq == 0 || m.View().Settled(g.id, a.part, a.seq) {
		return 1
	}
	return a.cost
}

func (q queue) beginLease(e *ledgerEntry, s *op.Step, id op.DeliveryID) {
	if e.attempts < math.MaxUint16 && !e.wasSuspended() {
		e.attempts++
	}
	if e.attempts == 1 && !e.wasSuspended() {
		e.first = q.m.shared.dealTime
	}
	e.delivery = id
	e.holder = uint64(s.Receive)
	e.leaseUntil(q.m.deadline(s.LeaseMillis))
	e.marks &^= markExpired | markRepeated | markSpared | markSuspended
}

// deadline returns the end of a lease that begins now. Log time is rounded
// down, so a whole lease needs one millisecond more.
func (m *Machine) deadline(leaseMillis uint32) leaseTime {
	if leaseMillis == 0 {
		return m.leaseTime()
	}
	return m.leaseTime().add(op.LogMillis(min(leaseMillis, wire.MaxLeaseMillis)) + 1)
}

// setDeadline puts an entry in flight, with a lease that begins now.
func (q queue) setDeadline(e *ledgerEntry, leaseMillis uint32) {
	at := q.unlist(e)
	e.leaseUntil(q.m.deadline(leaseMillis))
	q.list(e, at)
}

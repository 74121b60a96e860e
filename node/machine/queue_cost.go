package machine

// This file charges the runs of jobs to the rates of their group and their key
// (cost.md).

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
)

// charge is what the last run of a job was charged. It is the job's noteCharge,
// which is 0 if the job has no price and has reported nothing.
type charge struct {
	cost  uint32
	flags uint16
}

// The flags of a charge. Their numbers are in checkpoints.
const (
	chargeFreeWakes uint16 = 1 << iota // the job has free_wakes
	chargeWake                         // the run followed a wait
	chargeUnseen                       // no handler has seen the run
	chargeReported                     // the cost is the one that the run has reported
	chargeUnmetered                    // shifted by a limiter: that had no rate, and has taken nothing
	_

	// These are of version 9.

	chargeRefunded   // the key has got all but 1 back
	chargeOverBudget // the run has ended at a metered step, to wait for a budget
	chargeResumed    // the run followed that wait
)

func (c charge) has(flag uint16) bool { return c.flags&flag != 0 }

// takenBy returns what one limiter has taken.
func (c charge) takenBy(which int) uint32 {
	if c.has(chargeUnmetered << which) {
		return 0
	}
	if c.has(chargeRefunded) && which == limiterOfKeys {
		return 1
	}
	return c.cost
}

// required returns what the buckets must hold for the start. A job that waits
// at a metered step resumes as soon as the debt is repaid. It is then charged
// its whole estimate, or else all such jobs would resume before the first of
// them has reported anything.
func (c charge) required() uint32 {
	if c.has(chargeResumed) {
		return 1
	}
	return c.cost
}

// resumesNext reports whether the next start ends a wait for a budget.
func (c charge) resumesNext() bool {
	return c.has(chargeOverBudget) || c.has(chargeUnseen) && c.has(chargeResumed)
}

// wakesNext reports whether the next start of a waiting job is a wake. A run
// that no handler has seen is repeated as what it was.
func (c charge) wakesNext(e *ledgerEntry) bool {
	if c.has(chargeUnseen) {
		return c.has(chargeWake)
	}
	return e.wasSuspended()
}

func (q queue) lastCharge(seq op.Sequence) charge {
	note := q.note(noteCharge, seq)
	return charge{uint32(note) ^ 1, uint16(note >> 32)}
}

// setCharge needs the job's entry to be unlisted, if that changes isFreeWake.
func (q queue) setCharge(seq op.Sequence, c charge) {
	q.setNote(noteCharge, seq, uint64(c.flags)<<32|uint64(c.cost^1))
}

// isFreeWake reports whether the next start of a waiting job costs nothing.
func (q queue) isFreeWake(e *ledgerEntry) bool {
	last := q.lastCharge(e.seq)
	return last.has(chargeFreeWakes) && last.wakesNext(e)
}

// nextCharge returns the charge for the next start of a job.
func (q queue) nextCharge(seq op.Sequence, price joboption.Price) charge {
	c := charge{cost: price.OfStart()}
	if price == 0 {
		return c
	}
	if n := q.m.ledger.find(q.c, seq); n != 0 {
		switch last := q.lastCharge(seq); {
		case last.resumesNext():
			c.flags = chargeResumed
		case last.wakesNext(q.m.ledger.At(n)):
			c = charge{price.OfWake(), chargeWake}
		}
	}
	if price.OfWake() == 0 {
		c.flags |= chargeFreeWakes
	}
	return c
}

// chargeStart takes the cost of a start from both rates. The job's entry is
// unlisted.
func (q queue) chargeStart(seq op.Sequence, key keyID, c charge) {
	for which, id := range [limiterCount]keyID{limiterOfKeys: key} {
		// A plain job gets no note, so it always counts as charged.
		if c.cost > 0 && !q.m.countStart(q.g, which, id, c.cost) && c.cost > 1 {
			c.flags |= chargeUnmetered << which
		}
	}
	q.setCharge(seq, c)
}

// noteUnseen comes before refundUnseen, while the entry is unlisted.
func (q queue) noteUnseen(e *ledgerEntry) {
	if c := q.lastCharge(e.seq); c != (charge{cost: 1}) {
		c.flags |= chargeUnseen
		q.setCharge(e.seq, c)
	}
}

// refundUnseen gives the rates back the start of a job that no handler has
// seen.
func (q queue) refundUnseen(e *ledgerEntry, key keyID) {
	c := q.lastCharge(e.seq)
	if c.has(chargeReported) {
		return
	}
	q.m.refundStart(q.g, limiterOfGroup, 0, e.delivery, c.takenBy(limiterOfGroup))
	if q.m.refundStart(q.g, limiterOfKeys, key, e.delivery, c.takenBy(limiterOfKeys)) {
		q.m.rerankKey(q.g, key)
	}
}

// settleCost applies a Charge. A run reports its sum so far, which only rises.
// So a report that is repeated or overtaken has no effect.
func (m *Machine) settleCost(o *op.Op, res *Result) {
	g, e := m.findRun(o, res)
	if e == nil {
		return
	}
	q := m.changeQueue(g, o.Partition)
	last, cost := q.lastCharge(e.seq), o.Cost()
	if o.IsRefund() {
		q.refundEstimate(e.seq, last)
		return
	}
	if last.has(chargeReported) && cost <= last.cost {
		return
	}
	q.setCharge(e.seq, charge{cost, last.flags&(chargeFreeWakes|chargeWake|chargeResumed) | chargeReported})
	q.correctCharge(e.seq, last, cost)

	if last.has(chargeReported) {
		cost -= last.cost
	}
	if m.settings.Version >= feature.Budgets {
		q.addReported(e.seq, cost)
	}
}

// refundEstimate gives a run's key its estimate back. The group's bucket keeps
// the charge, because it protects a provider that may be failing. The key still
// pays 1, so that its rate bounds its attempts.
func (q queue) refundEstimate(seq op.Sequence, last charge) {
	taken := last.takenBy(limiterOfKeys)
	if last.has(chargeReported) || taken <= 1 {
		return
	}
	last.flags |= chargeRefunded
	q.setCharge(seq, last)

	tag, _ := q.tagOf(seq)
	b := q.m.bucketOf(q.g, limiterOfKeys, tag.key, q.m.logTime)
	b.refund(taken - 1)
	q.m.correctBucket(q.g, limiterOfKeys, tag.key, b)
	q.m.rerankKey(q.g, tag.key)
}

// noteOverBudget comes before the suspension of a run at a metered step. Its
// next start is no free wake, and is charged the estimate again. So a run that
// has reported nothing gets its estimate back.
func (q queue) noteOverBudget(seq op.Sequence) {
	last := q.lastCharge(seq)
	q.setCharge(seq, charge{flags: chargeOverBudget})
	if !last.has(chargeReported) {
		q.correctCharge(seq, last, 0)
	}
}

// correctCharge settles the difference between a run's charge and a cost.
func (q queue) correctCharge(seq op.Sequence, last charge, cost uint32) {
	m, g := q.m, q.g
	tag, _ := q.tagOf(seq)
	if q.policy.fairByCost {
		q.costShareOf(q.subqueues.find(tag.key)).correct(last.cost, cost)
	}
	for which, key := range [limiterCount]keyID{limiterOfKeys: tag.key} {
		b := m.bucketOf(g, which, key, m.logTime)
		if taken := last.takenBy(which); cost > taken {
			b.take(cost - taken)
		} else {
			b.refund(taken - cost)
		}
		m.correctBucket(g, which, key, b)
	}
	m.rerankKey(g, tag.key)
}

// clearDebt leaves a bucket empty if it has a debt.
func (m *Machine) clearDebt(g *group, which int, key keyID) {
	if b := m.bucketOf(g, which, key, m.logTime); b.debt() > 0 {
		b.used = b.capacity()
		m.correctBucket(g, which, key, b)
	}
}

// rerankKey follows a change of a key's bucket or limits. The key may wait for
// a timer in each partition that it was published to.
func (m *Machine) rerankKey(g *group, key keyID) {
	m.work.Visit(int(g.partitions) / 8)
	for p := range op.PartitionID(g.partitions) {
		if l := g.shared.queueIndex(p); l != nil && l.subqueues.byKey[key] != nil {
			m.changeQueue(g, p).rerank(l.subqueues.byKey[key], m.logTime)
		}
	}
}

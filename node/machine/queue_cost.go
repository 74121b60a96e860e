package machine

// This file charges the runs of jobs to the rates of their group and their key
// (cost.md).

import (
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
)

// charge is what the last run of a job was charged. It is the job's noteCharge,
// which is 0 if the job has no price and has reported nothing.
type charge struct {
	cost  uint32
	flags uint8
}

// The flags of a charge. Their numbers are in checkpoints.
const (
	chargeFreeWakes uint8 = 1 << iota // the job has free_wakes
	chargeWake                        // the run followed a wait
	chargeUnseen                      // no handler has seen the run
	chargeReported                    // the cost is the one that the run has reported
	chargeUnmetered                   // shifted by a limiter: that had no rate, and has taken nothing
)

func (c charge) has(flag uint8) bool { return c.flags&flag != 0 }

// takenBy returns what one limiter has taken.
func (c charge) takenBy(which int) uint32 {
	if c.has(chargeUnmetered << which) {
		return 0
	}
	return c.cost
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
	return charge{uint32(note) ^ 1, uint8(note >> 32)}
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
	if n := q.m.ledger.find(q.c, seq); n != 0 && q.lastCharge(seq).wakesNext(q.m.ledger.At(n)) {
		c = charge{price.OfWake(), chargeWake}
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
	if last.has(chargeReported) && cost <= last.cost {
		return
	}
	q.setCharge(e.seq, charge{cost, last.flags&(chargeFreeWakes|chargeWake) | chargeReported})

	tag, _ := q.tagOf(e.seq)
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

package machine

import (
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has the ops that name a delivery of a shared group. The table in
// queues.md, "Receipts", says what each does in each state.

// findReceipt returns the number of the entry whose last delivery the op names,
// 0 if it refuses.
func (m *Machine) findReceipt(g *group, o *op.Op, res *Result) uint32 {
	n := m.ledger.find(g.cursors.Find(o.Partition), o.Sequence)
	switch {
	case n == 0 || o.Delivery > m.ledger.At(n).delivery:
		res.refuse(wire.CodeUnknownDelivery, workflows.TextReceiptSettled)
	case o.Delivery < m.ledger.At(n).delivery:
		res.refuse(wire.CodeStaleOwner, workflows.TextReceiptStale)
	case m.ledger.At(n).wasSuspended():
		res.refuse(wire.CodeUnknownDelivery, workflows.TextReceiptSuspended)
	default:
		return n
	}
	return 0
}

// nackShared gives a delivery back. A second NACK changes nothing, because a
// client repeats one whose answer was lost.
func (m *Machine) nackShared(g *group, o *op.Op, res *Result) {
	n := m.findReceipt(g, o, res)
	if n == 0 {
		return
	}
	e := m.ledger.At(n)
	if o.Reason == op.NackReject {
		m.changeQueue(g, o.Partition).reject(n, o.Text)
		res.Dead = true
		return
	}
	if e.state != DeliveryOut && !e.hasExpired() {
		return
	}
	// Two gateways hold the same receipt if a caller has retried its request at
	// the second. The first sees only that its caller is gone, and must not
	// release the message that the second has delivered.
	if o.Reason == op.NackUnseenUnlessRepeated && e.marks&markRepeated != 0 {
		return
	}
	q := m.changeQueue(g, o.Partition)
	at := q.unlist(e)
	e.uncountFailure()

	hasLane := m.workflows.HasLane(g.id, o.Partition)
	reason, delay := o.Reason, min(op.LogMillis(o.DelayMillis), DelayMillisMax)
	switch reason {
	case op.NackDecline:
		reason, delay = q.decline(e)
	case op.NackRetry: // a worker knows the job
		q.setNote(noteDeclines, e.seq, 0)
		if hasLane {
			m.workflows.EndHoldByFailure(e.job())
		}
	}
	res.Spared = e.marks&markSpared != 0
	if backoff, isCounted := m.stepBackoff(e); isCounted && reason == op.NackRetry {
		if o.Flags&op.FlagDelay != 0 {
			backoff = delay
		}
		e.waitUntil(m.retryTime().add(backoff))
		e.marks &^= markSuspect
	} else if reason == op.NackRetry && !res.Spared {
		if o.Flags&op.FlagDelay == 0 {
			delay = m.backoff(g, e)
		}
		m.countFailure(g, n, delay)
		e.marks &^= markSuspect // the worker survived this message
	} else {
		e.waitUntil(m.retryTime().add(delay))
	}
	if reason >= op.NackUnseen && e.attempts > e.failures && (e.attempts > 1 || !(hasLane && m.workflows.HasRun(e.job()))) {
		e.attempts--
	}
	if reason >= op.NackUnseen {
		q.noteUnseen(e)
	}
	m.ledger.texts.offer(g, e, o.Text)
	q.listFailed(e, at)
	if reason >= op.NackUnseen {
		q.refundUnseen(e, at.tag.key)
	}
	res.Due, res.Dead = m.logTimeOfRetry(e.retryAt()), e.state == DeliveryDead
}

// The delays after declines double up to 64 s, and add up to about an hour.
// They are counted and not timed, so that a pause or a backlog uses up nothing.
const (
	declineDelayMillis = 1000
	declineDoublings   = 6
	declinesMax        = 70
)

// decline counts a decline, and returns the nack that it amounts to.
func (q queue) decline(e *ledgerEntry) (reason uint8, delay op.LogMillis) {
	before := q.note(noteDeclines, e.seq)
	if before >= declinesMax {
		return op.NackRetry, 0
	}
	q.setNote(noteDeclines, e.seq, before+1)
	// Up to a quarter comes off, so that a flood does not return all at once.
	longest := uint64(declineDelayMillis) << min(before, declineDoublings)
	return op.NackUnseen, op.LogMillis(longest - mix(uint64(e.delivery))%(longest/4))
}

// reject makes an entry wait for its dead letter, even if attempts are left.
func (q queue) reject(n uint32, text []byte) {
	e := q.m.ledger.At(n)
	if e.state == DeliveryDead {
		return
	}
	at := q.unlist(e)
	e.state = DeliveryDead
	e.due = 0
	q.m.ledger.linkDead(q.c, n)
	q.m.ledger.texts.offer(q.g, e, text)
	q.listFailed(e, at)
}

// expireShared counts a failed attempt for a delivery whose deadline has
// passed. It checks the deadline again, because an Extend or a Pause may have
// been applied since the leader proposed the op.
func (m *Machine) expireShared(g *group, o *op.Op, res *Result) {
	n := m.findReceipt(g, o, res)
	if n == 0 {
		return
	}
	e := m.ledger.At(n)
	early := e.deadline() > m.leaseTime()
	if e.state != DeliveryOut || early {
		res.refuse(wire.CodeUnknownDelivery, "the lease has not run out")
		return
	}
	q := m.changeQueue(g, o.Partition)
	at := q.unlist(e)
	// A worker may renew only the job that it runs. Then those behind it expire
	// first, before their turn.
	res.Spared = e.marks&markSpared != 0 || q.sparesRun(at) && at.subqueue.deliveredBefore(e.seq) != 0
	if res.Spared {
		e.waitUntil(m.retryTime())
		e.marks |= markExpired | markSpared
	} else {
		m.countFailure(g, n, m.backoff(g, e))
		e.marks |= markExpired | markSuspect
	}
	q.listFailed(e, at)
	res.Due, res.Dead = m.logTimeOfRetry(e.retryAt()), e.state == DeliveryDead
}

// findRun returns the entry of a delivery that its worker has not ended, or nil
// if it refuses.
func (m *Machine) findRun(o *op.Op, res *Result) (*group, *ledgerEntry) {
	g := m.groups.find(o.Group)
	if g == nil || g.shared == nil {
		res.refuse(wire.CodeUnknownDelivery, workflows.TextReceiptSettled)
		return nil, nil
	}
	n := m.findReceipt(g, o, res)
	if n == 0 {
		return nil, nil
	}
	e := m.ledger.At(n)
	if e.state != DeliveryOut && !e.hasExpired() {
		res.refuse(wire.CodeUnknownDelivery, workflows.TextReceiptEnded)
		return nil, nil
	}
	return g, e
}

// extend sets the deadline of a delivery. Result.Due is the new one.
func (m *Machine) extend(o *op.Op, res *Result) {
	g, e := m.findRun(o, res)
	if e == nil {
		return
	}
	q := m.changeQueue(g, o.Partition)
	if e.state != DeliveryOut && !q.mayResume(e) {
		res.refuse(wire.CodeUnknownDelivery, workflows.TextReceiptEnded)
		return
	}
	q.setDeadline(e, o.DelayMillis)
	e.uncountFailure()
	res.Due = m.logTimeOfDeadline(e.deadline())
}

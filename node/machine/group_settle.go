package machine

import (
	"math"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// DelayMillisMax bounds the delay of a NACK: 24 hours.
const DelayMillisMax = 24 * 60 * 60 * 1000

// ack settles a message as delivered. An ACK is valid until the next Deliver of
// the message, even after the lease has run out.
func (m *Machine) ack(o *op.Op, res *Result) {
	g, n := m.findDelivery(o, res)
	if n == 0 || m.restartsForSignals(g.job(o.Partition, o.Sequence), res) {
		return
	}
	c := m.changeCursor(g, o.Partition)
	c.delivered++
	m.removeEntry(g, c, n)
	m.endJobs(g, o.Partition, endDone, o.Sequence, o.Sequence, m.causeOfAck(o))
	if o.HasResult && m.keepsEnds(g) {
		m.appendResult(g, o, res)
		m.keepOutcome(g, o, o.Value, res)
	}
}

// nack returns a message to the group: as a failed attempt with a backoff, or
// released without counting one.
func (m *Machine) nack(o *op.Op, res *Result) {
	if g := m.groups.find(o.Group); g != nil && g.shared != nil {
		m.nackShared(g, o, res)
		m.endIfCancelled(g, o, res)
		return
	}
	g, n := m.findInFlight(o, res)
	if n == 0 {
		return
	}
	e := m.ledger.At(n)
	delay := min(op.LogMillis(o.DelayMillis), DelayMillisMax)
	if o.Reason == op.NackRelease {
		m.checkpoint.saveEntry(e)
		e.waitUntil(m.retryTime())
		if o.Flags&op.FlagDelay != 0 {
			e.waitUntil(m.retryTime().add(delay))
		}
		m.ledger.texts.offer(g, e, o.Text)
		res.Due = m.logTimeOfRetry(e.retryAt())
		return
	}
	if o.Flags&op.FlagDelay == 0 {
		delay = m.backoff(g, e)
	}
	m.countFailure(g, n, delay)
	m.ledger.texts.offer(g, e, o.Text)
	res.Due, res.Dead = m.logTimeOfRetry(e.retryAt()), e.state == DeliveryDead
}

// expire counts a failed attempt for a message whose lease ran out.
func (m *Machine) expire(o *op.Op, res *Result) {
	if g := m.groups.find(o.Group); g != nil && g.shared != nil {
		m.expireShared(g, o, res)
		m.endIfCancelled(g, o, res)
		return
	}
	g, n := m.findInFlight(o, res)
	if n == 0 {
		return
	}
	e := m.ledger.At(n)
	m.countFailure(g, n, m.backoff(g, e))
	res.Due, res.Dead = m.logTimeOfRetry(e.retryAt()), e.state == DeliveryDead
}

const textSettled = "the message was settled or delivered again"

// findDelivery returns the number of the entry that the op names, 0 if it
// refuses. The op must name the message's last delivery, which must have been
// under the current ownership epoch.
func (m *Machine) findDelivery(o *op.Op, res *Result) (*group, uint32) {
	if g := m.groups.find(o.Group); g != nil && g.shared != nil {
		return g, m.findReceipt(g, o, res)
	}
	g := m.checkOwnership(o, res)
	if g == nil {
		return nil, 0
	}
	n := m.ledger.find(g.cursors.Find(o.Partition), o.Sequence)
	if n == 0 {
		res.refuse(wire.CodeUnknownDelivery, textSettled)
		return nil, 0
	}
	e := m.ledger.At(n)
	if e.delivery != o.Delivery {
		res.refuse(wire.CodeUnknownDelivery, textSettled)
		return nil, 0
	}
	if e.ownership() != o.Ownership {
		res.refuse(wire.CodeStaleOwner, "the delivery belongs to an older ownership epoch: drop it")
		return nil, 0
	}
	return g, n
}

// findInFlight is findDelivery for ops that need the message to be in flight. A
// receipt of a shared group is valid in every state.
func (m *Machine) findInFlight(o *op.Op, res *Result) (*group, uint32) {
	g, n := m.findDelivery(o, res)
	if n != 0 && g.shared == nil && m.ledger.At(n).state != DeliveryOut {
		res.refuse(wire.CodeUnknownDelivery, "the delivery was given back, or its lease expired")
		return nil, 0
	}
	return g, n
}

// countFailure counts a failed attempt of entry n. After the last allowed one
// the message is dead. Otherwise it waits for the delay.
func (m *Machine) countFailure(g *group, n uint32, delay op.LogMillis) {
	e := m.ledger.At(n)
	m.checkpoint.saveEntry(e)
	if e.failures < math.MaxUint16 {
		e.failures++
	}
	if m.outOfAttempts(g, e) && !m.diesOnReceive(g) {
		e.state, e.due = DeliveryDead, 0
		m.ledger.linkDead(g.cursors.Find(e.partition), n)
		return
	}
	e.waitUntil(m.retryTime().add(delay))
}

// retriesOf returns the options of a job that has an entry. A partitioned group
// knows none.
func (g *group) retriesOf(p op.PartitionID, seq op.Sequence) joboption.Retries {
	return joboption.Retries(g.shared.queueIndex(p).note(noteRetries, seq))
}

func (m *Machine) maxAttempts(g *group, p op.PartitionID, seq op.Sequence) uint64 {
	return g.retriesOf(p, seq).Attempts(m.setting(g, op.SettingAttempts, uint64(m.settings.DeliveryMaxAttempts)))
}

func (m *Machine) outOfAttempts(g *group, e *ledgerEntry) bool {
	attempts := m.maxAttempts(g, e.partition, e.seq)
	return attempts > 0 && uint64(e.failures) >= attempts
}

// backoff returns how long the entry waits if it fails now: base x 2^(n-1)
// after n failures, up to the maximum. The delivery id adds a jitter of up to a
// tenth, and takes off up to retry_jitter_percent.
func (m *Machine) backoff(g *group, e *ledgerEntry) op.LogMillis {
	return m.backoffAfter(g, e, e.failures, 0)
}

// backoffAfter is backoff for a step, which has its own failures and may have
// its own options.
func (m *Machine) backoffAfter(g *group, e *ledgerEntry, failures uint16, own joboption.Retries) op.LogMillis {
	limit := m.setting(g, op.SettingBackoffMax, uint64(m.settings.RetryBackoffMaxMs))
	d := m.setting(g, op.SettingBackoffBase, uint64(m.settings.RetryBackoffBaseMs))
	d, limit = own.Backoff(g.retriesOf(e.partition, e.seq).Backoff(d, limit))
	if d == 0 && g.shared != nil {
		return 0
	}
	if d == 0 { // its owner would get it again at once, and before all others
		d = op.SettingBackoffBase.Info().Min
	}
	for range failures {
		if d >= 2*limit {
			break
		}
		d *= 2
	}
	// From -10 % to +10 % in 1024 steps.
	random := mix(uint64(e.delivery))
	d = min(d-d/10+d*(random%1025)/(5*1024), limit)
	// This comes after the limit, or all late retries would come together.
	percent := m.setting(g, op.SettingRetryJitter, op.SettingRetryJitter.Info().Default)
	return op.LogMillis(d - d*percent*(random>>32%1025)/(100*1024))
}

// mix spreads the bits of an integer (the finalizer of splitmix64).
func mix(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xBF58476D1CE4E5B9
	x ^= x >> 27
	x *= 0x94D049BB133111EB
	return x ^ x>>31
}

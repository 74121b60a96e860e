package sim

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// sentMessage is the last delivery of a message to a group.
type sentMessage struct {
	scope
	at       clock.Instant // when it was sent, in world time
	delivery uint64
	failures uint16 // the message's failed attempts before this delivery
}

// checkSettings checks a MSG against the settings of its group. It records in
// leaseWatch the shortest lease that the delivery can have, and returns the
// longest.
func (l *lateWatch) checkSettings(s *lateSub, p *latePartition, msg *wire.Msg) clock.Duration {
	m, of := &l.w.settings, scope{op.TopicID(msg.TopicID), p.group}
	if q := l.w.queues.topics[of.topic]; q != nil { // a queue's lease never changes during a run
		return q.Lease
	}
	lease, attempts := m.since(of, op.SettingLease, l.knowsAt()), m.since(of, op.SettingAttempts, l.knowsAt())
	if s.told.HasSettings {
		millis, most := int64(cmp.Or(msg.LeaseMillis, s.told.LeaseMillis)), int64(cmp.Or(msg.MaxAttempts, s.told.Attempts))
		low, high := clock.Duration(lease.low).Millis(), clock.Duration(lease.high).Millis()
		if millis < low || millis > high || !attempts.has(most) {
			l.w.Fail(PropertySettings, "delivery %x has a lease of %d ms and %d attempts; its group has %d to %d ms and %d to %d",
				msg.DeliveryID, millis, most, low, high, attempts.low, attempts.high)
		}
		lease.low = millis * int64(clock.Millisecond)
		lease.high = lease.low
	} else {
		if msg.Flags&(wire.FlagMsgLease|wire.FlagMsgAttempts) != 0 {
			l.w.Fail(PropertyProtocol, "delivery %x has settings that its member did not ask for", msg.DeliveryID)
		}
		broker := m.ofBroker(op.SettingLease)
		lease.low, lease.high = max(lease.low, broker), max(lease.high, broker)
	}
	sent := l.w.leases.sent[msg.DeliveryID]
	sent.scope, sent.lease = of, clock.Duration(lease.low)
	l.w.leases.sent[msg.DeliveryID] = sent
	if len(m.changes) > 0 && l.node == l.w.leader {
		v := l.node.process.Machine().View()
		m.checkUnsettled(v, of, p, msg)
		m.checkAttempts(v, of, msg)
	}
	return clock.Duration(lease.high)
}

// knowsAt returns the instant up to which the node is certain to know all
// changes of settings. That is 0 for a deposed leader, which misses its
// successor's changes.
func (l *lateWatch) knowsAt() clock.Instant {
	if l.node != l.w.leader {
		return 0
	}
	return l.w.Now
}

// checkUnsettled checks that a first delivery is within max_unsettled.
func (m *settingsModel) checkUnsettled(v machine.View, of scope, p *latePartition, msg *wire.Msg) {
	limit := m.since(of, op.SettingMaxUnsettled, m.w.Now)
	if _, exists := v.Group(of.group); !exists || limit.high == wire.MaxUnsettled {
		return
	}
	seq := op.Sequence(msg.Sequence)
	p.unsettled = append(slices.DeleteFunc(p.unsettled, func(s op.Sequence) bool { return s == seq || v.Settled(p.group, p.partition, s) }), seq)
	switch n := int64(len(p.unsettled)); {
	case msg.Attempt > 1:
	case n > limit.high:
		m.w.Fail(PropertySettings, "with delivery %x, %d messages of its partition are unsettled; max_unsettled is %d", msg.DeliveryID, n, limit.high)
	case n == limit.high && seq < v.LastSeq(of.topic, p.partition):
		m.seen(op.SettingMaxUnsettled, limit)
	}
}

// checkAttempts checks that a message is not redelivered after its last allowed
// attempt has failed.
func (m *settingsModel) checkAttempts(v machine.View, of scope, msg *wire.Msg) {
	g, _ := v.Group(of.group)
	d, _ := v.Delivery(of.group, op.PartitionID(msg.Partition), op.Sequence(msg.Sequence))
	k := groupMessage{group: g.Name, partition: stage.Partition(msg.TopicID, msg.Partition), sequence: msg.Sequence}
	before := m.lastSent[k]
	m.lastSent[k] = sentMessage{of, m.w.Now, msg.DeliveryID, d.Charges}
	if before.scope != of || d.Charges <= before.failures {
		return
	}
	attempts := m.since(of, op.SettingAttempts, before.at)
	if int64(d.Charges) >= attempts.high {
		m.w.Fail(checker.PropertyCharges, "group %s: sequence %d comes again with %d charges; it has %d attempts", g.Name, msg.Sequence, d.Charges, attempts.high)
	}
	if int64(d.Charges) >= m.ofBroker(op.SettingAttempts) {
		m.seen(op.SettingAttempts, attempts)
	}
	m.seeWait(before)
}

// seeWait records for coverage that a custom lease or backoff has taken effect,
// if the broker's defaults cannot explain the time since the previous delivery.
func (m *settingsModel) seeWait(before sentMessage) {
	waited := int64(m.w.Now - before.at)
	base := m.since(before.scope, op.SettingBackoffBase, before.at)
	switch _, givenBack := m.w.leases.givenBack[before.delivery]; {
	case m.w.leases.sent[before.delivery].term != m.w.leader.term:
	case !givenBack:
		if waited < m.ofBroker(op.SettingLease) {
			m.seen(op.SettingLease, m.since(before.scope, op.SettingLease, before.at))
		}
	case before.failures == 0 && waited > 2*m.ofBroker(op.SettingBackoffBase):
		m.seen(op.SettingBackoffBase, base)
	case before.failures > 0 && waited < min(base.low*3/2, m.ofBroker(op.SettingBackoffMax)):
		m.seen(op.SettingBackoffMax, m.since(before.scope, op.SettingBackoffMax, before.at))
	}
}

// fewestAttempts returns the minimum number of failed attempts that the message
// s must have had before group made it a dead letter.
func (m *settingsModel) fewestAttempts(s checker.Source, group op.GroupID) uint32 {
	last := m.lastSent[groupMessage{group: s.Group, partition: s.Partition, sequence: s.Sequence}]
	return uint32(m.since(scope{op.TopicID(s.Partition.Topic), group}, op.SettingAttempts, last.at).low)
}

// readPub is a PUB that the node has read.
type readPub struct {
	topic  op.TopicID
	size   int64
	stored bool // it repeats a message that the dedup window has
	// at is the time up to which the node knew all changes of settings when it
	// read the PUB (see knowsAt). mono is the node's clock at that moment.
	at, mono clock.Instant
}

func (l *lateWatch) readPub(payload []byte) readPub {
	var m wire.Pub
	if len(l.w.settings.changes) == 0 || m.Decode(payload) != nil {
		return readPub{}
	}
	known := l.node.process.Machine().View().Duplicates().Dedup(op.TopicID(m.TopicID), op.PartitionID(m.Partition), m.ProducerID, m.ProducerSeq)
	stored := m.ProducerID != 0 && known.Verdict == machine.VerdictDuplicate
	return readPub{op.TopicID(m.TopicID), int64(len(m.Value) + len(m.Headers)), stored, l.knowsAt(), l.mono}
}

// checkPub checks the response to a PUB against the size and rate limits of its
// topic. result is the result of an OK, or the text of an ERR.
func (l *lateWatch) checkPub(c *lateConn, to wire.Op, code wire.Code, result []byte) {
	if to != wire.OpPub || c.ignored || c.requests.Len() == 0 || c.requests.First().pub.topic == 0 {
		return
	}
	m, p := &l.w.settings, c.requests.First().pub
	size, rate := m.since(scope{topic: p.topic}, op.SettingMessageBytes, p.at), m.since(scope{topic: p.topic}, op.SettingPublishRate, p.at)
	var res wire.PubResult
	switch {
	case p.stored && p.size > size.low && code == wire.CodeOK:
		l.w.Coverage.Reach("sim.repeat_above_size")
	case code == wire.CodeMutationNotPackable && bytes.Contains(result, []byte("workflow")): // a workflow has no room for a signal
	case code == wire.CodeMutationNotPackable && bytes.Contains(result, []byte("belongs to another task")):
		l.w.Coverage.Reach("sim.name_of_other_task")
	case p.stored && code == wire.CodeMutationNotPackable:
		l.w.Fail(PropertySettings, "topic %d refuses the repeat of a message that it has stored, for its size", p.topic)
	case code == wire.CodeMutationNotPackable:
		if m.seen(op.SettingMessageBytes, size); p.size <= size.low {
			l.w.Fail(PropertySettings, "topic %d refuses a message of %d bytes; message_max_bytes is %d", p.topic, p.size, size.low)
		}
	case code == wire.CodeRateLimited:
		// Three limits share this error code. The error's text says which of
		// them applied.
		l.w.Judged(PropertySettings, "only a topic with a rate refuses for it")
		byUser := l.w.Users != nil && strings.Contains(string(result), "this user") // the guest actor checks user limits itself
		if byUser || l.w.IsConnectionRate(result) {
			return
		}
		if m.seen(op.SettingPublishRate, rate); rate.low == noRate {
			l.w.Fail(PropertySettings, "topic %d has no publish_max_rate, and a PUB is refused for its rate", p.topic)
		}
	case code != wire.CodeOK, res.Decode(result, false) != nil && res.Decode(result, true) != nil, res.ResultFlags&wire.ResultDeduplicated != 0:
	case p.size > size.high:
		l.w.Fail(PropertySettings, "topic %d takes a message of %d bytes; message_max_bytes is %d", p.topic, p.size, size.high)
	case rate.high != noRate:
		l.checkRate(p, rate.high)
	}
}

// limitedPub is a PUB that was stored while its topic had a rate limit.
type limitedPub struct {
	readPub
	rate int64
}

// checkRate checks the token bucket. For every n, the last n PUBs of a topic
// must fit into the time since the first of them was read, plus the bucket's
// one second of burst.
func (l *lateWatch) checkRate(p readPub, rate int64) {
	l.limited = append(l.limited[max(0, len(l.limited)-1000):], limitedPub{p, rate})
	first, used := l.mono, clock.Duration(0)
	for _, o := range slices.Backward(l.limited) {
		if o.topic != p.topic {
			continue
		}
		first, used = min(first, o.mono), used+clock.Second/clock.Duration(o.rate)
		if used > l.mono.Sub(first)+clock.Second {
			l.w.Fail(PropertySettings, "topic %d took in %d ms what publish_max_rate allows in %d ms", p.topic, l.mono.Sub(first).Millis(), used.Millis())
			return
		}
	}
}

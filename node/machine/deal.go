package machine

import "github.com/mortarmq/mortarmq/node/op"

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

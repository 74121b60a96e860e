package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// move settles a message of a shared group and appends it to another topic, in
// one op. That is how dead letters in a named topic are redriven.
func (m *Machine) move(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g == nil || g.shared == nil || g.topic != o.Topic || uint16(o.Partition) >= g.partitions {
		res.refuse(wire.CodeUnknownGroup, "the queue was deleted")
		return
	}
	to := partitionKey{o.Target, o.TargetPartition}
	t := m.topics.findDestination(to, res)
	if t == nil {
		return
	}
	was := g.cursor(o.Partition)
	n := m.ledger.find(&was, o.Sequence)
	inFlight := n != 0 && m.ledger.At(n).state == DeliveryOut
	j, exists := m.View().Job(g.id, o.Partition, o.Sequence, m.logTime)
	settled := !exists || j.State.Ended() && n == 0
	overtakes := o.Sequence > was.next
	switch {
	case inFlight || settled || overtakes && !m.keepsEnds(g):
		res.refuse(wire.CodeUnknownDelivery, "the message is settled, in flight, or behind one that was not moved")
		return
	case overtakes && m.ends.ahead >= AheadMax:
		res.refuse(wire.CodeQuotaExceeded, textAheadMax)
		return
	case !m.admitsRetried(o, to.topic, res):
		return
	}

	m.settleAnywhere(g, o.Partition, o.Sequence).delivered++
	m.endJobs(g, o.Partition, endDone, o.Sequence, o.Sequence, 0)
	m.appendRecord(m.partitionForAppend(t, 0, to), o, to, res)
	res.LeaderEpoch = m.epoch
	m.recordRedriven(o, res)
}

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
	isNext := o.Sequence == was.next && was.next <= m.topics.lastSeq(g.topic, o.Partition)
	inFlight := n != 0 && m.ledger.at(n).state == DeliveryOut
	unavailable := n == 0 && !isNext && !was.deferred.has(o.Sequence)
	if inFlight || unavailable {
		res.refuse(wire.CodeUnknownDelivery, "the message is settled, in flight, or behind one that was not moved")
		return
	}

	c := m.changeCursor(g, o.Partition)
	switch {
	case isNext:
		m.moveTo(g, o.Partition, c, c.next+1)
	case n != 0:
		m.removeEntry(g, c, n)
	default:
		m.removeDeferred(g, o.Partition, o.Sequence)
	}
	c.delivered++
	m.appendRecord(m.partitionForAppend(t, 0, to), o, to, res)
	res.LeaderEpoch = m.epoch
}

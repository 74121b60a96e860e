package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// openRevoke is a partition that its owner was asked to give up and still owns,
// with the deliveries that were under their lease then. None of them may be
// charged until the partition has gone, unless the owner gives it back as
// failed (broker.md, "Delivery").
type openRevoke struct {
	group      op.GroupID
	partition  op.PartitionID
	epoch      op.OwnershipEpoch
	deliveries []chargedDelivery
}

// chargedDelivery is a delivery, with how often its message was charged.
type chargedDelivery struct {
	sequence op.Sequence
	delivery op.DeliveryID
	charges  uint16
}

func (l *leaseWatch) observeNotice(n *simNode, payload []byte) {
	var m wire.Notice
	if err := m.Decode(payload); err != nil {
		l.w.fail(PropertyProtocol, "the node sends a NOTICE that does not decode: %v", err)
		return
	}
	if m.Kind != wire.NoticeRevoke || n != l.w.leader {
		return
	}
	r := openRevoke{group: op.GroupID(m.GroupID), partition: op.PartitionID(m.Partition), epoch: op.OwnershipEpoch(m.OwnershipEpoch)}
	v := l.w.leader.process.Machine().View()
	for d, ok := v.NextDelivery(r.group, r.partition, 0); ok; d, ok = v.NextDelivery(r.group, r.partition, d.Sequence) {
		if d.State == machine.DeliveryOut && d.Ownership == r.epoch && l.leased(uint64(d.Delivery)) {
			r.deliveries = append(r.deliveries, chargedDelivery{d.Sequence, d.Delivery, d.Charges})
		}
	}
	l.revokes = append(l.revokes, r)
}

// leased reports whether a delivery is certain to be under its lease now.
func (l *leaseWatch) leased(delivery uint64) bool {
	s, ok := l.sent[delivery]
	return ok && s.term == l.w.leader.term && l.w.uptime().Sub(s.uptime) < s.lease-rounding
}

// checkRevokes looks for deliveries that were charged while their partition is
// being revoked.
func (l *leaseWatch) checkRevokes(v machine.View) {
	l.revokes = slices.DeleteFunc(l.revokes, func(r openRevoke) bool {
		o, ok := v.Owner(r.group, r.partition)
		return !ok || o.Epoch != r.epoch
	})
	for _, r := range l.revokes {
		for _, c := range r.deliveries {
			d, ok := v.Delivery(r.group, r.partition, c.sequence)
			if _, givenBack := l.givenBack[uint64(c.delivery)]; ok && !givenBack && d.Delivery == c.delivery && d.Charges > c.charges {
				l.w.fail(checker.PropertyCharges, "group %d, partition %d is being revoked: delivery %x of sequence %d is charged, and was not given back",
					r.group, r.partition, c.delivery, c.sequence)
				return
			}
		}
	}
}

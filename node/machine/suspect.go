package machine

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/op"
)

// chargeSuspects charges a member that vanished for the deliveries that the op
// names (broker.md, "A member that vanishes"). It skips those that the member
// no longer had when the op was committed: what was settled, returned, expired,
// or delivered again. It reports whether a message has no attempts left.
func (m *Machine) chargeSuspects(g *group, o *op.Op) (dead bool) {
	for i := range o.Suspects() {
		s := o.Suspect(i)
		if uint16(s.Partition) >= g.partitions {
			continue
		}
		w, n := g.owners.at(s.Partition), m.ledger.find(g.cursors.find(s.Partition), s.Sequence)
		if n == 0 || w.owner != o.Member {
			continue
		}
		e := m.ledger.at(n)
		if e.ownership != w.epoch || e.state != DeliveryOut || e.delivery != s.Delivery && !fault.On("suspects_not_compared") {
			continue
		}
		dead = m.chargeVanished(g, n) || dead
	}
	return dead
}

// chargeLowest charges a member that vanished for the lowest message that it
// has of each partition. It reports whether a message has no attempts left.
// This is the rule of CauseVanished, which journals from before CauseSuspects
// have.
func (m *Machine) chargeLowest(g *group, member op.MemberID) (dead bool) {
	for p := g.cursors.next(0); uint16(p) < g.partitions; p = g.cursors.next(p + 1) {
		w := g.owners.at(p)
		if w.owner != member {
			continue
		}
		for n := g.cursors.find(p).head; n != 0; n = m.ledger.at(n).next {
			if e := m.ledger.at(n); e.state == DeliveryOut && e.ownership == w.epoch {
				dead = m.chargeVanished(g, n) || dead
				break
			}
		}
	}
	return dead
}

// chargeVanished charges a message that a vanished member had. It waits for its
// backoff, as after a lease that ran out. chargeVanished reports whether no
// attempt is left.
func (m *Machine) chargeVanished(g *group, n uint32) (dead bool) {
	e := m.ledger.at(n)
	m.charge(g, n, m.backoff(g, e))
	return e.state == DeliveryDead
}

package machine

import "github.com/mortarmq/mortarmq/node/op"

// failSuspects counts a failed attempt for the deliveries that the op names,
// which a vanished member held (broker.md, "A member that vanishes"). It skips
// those that the member no longer held when the op was committed: settled,
// returned, expired, or delivered again. It reports whether a message has no
// attempts left.
func (m *Machine) failSuspects(g *group, o *op.Op) (dead bool) {
	for i := range o.Suspects() {
		s := o.Suspect(i)
		if uint16(s.Partition) >= g.partitions {
			continue
		}
		w, n := g.owners.at(s.Partition), m.ledger.find(g.cursors.Find(s.Partition), s.Sequence)
		if n == 0 || w.owner != o.Member {
			continue
		}
		e := m.ledger.At(n)
		if e.ownership() != w.epoch || e.state != DeliveryOut || e.delivery != s.Delivery {
			continue
		}
		dead = m.failVanished(g, n) || dead
	}
	return dead
}

// failLowest counts a failed attempt for the lowest message that a vanished
// member held in each partition. It reports whether a message has no attempts
// left. This is the rule of CauseVanished, which occurs in journals written
// before CauseSuspects existed.
func (m *Machine) failLowest(g *group, member op.MemberID) (dead bool) {
	for p := g.cursors.Next(0); uint16(p) < g.partitions; p = g.cursors.Next(p + 1) {
		w := g.owners.at(p)
		if w.owner != member {
			continue
		}
		for n := g.cursors.Find(p).head; n != 0; n = m.ledger.At(n).next {
			if e := m.ledger.At(n); e.state == DeliveryOut && e.ownership() == w.epoch {
				dead = m.failVanished(g, n) || dead
				break
			}
		}
	}
	return dead
}

// failVanished counts a failed attempt for a message that a vanished member
// held. The message waits for its backoff, as after an expired lease.
// failVanished reports whether no attempt is left.
func (m *Machine) failVanished(g *group, n uint32) (dead bool) {
	e := m.ledger.At(n)
	m.countFailure(g, n, m.backoff(g, e))
	return e.state == DeliveryDead
}

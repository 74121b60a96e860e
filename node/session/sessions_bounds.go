package session

import (
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Bounds returns an error if anything that a client can make grow is beyond its
// limit (doc.go, invariant 9). It looks at every connection and partition, so
// it is for the simulator and for tests.
func (s *Sessions) Bounds() error {
	if err := s.conns.pool.CheckBounds(); err != nil {
		return err
	}
	if err := s.conns.checkBounds(); err != nil {
		return err
	}
	if n, most := s.deadLetters.bytes, s.cfg.DeadLetterBytes+s.deadLetters.lastBytes; n > most {
		return fmt.Errorf("session: %d bytes of dead letters are under way, %d at most", n, most)
	}
	if err := s.groups.checkBounds(); err != nil {
		return err
	}
	if _, n := s.view.Delays().Count(); n > 2*s.cfg.MaxDelayed {
		return fmt.Errorf("session: %d messages are deferred, %d at most", n, 2*s.cfg.MaxDelayed)
	}
	topicOf := func(id op.GroupID) op.TopicID {
		g, _ := s.view.Group(id)
		return g.Topic
	}
	if err := s.shared.Activity.Check(topicOf); err != nil {
		return err
	}
	return s.checkGroupBytes()
}

// checkGroupBytes checks the memory of all groups. Members of existing groups
// may raise it to twice GroupsMaxBytes. Loading their unsettled messages may
// add GroupsMaxBytes once more, and each partition may always deliver one
// message.
func (e *env) checkGroupBytes() error {
	const partitionMax = 640
	partitions := uint64(e.quota.groups.partitions.inUse() + e.view.Groups())
	if n, most := e.groupBytes(), 3*e.cfg.GroupsMaxBytes+partitions*partitionMax; n > most {
		return fmt.Errorf("session: the groups take %d bytes, %d at most", n, most)
	}
	return nil
}

func (cs *connections) checkBounds() error {
	pulls := 0
	for i := range cs.slots.used {
		c := cs.slots.at(i)
		if err := checkSubscriptions(c); err != nil {
			return err
		}
		if c.pulls != nil {
			pulls += c.pulls.n
		}
	}
	if pulls != cs.stats.WaitingPulls {
		return fmt.Errorf("session: %d PULLs wait, %d were counted", pulls, cs.stats.WaitingPulls)
	}
	return nil
}

func checkSubscriptions(c *clientConn) error {
	if len(c.subs) > wire.MaxSubscriptionsPerConn {
		return fmt.Errorf("session: connection %d has %d subscriptions, %d at most", c.ID(), len(c.subs), wire.MaxSubscriptionsPerConn)
	}
	for _, m := range c.subs {
		if m.wastesRoom() {
			return fmt.Errorf("session: subscription %d of connection %d has room for %d partitions, and owns %d", m.subID, c.ID(), cap(m.partitions), len(m.partitions))
		}
		if max(m.creditWindow.count, m.taken.count) > math.MaxUint16 || max(m.creditWindow.bytes, m.taken.bytes) > math.MaxUint32 {
			return fmt.Errorf("session: subscription %d of connection %d: window %+v, taken %+v", m.subID, c.ID(), m.creditWindow, m.taken)
		}
	}
	return nil
}

func (gs *groups) checkBounds() error {
	for _, g := range gs.byID {
		if g == nil {
			continue
		}
		for _, gp := range g.partitions {
			if gp.unsettled > wire.MaxUnsettled {
				return fmt.Errorf("session: group %d partition %d: %d messages are unsettled, %d at most", g.id, gp.part, gp.unsettled, wire.MaxUnsettled)
			}
		}
	}
	if n, partitions := gs.revokes.Len(), gs.partitions.inUse(); n > partitions {
		return fmt.Errorf("session: %d revokes are listed, for %d partitions", n, partitions)
	}
	return nil
}

package session

import (
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/wire"
)

// Bounds beside those that the protocol fixes.
const (
	// heldBytesMax bounds held input: what makes the peer wait, what may arrive
	// until it does, which is one turn's worth, and the frame that this ends
	// in.
	heldBytesMax = pauseHeldBytes + 1<<20 + wire.MaxFrameLen
	// outputBytesMax bounds unwritten output: what stops a PULL from being
	// served, one PULL, an answer to every unanswered request, and NOTICEs.
	outputBytesMax = pauseUnwrittenBytes + pullBytesMax + 512*(wire.MaxUnansweredRequests+1) + noticeBytesMax
)

// Bounds returns an error if anything that a client can make grow is beyond its
// limit (doc.go, invariant 9). It looks at every connection and partition, so
// it is for the simulator and for tests.
func (s *Sessions) Bounds() error {
	for i := range s.conns.slots.used {
		if c := s.conns.slots.at(i); c.state != connFree {
			if err := c.checkBounds(); err != nil {
				return err
			}
		}
	}
	if err := s.conns.checkStats(); err != nil {
		return err
	}
	if err := s.conns.checkPlaces(); err != nil {
		return err
	}
	if err := s.conns.checkStrangers(); err != nil {
		return err
	}
	if err := s.conns.checkInput(); err != nil {
		return err
	}
	if err := s.conns.checkQueues(); err != nil {
		return err
	}
	if err := s.conns.checkUnread(); err != nil {
		return err
	}
	if n, most := s.deadLetters.bytes, s.cfg.DeadLetterBytes+s.deadLetters.lastBytes; n > most {
		return fmt.Errorf("session: %d bytes of dead letters are under way, %d at most", n, most)
	}
	if err := s.groups.checkBounds(); err != nil {
		return err
	}
	if _, n := s.view.Delays(); n > 2*s.cfg.MaxDelayed {
		return fmt.Errorf("session: %d messages are deferred, %d at most", n, 2*s.cfg.MaxDelayed)
	}
	return s.checkGroupBytes()
}

// checkQueues checks the count that maySend relies on. The sum has no exact
// limit, because the network reports a Send as unwritten in a later turn.
func (cs *connections) checkQueues() error {
	sum := 0
	for i := range cs.slots.used {
		c := cs.slots.at(i)
		sum += max(c.queueBytes, c.unwritten)
	}
	if sum != cs.queueBytes {
		return fmt.Errorf("session: unwritten output takes %d bytes, %d were counted", sum, cs.queueBytes)
	}
	if most := scarceOutputBytes + wire.MaxMsgOverhead; cs.scarcePeak > most {
		return fmt.Errorf("session: messages made an output %d bytes long while memory was scarce, %d at most", cs.scarcePeak, most)
	}
	return nil
}

// checkGroupBytes checks what all groups take. Members of groups that exist may
// double GroupsMaxBytes. What is unsettled then takes as much again when it is
// loaded for them, and each partition may go on with one message.
func (e *env) checkGroupBytes() error {
	const partitionMax = 640
	partitions := uint64(e.quota.groups.partitions.inUse() + e.view.Groups())
	if n, most := e.groupBytes(), 3*e.cfg.GroupsMaxBytes+partitions*partitionMax; n > most {
		return fmt.Errorf("session: the groups take %d bytes, %d at most", n, most)
	}
	return nil
}

func (c *conn) checkBounds() error {
	for _, b := range [...]struct {
		what   string
		n, max int
	}{
		{"unanswered requests", c.ring.len(), wire.MaxUnansweredRequests + 1},
		{"bytes of unanswered requests", c.unansweredBytes, wire.MaxUnansweredBytes + wire.MaxFrameLen + 4},
		{"bytes of input that wait", len(c.held), heldBytesMax},
		{"bytes of output that wait", c.unwritten + len(c.out), outputBytesMax},
		{"subscriptions", len(c.subs), wire.MaxSubscriptionsPerConn},
	} {
		if b.n > b.max {
			return fmt.Errorf("session: connection %d has %d %s, %d at most", c.id, b.n, b.what, b.max)
		}
	}
	for _, m := range c.subs {
		if m.wastesRoom() {
			return fmt.Errorf("session: subscription %d of connection %d has room for %d partitions, and owns %d", m.subID, c.id, cap(m.partitions), len(m.partitions))
		}
		if max(m.creditWindow.count, m.taken.count) > math.MaxUint16 || max(m.creditWindow.bytes, m.taken.bytes) > math.MaxUint32 {
			return fmt.Errorf("session: subscription %d of connection %d: window %+v, taken %+v", m.subID, c.id, m.creditWindow, m.taken)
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
	if n, partitions := len(gs.revokes.heap), gs.partitions.inUse(); n > partitions {
		return fmt.Errorf("session: %d revokes are listed, for %d partitions", n, partitions)
	}
	return nil
}

package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// strictWatch judges a consumer with StrictOrder. Within one ownership of a
// partition it gets one message at a time. After it has given one back, that
// one comes next, unless it may have become a dead letter. No message overtakes
// one that the library has released on its own.
type strictWatch struct {
	last    map[ownedPartition]strictStep
	retries map[contentKey]int64
	arrived map[ownedPartition]map[uint64]uint64 // first deliveries that the application has not got yet, by sequence
}

// strictStep is the last message of a partition that the application got.
type strictStep struct {
	sequence, delivery uint64
	working            bool
	awaitedUntil       clock.Instant
	settle             int // in the history
}

// strictPatience is how long the library waits for a redelivery at least.
const strictPatience = 10 * clock.Second

func (s *strictWatch) onMsg(m *wire.Msg) {
	if s == nil {
		return
	}
	p := ownedPartition{m.Partition, m.OwnershipEpoch}
	if s.arrived[p] == nil {
		s.arrived[p] = map[uint64]uint64{}
	}
	if delete(s.arrived[p], m.Sequence); m.Attempt == 1 {
		s.arrived[p][m.Sequence] = m.DeliveryID
	}
}

func (s *strictWatch) onDelivered(c *coreClient, d *core.Delivery) {
	if s == nil {
		return
	}
	p := ownedPartition{d.Partition, d.OwnershipEpoch}
	if l := s.last[p]; l.working || d.Sequence != l.sequence && c.w.Now < l.awaitedUntil && l.wasTaken(c) {
		c.w.Note(PropertyStrictOrder, "client %d is handed sequence %d of partition %d while sequence %d is not settled", c.id, d.Sequence, d.Partition, l.sequence)
	}
	delete(s.arrived[p], d.Sequence)
	expired := func(e checker.Expiry) bool {
		return e.Group == c.group() && e.Partition == stage.Partition(c.topicID(), d.Partition) && e.To >= d.Sequence-1
	}
	if c.w.leases.WasReleased(s.arrived[p][d.Sequence-1]) && !c.w.Waived(PropertyStrictOrder, "nothing overtakes a released message",
		waiver.When(slices.ContainsFunc(c.w.Rec.History.Expiries, expired), "forced retention has removed it"),
	) {
		c.w.Note(PropertyStrictOrder, "client %d is handed sequence %d of partition %d, and its library has released the one before", c.id, d.Sequence, d.Partition)
	}
	s.last[p] = strictStep{sequence: d.Sequence, delivery: d.DeliveryID, working: true}
}

// wasTaken reports whether the NACK has its OK, possibly from this turn.
func (l *strictStep) wasTaken(c *coreClient) bool {
	return c.w.Rec.History.Settles[l.settle].Outcome == checker.OK ||
		slices.ContainsFunc(c.out.Settled, func(o core.Settled) bool { return o.Given == l.delivery && !o.Lost && o.Code == wire.CodeOK })
}

// onSettled runs just before the settlement is added to the history.
func (s *strictWatch) onSettled(c *coreClient, d *core.Delivery, how core.Settle) {
	if s == nil {
		return
	}
	key, attempts := c.consumer.deliveries.key(c, d), c.w.knobs.attempts
	if how == core.SettleRetry {
		s.retries[key]++
	}
	if how != core.SettleAck && c.w.Waived(PropertyStrictOrder, "a retry comes next", waiver.When(c.w.SettingsChanged(), "settings have changed")) {
		attempts = 1
	}
	l := strictStep{sequence: d.Sequence, delivery: d.DeliveryID, settle: len(c.w.Rec.History.Settles)}
	if (how == core.SettleRetry || how == core.SettleRelease) && s.retries[key] < attempts {
		l.awaitedUntil = c.w.Now.Add(strictPatience)
	}
	s.last[ownedPartition{d.Partition, d.OwnershipEpoch}] = l
}

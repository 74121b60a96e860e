package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// deliveryWatch checks what the client library delivers to its application in
// one life of the process. The library must not deliver a message again that
// the application has finished or is working on, whatever happened to the ACK.
// And it must deliver a suspect alone.
type deliveryWatch struct {
	current []handling // of the application
	done    map[contentKey]bool
	// repeats allows finished messages to come again, because the plan resets
	// or deletes the group.
	repeats bool
	strict  *strictWatch // nil without StrictOrder
}

// handling is a delivery that the application is at work on.
type handling struct {
	core.Delivery
	since clock.Instant
	lost  bool // the library has given its partition up
}

// stuckLeases is the number of leases after which the library stops waiting for
// a handler.
const stuckLeases = 10

// contentKey names a message with its content. A topic that lost its end may
// give the same sequence to another message.
type contentKey struct {
	partition checker.Partition
	sequence  uint64
	payload   uint64
}

// reset prepares for a new life of the process.
func (h *deliveryWatch) reset(c *coreClient) {
	*h = deliveryWatch{done: map[contentKey]bool{}, repeats: mayBeginAnew(c.w.Plan, c.group())}
	if c.spec.On("strict_order") {
		h.strict = &strictWatch{last: map[ownedPartition]strictStep{}, retries: map[contentKey]int64{}, arrived: map[ownedPartition]map[uint64]uint64{}}
	}
}

func (h *deliveryWatch) key(c *coreClient, d *core.Delivery) contentKey {
	return contentKey{stage.Partition(c.topicID(), d.Partition), d.Sequence, stage.Identity(d.Key, d.Value)}
}

// add checks a delivery that the library hands out.
func (h *deliveryWatch) add(c *coreClient, d *core.Delivery) {
	mayRepeat := c.w.Waived(PropertyHandledOnce, "nothing that is done comes again",
		c.w.faults.IfLoss(), waiver.When(h.repeats, "the group may begin anew"))
	if !mayRepeat && h.done[h.key(c, d)] {
		c.w.Fail(PropertyHandledOnce, "client %d is handed sequence %d of partition %d again, as %x: it was done with it",
			c.id, d.Sequence, d.Partition, d.DeliveryID)
	}
	for i := range h.current {
		o := &h.current[i]
		if h.key(c, &o.Delivery) == h.key(c, d) {
			c.w.Fail(PropertyHandledOnce, "client %d is handed sequence %d of partition %d, as %x, while it is at work on it, as %x",
				c.id, d.Sequence, d.Partition, d.DeliveryID, o.DeliveryID)
		}
		if (d.Suspect || o.Suspect) && !c.w.Waived(PropertySuspectAlone, "a suspect is alone",
			waiver.When(c.w.Now.Sub(o.since) >= stuckLeases*c.w.ShortestLease(), "a handler is stuck"),
		) {
			c.w.Fail(PropertySuspectAlone, "client %d is handed sequence %d of partition %d (suspect %v) beside sequence %d of %d (suspect %v)",
				c.id, d.Sequence, d.Partition, d.Suspect, o.Sequence, o.Partition, o.Suspect)
		}
	}
	if d.Suspect {
		c.w.Coverage.Reach("sim.suspect")
	}
	h.strict.onDelivered(c, d)
	h.current = append(h.current, handling{Delivery: *d, since: c.w.Now})
}

// remove ends the application's work on a delivery.
func (h *deliveryWatch) remove(c *coreClient, d *core.Delivery, how core.Settle) {
	if i := slices.IndexFunc(h.current, func(o handling) bool { return o.DeliveryID == d.DeliveryID }); i >= 0 {
		h.current = slices.Delete(h.current, i, i+1)
	}
	h.strict.onSettled(c, d, how)
	if how == core.SettleAck {
		h.done[h.key(c, d)] = true
	}
}

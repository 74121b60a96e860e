package actor

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// resumeWithin is how long a consumer with resume=1 tries to resume.
const resumeWithin = 30 * clock.Second

// checkResumed checks a MSG that arrives. A delivery that a handler works on,
// and that was in flight when its member resumed, has a new lease. So its
// message must not come again for a while.
func (t *tap) checkResumed(c *coreClient, m *wire.Msg) {
	if c.w.Now.Sub(t.joinedAt) >= c.w.ShortestLease()/2 { // the node's clock may run fast
		return
	}
	for _, h := range c.consumer.deliveries.current {
		same := h.Partition == m.Partition && h.Sequence == m.Sequence && h.OwnershipEpoch == m.OwnershipEpoch
		if !same || h.lost || !c.w.leases.WasResumed(h.DeliveryID, op.Epoch(m.DeliveryID>>op.IDCounterBits)) {
			continue
		}
		if !c.w.Waived(PropertyResumed, "a resumed delivery does not come again", c.w.faults.IfLoss()) {
			c.w.Note(PropertyResumed, "client %d has resumed while it works on delivery %x, and gets sequence %d again, as attempt %d",
				c.id, h.DeliveryID, m.Sequence, m.Attempt)
		}
	}
}

// onLost runs when the library has given a partition up.
func (h *deliveryWatch) onLost(partition uint16, epoch uint64) {
	for i := range h.current {
		if d := &h.current[i]; d.Partition == partition && d.OwnershipEpoch == epoch {
			d.lost = true
		}
	}
}

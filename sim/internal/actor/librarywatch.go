package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// libraryWatch checks what the client library owes to the handlers of a
// consumer, from the frames of one connection:
//
//   - It renews the lease of a delivery that a handler works on.
//   - It confirms a REVOKE only when no handler works on that partition.
//
// The broker cannot tell a library that breaks these rules from a slow one.
type libraryWatch struct {
	revoked     map[uint64]ownedPartition // by the id of the NOTICE
	leasedAt    map[uint64]clock.Instant  // by delivery: when it came, or was renewed last
	disturbedAt clock.Instant             // by something after which a renewal may be late or needless
}

// undisturbedRequestsMax is fewer unanswered requests than the library allows.
const undisturbedRequestsMax = 16

func newLibraryWatch(now clock.Instant) libraryWatch {
	return libraryWatch{revoked: map[uint64]ownedPartition{}, leasedAt: map[uint64]clock.Instant{}, disturbedAt: now}
}

func (l *libraryWatch) onNotice(c *coreClient, m *wire.Notice) {
	l.disturbedAt = c.w.Now
	if m.Kind == wire.NoticeRevoke {
		l.revoked[m.NoticeID] = ownedPartition{m.Partition, m.OwnershipEpoch}
	}
}

// onConfirmed checks a CONTROL_ACK that the library sends.
func (l *libraryWatch) onConfirmed(c *coreClient, m *wire.ControlAck) {
	p, ok := l.revoked[m.NoticeID]
	if ok && slices.ContainsFunc(c.consumer.deliveries.current, func(h handling) bool { return p == ownedPartition{h.Partition, h.OwnershipEpoch} }) {
		c.w.Note(PropertyRevokeWaits, "client %d confirms the REVOKE of partition %d while a handler works on it", c.id, p.partition)
	}
}

// onMsg arranges the check at the end of a delivery's lease.
func (l *libraryWatch) onMsg(c *coreClient, m *wire.Msg) {
	if m.Attempt > 1 { // it may replace a delivery that a handler has
		l.disturbedAt = c.w.Now
	}
	if c.spec.On("renew") {
		l.leasedAt[m.DeliveryID] = c.w.Now
		l.checkAtLeaseEnd(c, m.DeliveryID)
	}
}

// onAck notes an ACK that the library sends. It renews the lease, or ends it.
func (l *libraryWatch) onAck(now clock.Instant, delivery uint64) {
	if _, ok := l.leasedAt[delivery]; ok {
		l.leasedAt[delivery] = now
	}
}

// checkAtLeaseEnd checks each lease of a delivery, while a handler works on it.
func (l *libraryWatch) checkAtLeaseEnd(c *coreClient, id uint64) {
	began, life := l.leasedAt[id], c.life
	_, lease := c.w.leases.LeaseOf(id)
	c.w.At(began.Add(lease), func() {
		last, ok := l.leasedAt[id]
		works := slices.ContainsFunc(c.consumer.deliveries.current, func(h handling) bool { return h.DeliveryID == id })
		switch {
		case !ok || !works || c.core == nil || c.life != life || c.w.Quiesced:
		case last > began:
			l.checkAtLeaseEnd(c, id)
			return
		case !c.w.Waived(PropertyRenewal, "the library renews a lease",
			waiver.When(l.disturbedAt >= began, "the connection was disturbed"), waiver.When(c.stalledUntil >= began, "the client has stalled"),
		):
			c.w.Note(PropertyRenewal, "client %d has worked on delivery %x for a whole lease of %d ms, and has not renewed it", c.id, id, lease.Millis())
		}
		delete(l.leasedAt, id)
	})
}

package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// libraryWatch checks what the client library owes to the handlers of a
// consumer, from the frames of one connection:
//
//   - It renews the first lease of a delivery that a handler works on.
//   - It confirms a REVOKE only when no handler works on that partition.
//
// The broker cannot tell a library that fails in these from a slow one.
type libraryWatch struct {
	revoked     map[uint64]ownedPartition // by the id of the NOTICE
	unrenewed   map[uint64]bool           // deliveries
	disturbedAt clock.Instant             // by something after which a renewal may be late or needless
}

// undisturbedRequestsMax is fewer unanswered requests than the library allows.
const undisturbedRequestsMax = 16

func newLibraryWatch(now clock.Instant) libraryWatch {
	return libraryWatch{revoked: map[uint64]ownedPartition{}, unrenewed: map[uint64]bool{}, disturbedAt: now}
}

func (l *libraryWatch) onNotice(c *coreClient, m *wire.Notice) {
	l.disturbedAt = c.w.now
	if m.Kind == wire.NoticeRevoke {
		l.revoked[m.NoticeID] = ownedPartition{m.Partition, m.OwnershipEpoch}
	}
}

// onConfirmed checks a CONTROL_ACK that the library sends.
func (l *libraryWatch) onConfirmed(c *coreClient, m *wire.ControlAck) {
	p, ok := l.revoked[m.NoticeID]
	if ok && slices.ContainsFunc(c.consumer.handed.current, func(h handling) bool { return p == ownedPartition{h.Partition, h.OwnershipEpoch} }) {
		c.w.note(PropertyRevokeWaits, "client %d confirms the REVOKE of partition %d while a handler works on it", c.id, p.partition)
	}
}

// onMsg arranges the check at the end of a delivery's lease.
func (l *libraryWatch) onMsg(c *coreClient, m *wire.Msg) {
	if m.Attempt > 1 { // it may replace a delivery that a handler has
		l.disturbedAt = c.w.now
	}
	if !c.spec.On("renew") {
		return
	}
	id, arrived, life := m.DeliveryID, c.w.now, c.life
	lease := c.w.leases.sent[id].lease
	l.unrenewed[id] = true
	c.w.after(lease, func() {
		works := slices.ContainsFunc(c.consumer.handed.current, func(h handling) bool { return h.DeliveryID == id })
		if works && c.core != nil && c.life == life && l.unrenewed[id] && max(l.disturbedAt, c.stalledUntil) < arrived && !c.w.quiesced {
			c.w.note(PropertyRenewal, "client %d has worked on delivery %x for its whole lease of %d ms, and has not renewed it", c.id, id, lease.Millis())
		}
		delete(l.unrenewed, id)
	})
}

package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/wire"
)

const textOversized = "the next message is larger than the credit window: raise credit_bytes"

// credit counts messages and the bytes of their values.
type credit struct {
	count uint64
	bytes uint64
}

func (c *credit) add(size uint32) { c.count++; c.bytes += uint64(size) }

func (c *credit) subtract(size uint32) {
	assert(c.count > 0 && c.bytes >= uint64(size), "member invariant 3: more was given back than taken")
	c.count--
	c.bytes -= uint64(size)
}

// minus returns the rest of c, at least 0.
func (c credit) minus(d credit) credit {
	return credit{c.count - min(c.count, d.count), c.bytes - min(c.bytes, d.bytes)}
}

// balance returns what the member may be sent now.
func (m *member) balance() credit { return m.creditWindow.minus(m.taken) }

// mayHold reports whether the owner's credit allows another message of the
// partition, with a value of that size.
//
// Messages wait at their owner until a handler is free. So a partition whose
// handlers are slow would in time hold all of the credit, and the owner's other
// partitions would get nothing. With SHARE_CREDIT, an owner holds no more of a
// partition than is left for the others (the dynamic threshold for shared
// buffers of Choudhury and Hahne). One slow partition holds at most half of the
// credit, two hold a third each.
//
// A partition without unacked messages is always served. Up to a quarter of the
// credit is reserved for that, with one message for each such partition, and as
// many bytes as the next of these messages needs if the balance was too small.
func (gp *groupPartition) mayHold(value uint64) bool {
	m := gp.owner
	if !m.sharesCredit || gp.unacked.count == 0 || len(m.partitions) == 1 || fault.On("credit_not_shared") {
		return true
	}
	if m.ordered && len(gp.due) > 0 {
		return true // what it holds waits for this redelivery
	}
	reserved := min(uint64(len(m.partitions)-m.holding), m.creditWindow.count/4)
	left := m.balance().minus(credit{reserved, m.reserved})
	return gp.unacked.count+1 < left.count && gp.unacked.bytes+value+value <= left.bytes
}

// awaitsReturn reports whether first deliveries wait because of ORDERED: a
// message is neither with the owner nor settled. They would take the credit
// that it needs if it comes again.
func (gp *groupPartition) awaitsReturn() bool {
	return gp.owner != nil && gp.owner.ordered && uint64(gp.unsettled) > gp.unacked.count
}

// isShortFor reports whether the balance has been too small for the next
// message for d. With SHARE_CREDIT that is a matter of slow handlers: they may
// keep the credit for ever, and the member is told to widen its window. It is
// told again only after another d.
func (m *member) isShortFor(d clock.Duration) bool {
	now := m.conn.conns.now
	switch {
	case !m.sharesCredit || m.balance().count == 0:
		return false
	case m.shortSince == 0:
		m.shortSince = now
	case now.Sub(m.shortSince) >= d:
		m.shortSince = 0
		return true
	}
	return false
}

// hold counts a message that the partition's owner holds.
func (gp *groupPartition) hold(size uint32) {
	if gp.givenBack {
		return
	}
	if gp.unacked.count == 0 {
		gp.owner.holding++
	}
	gp.unacked.add(size)
	gp.owner.unacked.add(size)
}

// letGo counts a message that the owner holds no longer.
func (gp *groupPartition) letGo(size uint32) {
	if gp.givenBack {
		return
	}
	gp.unacked.subtract(size)
	gp.owner.unacked.subtract(size)
	if gp.unacked.count == 0 {
		gp.owner.holding--
	}
}

// credit executes CREDIT, which is volatile and decided at once.
//
// SET says how large the window is. It also gives back what was settled before:
// what is still taken is what is unsettled. ADD gives back what was taken and
// no more, so after SET (0, 0) nothing is sent until the next SET, whatever is
// given back meanwhile.
func (ps *pulls) credit(r request, payload []byte) {
	var cr wire.Credit
	if err := cr.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	m := r.member(cr.SubscriptionID)
	if m == nil {
		return
	}
	if cr.MembershipEpoch != m.membership {
		r.refuse(wire.CodeStaleGeneration, textStaleEpoch)
		return
	}
	window, taken := m.afterCredit(&cr)
	if m.resizesWindow(&cr) {
		if need := ps.oversizedNext(m, window); need > 0 {
			if fault.On("refused_credit_counts") {
				m.creditWindow = window
				m.taken = taken
			}
			r.refuseOversized(need)
			return
		}
	}
	if window.bytes > m.creditWindow.bytes {
		for _, gp := range m.partitions {
			gp.oversizedSince = 0
		}
	}
	m.creditWindow = window
	m.taken = taken
	m.creditEpoch++
	r.answer().setCredit(m)
	r.decided()
}

// resizesWindow reports whether a CREDIT is about the size of the window: a SET
// that does not pause, or an ADD of more than was taken, which has no effect
// beyond that. The answer to such a one tells of a message that the window does
// not fit. The answer to an ADD of what is owed never does: other messages may
// still be sent.
func (m *member) resizesWindow(cr *wire.Credit) bool {
	if cr.Mode == wire.CreditSet {
		return cr.CreditCount != 0 || cr.CreditBytes != 0
	}
	return uint64(cr.CreditCount) > m.taken.count || uint64(cr.CreditBytes) > m.taken.bytes
}

// afterCredit returns the window, and what is taken of it, after a CREDIT. A
// delivery whose ACK or NACK came before the SET counts as settled, though its
// op is not applied yet: the requests of a connection have effect in their
// order.
func (m *member) afterCredit(cr *wire.Credit) (window, taken credit) {
	by := credit{uint64(cr.CreditCount), uint64(cr.CreditBytes)}
	if cr.Mode == wire.CreditSet {
		if fault.On("set_gives_nothing_back") {
			return by, m.taken
		}
		return by, m.unacked
	}
	if fault.On("credit_leak") && by.count > 0 {
		by.count--
	}
	return m.creditWindow, m.taken.minus(by)
}

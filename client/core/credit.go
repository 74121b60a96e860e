package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Credit is returned when one of these is reached, or when less than a quarter
// of the limit is left (broker.md, "Credit").
const (
	returnCountMax = 32
	returnBytesMax = 1 << 20
	returnDelayMax = 20 * clock.Millisecond
)

// amount is a number of messages and of the bytes of their values.
type amount struct {
	count int64
	bytes int64
}

func (a *amount) add(b amount) { a.count += b.count; a.bytes += b.bytes }

func (a *amount) sub(b amount) { a.count -= b.count; a.bytes -= b.bytes }

// credit is how much the broker may send to a membership (protocol.md,
// "Credit"). Each MSG is paid from the balance. When the client is done with
// the message, its credit is free, and a CREDIT returns it to the broker. The
// protocol calls the limit the window.
//
// Invariant: balance, inFlight, freed and the credit of deliveries that are
// here add up to limit (C9), except as described at limitRaise.
type credit struct {
	consumer   *consumer
	limit      amount
	balance    amount        // what the broker may still send
	inFlight   amount        // what the unanswered CREDITs return
	freed      amount        // what the next CREDIT returns
	freedSince clock.Instant // when freed began to grow
	raise      limitRaise
}

// reset begins a membership with the given limit.
func (cr *credit) reset(limit amount) {
	*cr = credit{consumer: cr.consumer, limit: limit, balance: limit}
}

// spend pays for a MSG.
func (cr *credit) spend(bytes int) {
	cr.balance.sub(amount{1, int64(bytes)})
	// A MSG may come before the answer to the CREDIT that pays for it. Beyond
	// that the broker has sent more than it was granted.
	cr.balance.count, cr.balance.bytes = max(cr.balance.count, -cr.inFlight.count), max(cr.balance.bytes, -cr.inFlight.bytes)
	if cr.raise.raised && int64(bytes) >= min(cr.raise.need, cr.normalBytes()+1) {
		cr.raise.done = true
	}
}

// free frees the credit of MSGs because this side is done with them, however
// they ended.
func (cr *credit) free(count int64, bytes uint32) {
	if cr.freed == (amount{}) {
		cr.freedSince = cr.consumer.now
	}
	cr.freed.add(amount{count, int64(bytes)})
}

// available returns the balance that a PULL sent now will find.
func (cr *credit) available() amount {
	a := cr.balance
	a.add(cr.inFlight)
	return a
}

// returnDue reports whether it is time to return credit.
func (cr *credit) returnDue() bool {
	if cr.freed.count == 0 {
		return false
	}
	a := cr.available()
	return cr.freed.count >= returnCountMax || cr.freed.bytes >= returnBytesMax ||
		4*a.count < cr.limit.count || 4*a.bytes < cr.limit.bytes ||
		cr.consumer.now >= cr.freedSince.Add(returnDelayMax)
}

func (cr *credit) deadline() clock.Instant {
	d := clock.Never
	if cr.freed.count > 0 && !cr.raise.requested { // else the answer comes first
		d = cr.freedSince.Add(returnDelayMax)
	}
	if cr.raise.notBefore > cr.consumer.now && (cr.raise.isDue() || cr.isShort()) {
		d = min(d, cr.raise.notBefore)
	}
	return d
}

// sendCredits returns the credit of every consumer for which that is due.
func (sub *subscriber) sendCredits() {
	for _, s := range sub.consumers {
		if s.state == stateMember && sub.conn.hasRoom() && !s.credit.sendLimit() && s.credit.returnDue() {
			s.credit.sendReturn()
		}
	}
}

func (cr *credit) sendReturn() {
	back := amount{min(cr.freed.count, 1<<16-1), min(cr.freed.bytes, 1<<32-1)}
	cr.send(wire.CreditAdd, back, back)
	cr.freed.sub(back)
	cr.freedSince = cr.consumer.now
}

// send sends a CREDIT. returned is the credit that it returns: of an ADD that
// is its value, and of a SET everything that was free.
func (cr *credit) send(mode wire.CreditMode, value, returned amount) {
	s := cr.consumer
	conn := s.subscriber.conn
	m := wire.Credit{SubscriptionID: s.subscriptionID, MembershipEpoch: s.membershipEpoch, Mode: mode,
		CreditCount: uint16(value.count), CreditBytes: uint32(value.bytes)}
	conn.buf = m.Append(conn.buf)
	cr.inFlight.add(returned)
	r := request{op: wire.OpCredit, count: uint16(returned.count), bytes: uint32(returned.bytes)}
	if mode == wire.CreditSet {
		r.limitBytes = value.bytes
	}
	s.request(r)
}

// answered handles the OK of a CREDIT.
func (cr *credit) answered(r *request, res *wire.CreditResult) {
	cr.inFlight.sub(amount{int64(r.count), int64(r.bytes)})
	cr.consumer.staleRefusals = 0
	if r.limitBytes > 0 {
		cr.limitSet(r.limitBytes)
	}
	cr.balance = amount{int64(res.GrantedCount), int64(res.GrantedBytes)}
	cr.consumer.pulls.creditReceived()
}

// refused handles the ERR of a CREDIT, which has changed nothing at the broker.
func (cr *credit) refused(r *request) {
	cr.inFlight.sub(amount{int64(r.count), int64(r.bytes)})
	cr.free(int64(r.count), r.bytes)
	cr.freedSince = cr.consumer.now // so that it is not repeated at once
	if r.limitBytes > 0 {
		cr.raise.requested = false
		cr.raise.notBefore = cr.consumer.now.Add(pullPauseMax)
	}
}

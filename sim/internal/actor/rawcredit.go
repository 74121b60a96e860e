package actor

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// rawCredit is the credit of a raw client's subscription. The client gives
// credit back for what it is done with: by ADD, or by SET with the whole credit
// again.
//
// Added credit takes effect when the CREDIT is sent. So count and bytes are the
// most that the broker may know of, and must not become negative.
type rawCredit struct {
	count, bytes int64
	least        int64 // messages that the balance has at least, as long as all CREDITs are ADDs
	window       int64 // bytes, as the last SET with an OK has left it
	due          bool  // a CREDIT is to be sent
	usesSet      bool  // by SET to target, and not by ADD of owed
	owed         wire.Credit
	target       wire.Credit
	widened      bool // target was raised to what a large message takes
}

func newRawCredit(count, bytes int64) rawCredit {
	return rawCredit{count: count, bytes: bytes, least: count, window: bytes, target: wire.Credit{CreditCount: uint16(count), CreditBytes: uint32(bytes)}}
}

// spend takes a MSG off the credit. It reports whether there was enough.
func (c *rawCredit) spend(m *wire.Msg) bool {
	c.count, c.least = c.count-1, c.least-1
	c.bytes -= int64(m.CreditSize())
	return c.count >= 0 && c.bytes >= 0
}

// owe adds a message that the client is done with.
func (c *rawCredit) owe(bytes int) {
	c.due = true
	if !c.usesSet {
		c.owed.CreditCount++
		c.owed.CreditBytes += uint32(bytes)
	}
}

// onSent counts a CREDIT that is sent.
func (c *rawCredit) onSent(m *wire.Credit) {
	if m.Mode == wire.CreditSet {
		c.count, c.bytes = max(c.count, int64(m.CreditCount)), max(c.bytes, int64(m.CreditBytes))
		return
	}
	c.count += int64(m.CreditCount)
	c.bytes += int64(m.CreditBytes)
}

// onRefused undoes a CREDIT that the broker refused, and schedules it again.
// After a SET the balance is left as it is, because the balance before the SET
// is unknown.
func (c *rawCredit) onRefused(m *wire.Credit) {
	c.due = true
	if m.Mode == wire.CreditAdd {
		c.owed.CreditCount += m.CreditCount
		c.owed.CreditBytes += m.CreditBytes
		c.count -= int64(m.CreditCount)
		c.bytes -= int64(m.CreditBytes)
	}
}

// narrow makes the credit of a client that uses SET too small for many
// messages.
func (c *rawCredit) narrow(rand *prng.Rand) {
	if c.usesSet {
		c.target.CreditCount, c.target.CreditBytes, c.due = uint16(1+rand.Intn(40)), uint32(1+rand.Intn(200)), true
	}
}

// widen raises the credit of a client that uses SET, after
// MESSAGE_EXCEEDS_CREDIT: to what the message needs, or to the default when the
// broker did not say that.
func (c *rawCredit) widen(need uint32) {
	if !c.usesSet {
		return
	}
	c.due, c.widened = true, need > 0
	if c.target.CreditBytes = wire.DefaultCreditBytes; need > 0 {
		c.target.CreditBytes = need
	}
	c.target.CreditCount = max(c.target.CreditCount, 1)
}

// giveCredit sends the CREDIT that is due.
func (r *rawClient) giveCredit() {
	c := &r.member.credit
	if !c.due {
		return
	}
	m := c.owed
	m.Mode = wire.CreditAdd
	if c.usesSet {
		m = c.target
		m.Mode = wire.CreditSet
	}
	m.SubscriptionID, m.MembershipEpoch = r.member.SubscriptionID, r.member.MembershipEpoch
	c.due, c.owed = false, wire.Credit{}
	c.onSent(&m)
	r.sendBuf = m.Append(r.sendBuf)
	r.expectAnswer(rawRequest{op: wire.OpCredit, index: -1, alsoCode: wire.CodeStaleGeneration, credit: m})
}

// onCredit takes over the balance that the broker answers with, and adds the
// CREDITs that are still unanswered.
func (r *rawClient) onCredit(q *rawRequest, result []byte) error {
	var res wire.CreditResult
	if err := res.Decode(result); err != nil {
		return err
	}
	c := &r.member.credit
	if q.credit.Mode == wire.CreditSet {
		if res.GrantedCount > q.credit.CreditCount || res.GrantedBytes > q.credit.CreditBytes {
			return fmt.Errorf("SET %d/%d left %+v", q.credit.CreditCount, q.credit.CreditBytes, res)
		}
		if c.widened {
			r.w.Coverage.Reach("sim.credit_widened")
		}
		c.widened, c.window = false, int64(q.credit.CreditBytes)
	}
	if c.least += int64(q.credit.CreditCount); !c.usesSet && !r.scripted() && int64(res.GrantedCount) < min(c.least, r.initialCredit()) {
		r.w.Note(PropertyCreditKept, "raw client %d has a balance of %d messages; its MSGs and CREDITs leave %d", r.id, res.GrantedCount, c.least)
	}
	c.count, c.bytes = int64(res.GrantedCount), int64(res.GrantedBytes)
	for i := range r.unanswered.All() {
		if r.unanswered.All()[i].op == wire.OpCredit {
			c.onSent(&r.unanswered.All()[i].credit)
		}
	}
	return nil
}

// checkExceeds checks the MESSAGE_EXCEEDS_CREDIT of a PULL. A SET that was
// refused must not have made the window smaller.
func (r *rawClient) checkExceeds(m *wire.Err) {
	setOnItsWay := slices.ContainsFunc(r.unanswered.All(), func(q rawRequest) bool { return q.op == wire.OpCredit })
	if m.RequestOp != wire.OpPull || r.w.Waived(PropertyCreditKept, "the window stays", waiver.When(setOnItsWay, "a CREDIT is under way")) {
		return
	}
	if need, window := int64(m.Need()), r.member.credit.window; need > 0 && need <= window {
		r.w.Note(PropertyCreditKept, "raw client %d has a window of %d bytes, and is told that a message of %d exceeds it", r.id, window, need)
	}
}

// initialCredit is how many messages the client lets the broker send ahead when
// it joins.
func (r *rawClient) initialCredit() int64 {
	if !r.random() {
		if n := r.spec.Int("credit"); n > 0 {
			return n
		}
	}
	return wire.DefaultCreditCount
}

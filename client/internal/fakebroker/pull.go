package fakebroker

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// shortDelay is how long a message has to wait for credit that other partitions
// hold, before the member is told to widen its window.
const shortDelay = 100 * clock.Millisecond

// pull is a PULL that is not answered.
type pull struct {
	m      *member
	req    wire.Pull
	waits  bool          // its wait has begun
	until  clock.Instant // end of the wait
	served bool          // it has brought a message
	need   int64         // size of the next message, if it exceeds the credit limit
	short  int64         // size of the next message, if it fits the limit but not the balance
}

func (s *Session) pull(m *wire.Pull) {
	o := s.find(wire.OpPull, m.SubscriptionID)
	switch {
	case o == nil:
		return
	case o.id != m.MemberID:
		s.err(wire.OpPull, wire.CodeUnknownMember, "")
		return
	case o.epochs != [2]uint32{m.MembershipEpoch, m.AssignmentEpoch}:
		s.err(wire.OpPull, wire.CodeStaleGeneration, "")
		return
	case !o.owns(m.OwnershipEpochs):
		s.err(wire.OpPull, wire.CodeNotOwner, "")
		return
	case len(s.pulls) >= wire.MaxWaitingPulls:
		s.b.violation("more than 8 PULLs wait")
		s.err(wire.OpPull, wire.CodeMaxWaitingPulls, "")
		return
	}
	req := *m
	req.OwnershipEpochs = nil // borrowed
	s.pulls = append(s.pulls, pull{m: o, req: req})
	s.servePulls(false)
}

// owns reports whether these are the epochs of all partitions that the member
// owns.
func (m *member) owns(epochs wire.EpochList) bool {
	n := 0
	for _, p := range m.g.partitions {
		if p.owner == m && !p.revoking {
			if n >= epochs.Len() || epochs.At(n) != p.epoch {
				return false
			}
			n++
		}
	}
	return n == epochs.Len()
}

// servePulls answers the PULLs that need not wait any more. ended says that a
// request has come behind them, which ends every wait.
func (s *Session) servePulls(ended bool) {
	for len(s.pulls) > 0 {
		p := &s.pulls[0]
		if !p.waits {
			p.waits, p.until = true, s.b.Now.Add(clock.Duration(p.req.WaitMs)*clock.Millisecond)
		}
		code := p.serve()
		switch {
		case p.m.topicDeleted:
			code = wire.CodeUnknownTopic
		case p.m.gone:
			code = wire.CodeUnknownMember
		case code == wire.CodeOK && !p.served && !ended && !s.b.NoWait && s.b.Now < p.until:
			return
		}
		s.pulls = s.pulls[1:]
		switch {
		case code == wire.CodeMessageExceedsCredit && s.info:
			s.Out = wire.AppendErrNeed(s.Out, wire.OpPull, "the message is larger than the window", uint32(p.need))
		case code != wire.CodeOK:
			s.err(wire.OpPull, code, "")
		default:
			s.ok(wire.OpPull)
		}
	}
}

// serve sends the messages that are due, from the member's partitions by turns.
func (p *pull) serve() wire.Code {
	m := p.m
	if m.gone {
		return wire.CodeOK
	}
	if m.credit.balance.count == 0 || m.credit.balance.bytes == 0 && !m.sharesCredit {
		return wire.CodeNoCredit
	}
	left := int(p.req.MaxMsgs)
	p.short, p.need = 0, 0
	first, next := m.lastServed+1, true
	for i := 0; i < len(m.g.partitions) && next; i++ {
		gp := m.g.partitions[(first+i)%len(m.g.partitions)]
		next = gp.owner != m || gp.revoking || p.servePartition(gp, &left)
	}
	if next || p.short > 0 {
		m.reserved = p.short
	}
	switch {
	case p.served:
		m.shortSince = 0
		return wire.CodeOK
	case p.short > 0 && m.sharesCredit && m.credit.balance.count > 0 && m.shortSince > 0 && m.g.b.Now.Sub(m.shortSince) >= shortDelay:
		p.need, m.shortSince = p.short, 0
		return wire.CodeMessageExceedsCredit
	case p.short > 0:
		if m.shortSince == 0 {
			m.shortSince = m.g.b.Now
		}
		return wire.CodeNoCredit
	case p.need > 0:
		return wire.CodeMessageExceedsCredit
	}
	return wire.CodeOK
}

// servePartition sends what is due of one partition: redeliveries, then first
// deliveries. It reports whether the next partition may be served. A message
// that is larger than the credit limit holds up its own partition only.
func (p *pull) servePartition(gp *groupPartition, left *int) bool {
	for _, d := range gp.unsettled {
		if d.out || p.m.g.b.Now < d.due {
			continue
		}
		if p.heldBack(gp, d.seq) || p.exceedsLimit(gp, d.seq) {
			return true
		}
		if !p.send(gp, d, left) {
			return false
		}
	}
	for ; gp.next <= uint64(len(p.m.log(gp))); gp.next++ {
		if gp.delivery(gp.next) != nil {
			continue // a test has charged it before its first delivery
		}
		if p.heldBack(gp, gp.next) || p.exceedsLimit(gp, gp.next) {
			return true
		}
		d := &delivery{seq: gp.next}
		if !p.send(gp, d, left) {
			return false
		}
		gp.unsettled = append(gp.unsettled, d)
	}
	return true
}

func (m *member) log(gp *groupPartition) []Record { return m.g.Topic.Partitions[gp.number].Log }

// heldBack reports whether a message has to wait because the member holds
// enough of its partition, and the credit is kept for others (protocol.md,
// "Sharing the credit").
func (p *pull) heldBack(gp *groupPartition, seq uint64) bool {
	m := p.m
	owned, reserved := 0, int64(0)
	for _, o := range m.g.partitions {
		if o.owner == m {
			owned++
			if o.held().count == 0 {
				reserved++
			}
		}
	}
	reserved = min(reserved, m.credit.limit.count/4)
	held, value := gp.held(), int64(len(m.log(gp)[seq-1].Value))
	left := amount{m.credit.balance.count - 1 - reserved, m.credit.balance.bytes - value - m.reserved}
	return m.sharesCredit && owned > 1 && held.count > 0 && (held.count+1 > left.count || held.bytes+value > left.bytes)
}

// held returns what the partition's owner holds of it.
func (p *groupPartition) held() (a amount) {
	for _, d := range p.unsettled {
		if d.out {
			a.count++
			a.bytes += d.bytes
		}
	}
	return a
}

func (p *pull) exceedsLimit(gp *groupPartition, seq uint64) bool {
	n := int64(len(p.m.log(gp)[seq-1].Value))
	if n > p.m.credit.limit.bytes {
		p.need = n
		return true
	}
	return false
}

// send sends a MSG if the PULL and the credit allow another one.
func (p *pull) send(gp *groupPartition, d *delivery, left *int) bool {
	if *left == 0 {
		return false
	}
	m := p.m
	c, r := &m.credit, m.log(gp)[d.seq-1]
	n := int64(len(r.Value))
	if c.balance.count < 1 || c.balance.bytes < n {
		p.short = max(n, 1)
		return false
	}
	c.balance.count--
	c.balance.bytes -= n
	c.spent.count++
	c.spent.bytes += n
	d.working, d.bytes = false, n
	d.out, d.id, d.lease = true, m.g.b.nextID(), m.g.b.Now.Add(m.g.Lease)
	d.attempt++
	m.lastServed = int(gp.number)
	m.g.Delivered[gp.number][d.seq]++
	msg := wire.Msg{SubscriptionID: m.subscriptionID, TopicID: m.g.Topic.ID, Partition: gp.number, Sequence: d.seq, DeliveryID: d.id,
		Attempt: d.attempt, OwnershipEpoch: gp.epoch, ProducerID: r.ProducerID, ProducerSeq: r.ProducerSeq,
		Key: []byte(r.Key), Value: []byte(r.Value)}
	if d.attempt > 1 {
		msg.Flags = wire.FlagMsgRedelivered
	}
	if d.length = m.g.Lease; m.toldLease != 0 && m.toldLease != d.length {
		msg.Flags, msg.LeaseMillis = msg.Flags|wire.FlagMsgLease, uint32(d.length.Millis())
	}
	if m.toldLease != 0 && m.g.Attempts != attemptsMax {
		msg.Flags, msg.MaxAttempts = msg.Flags|wire.FlagMsgAttempts, uint16(m.g.Attempts)
	}
	if m.s.marksWork && d.charges >= m.g.b.SuspectAfter {
		msg.Flags |= wire.FlagMsgSuspect
	}
	if m.s.msgTime {
		msg.Flags |= wire.FlagMsgTime
		msg.Timestamp = r.Time
	}
	m.s.Out = msg.Append(m.s.Out)
	*left--
	p.served = true
	return true
}

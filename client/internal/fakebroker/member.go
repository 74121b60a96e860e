package fakebroker

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// member is a subscription of one connection to a group.
type member struct {
	g              *Group
	s              *Session
	subscriptionID uint16
	id             uint64
	toldLease      clock.Duration // 0: it did not ask
	lastHeard      clock.Instant
	epochs         [2]uint32 // the membership and assignment epoch that it was told
	gone           bool
	topicDeleted   bool
	lastServed     int // the partition that the last MSG was from
	credit         credit
	sharesCredit   bool          // among its partitions
	reserved       int64         // bytes for a message that waits until the balance suffices
	shortSince     clock.Instant // since when the next message does not fit the balance, 0: it does
	// confirmed holds, by partition, the last ownership epoch whose REVOKE it
	// has confirmed.
	confirmed map[uint16]uint64
}

// credit is how much may be sent to a member.
type credit struct {
	limit, balance amount
	spent          amount // and not returned by a CREDIT
}

// amount is a number of messages and of bytes.
type amount struct{ count, bytes int64 }

func (g *Group) join(s *Session, m *wire.Sub) *member {
	o := &member{g: g, s: s, subscriptionID: uint16(len(s.members) + 1), id: g.b.nextID(), lastHeard: g.b.Now, lastServed: -1,
		sharesCredit: m.Flags&wire.FlagSubShareCredit != 0, confirmed: map[uint16]uint64{}}
	o.credit.limit = amount{int64(m.CreditCount), int64(m.CreditBytes)}
	if m.CreditCount == 0 && m.CreditBytes == 0 {
		o.credit.limit = amount{wire.DefaultCreditCount, wire.DefaultCreditBytes}
		if g.b.Info != nil {
			o.credit.limit = amount{int64(g.b.Info.CreditCount), int64(g.b.Info.CreditBytes)}
		}
	}
	o.credit.balance = o.credit.limit
	g.members = append(g.members, o)
	s.members = append(s.members, o)
	g.membershipEpoch++
	o.epochs = [2]uint32{g.membershipEpoch, g.assignmentEpoch}
	return o
}

// leave ends a membership. vanished says that the member was lost.
func (m *member) leave(vanished bool) {
	if m.gone {
		return
	}
	m.gone = true
	g := m.g
	g.members = slices.DeleteFunc(g.members, func(o *member) bool { return o == m })
	g.membershipEpoch++
	for _, p := range g.partitions {
		if p.owner == m {
			g.takeBack(p, vanished)
		}
	}
	g.rebalance()
}

// find returns the member with a subscription_id. If there is none, it refuses
// the request and returns nil.
func (s *Session) find(op wire.Op, subscriptionID uint16) *member {
	var m *member
	if subscriptionID > 0 && int(subscriptionID) <= len(s.members) {
		m = s.members[subscriptionID-1]
	}
	switch {
	case m != nil && m.topicDeleted:
		s.err(op, wire.CodeUnknownTopic, "the topic was deleted")
		return nil
	case m == nil || m.gone:
		s.err(op, wire.CodeUnknownMember, "join again")
		return nil
	}
	m.lastHeard = s.b.Now
	return m
}

func (s *Session) subscribe(m *wire.Sub) {
	t := s.b.topicByID(m.TopicID)
	if t == nil {
		s.err(wire.OpSub, wire.CodeUnknownTopic, "")
		return
	}
	g := s.b.Group(string(m.Group))
	switch {
	case s.subscriptions() >= wire.MaxSubscriptionsPerConn:
		s.err(wire.OpSub, wire.CodeGroupAssignmentLimit, "")
		return
	case g == nil && m.Flags&wire.FlagSubMustExist != 0:
		s.err(wire.OpSub, wire.CodeUnknownGroup, "")
		return
	case g == nil:
		g = s.b.newGroup(string(m.Group), t, m.StartPolicy == wire.StartLatest)
	case g.Topic != t:
		s.err(wire.OpSub, wire.CodeGroupExistsMismatch, "")
		return
	case len(g.members) >= wire.MaxGroupMembers:
		s.err(wire.OpSub, wire.CodeGroupMemberLimit, "")
		return
	}
	o := g.join(s, m)
	if m.Flags&wire.FlagSubSettings != 0 {
		o.toldLease = g.Lease
	}
	s.Out = (&wire.SubResult{SubscriptionID: o.subscriptionID, MemberID: o.id, MembershipEpoch: o.epochs[0], AssignmentEpoch: o.epochs[1],
		HasSettings: o.toldLease != 0, LeaseMillis: uint32(o.toldLease.Millis()), Attempts: attemptsMax,
		Resumable: s.b.GrantsResume && m.Flags&wire.FlagSubResume != 0}).AppendOK(s.Out)
	g.rebalance()
}

// subscriptions counts those that the client has not left, also of topics that
// were deleted.
func (s *Session) subscriptions() (n int) {
	for _, m := range s.members {
		if !m.gone || m.topicDeleted {
			n++
		}
	}
	return n
}

func (s *Session) heartbeat(m *wire.Heartbeat) {
	if i := int(m.SubscriptionID) - 1; m.State == wire.HeartbeatLeave && i >= 0 && i < len(s.members) && s.members[i].topicDeleted {
		s.members[i].topicDeleted = false
		s.ok(wire.OpHeartbeat)
		return
	}
	o := s.find(wire.OpHeartbeat, m.SubscriptionID)
	switch {
	case o == nil:
	case m.State == wire.HeartbeatLeave:
		o.leave(false)
		s.ok(wire.OpHeartbeat)
	case o.epochs != [2]uint32{m.MembershipEpoch, m.AssignmentEpoch}:
		s.err(wire.OpHeartbeat, wire.CodeStaleGeneration, "")
	default:
		s.ok(wire.OpHeartbeat)
	}
}

func (s *Session) controlAck(m *wire.ControlAck) {
	for _, o := range s.members {
		for _, p := range o.g.partitions {
			if m.NoticeKind == wire.NoticeRevoke && p.owner == o && p.revoking && p.notice == m.NoticeID {
				o.confirmed[p.number] = p.epoch
				s.ok(wire.OpControlAck)
				o.g.revoked(p)
				return
			}
		}
	}
	if m.NoticeKind == wire.NoticeRevoke {
		s.err(wire.OpControlAck, wire.CodeStaleGeneration, "no such notice")
		return
	}
	s.ok(wire.OpControlAck)
}

func (s *Session) credit(m *wire.Credit) {
	o := s.find(wire.OpCredit, m.SubscriptionID)
	if o == nil {
		return
	}
	if o.epochs[0] != m.MembershipEpoch {
		s.err(wire.OpCredit, wire.CodeStaleGeneration, "")
		return
	}
	c := &o.credit
	if m.Mode == wire.CreditSet {
		o.setLimit(amount{int64(m.CreditCount), int64(m.CreditBytes)})
	} else {
		c.spent.count -= int64(m.CreditCount)
		c.spent.bytes -= int64(m.CreditBytes)
		c.balance.count += int64(m.CreditCount)
		c.balance.bytes += int64(m.CreditBytes)
		if c.spent.count < 0 || c.spent.bytes < 0 {
			s.b.violation("C9: credit is returned that was not spent: %v", c.spent)
		}
	}
	res := wire.CreditResult{GrantedCount: uint16(c.balance.count), GrantedBytes: uint32(c.balance.bytes)}
	s.Out = res.AppendOK(s.Out)
}

// setLimit executes a CREDIT SET, which also returns the credit of everything
// that is settled.
func (m *member) setLimit(limit amount) {
	c := &m.credit
	c.limit, c.spent = limit, amount{}
	for _, p := range m.g.partitions {
		for _, d := range p.unsettled {
			if p.owner == m && d.out {
				c.spent.count++
				c.spent.bytes += d.bytes
			}
		}
	}
	c.balance = amount{max(0, limit.count-c.spent.count), max(0, limit.bytes-c.spent.bytes)}
}

// settle executes an ACK or a NACK. An ACK is a NACK with the reason Acked, and
// flags are those of an ACK.
func (s *Session) settle(op wire.Op, m *wire.Nack, flags uint16) {
	o := s.find(op, m.SubscriptionID)
	if o == nil {
		return
	}
	if int(m.Partition) >= len(o.g.partitions) || m.TopicID != o.g.Topic.ID {
		s.b.violation("settles partition %d of topic %d", m.Partition, m.TopicID)
		s.err(op, wire.CodeUnknownPartition, "")
		return
	}
	if flags&wire.FlagAckWorking != 0 && (s.b.Info == nil || flags&wire.FlagAckProgress == 0) {
		s.b.violation("WORKING without PROGRESS, or to a broker that does not know it")
	}
	if o.confirmed[m.Partition] >= m.OwnershipEpoch {
		s.b.violation("C7: %v of partition %d after its revoke was confirmed", op, m.Partition)
	}
	p := o.g.partitions[m.Partition]
	if p.owner != o || p.epoch != m.OwnershipEpoch {
		s.err(op, wire.CodeStaleOwner, "")
		return
	}
	d := p.delivery(m.Seq)
	if d == nil || d.id != m.DeliveryID || !d.out && m.Reason != Acked {
		s.err(op, wire.CodeUnknownDelivery, "")
		return
	}
	delay := clock.Duration(m.DelayMs) * clock.Millisecond
	switch {
	case flags&wire.FlagAckProgress != 0:
		d.lease = s.b.Now.Add(d.length)
		d.working = d.working || flags&wire.FlagAckWorking != 0
		s.b.Renewals++
	case m.Reason == wire.NackRelease:
		d.out, d.due = false, s.b.Now.Add(delay)
	case m.Reason == wire.NackRetry && m.Flags&wire.FlagNackDelay != 0:
		o.g.charge(p, d, delay)
	case m.Reason == wire.NackRetry:
		o.g.charge(p, d, s.b.RetryBackoff)
	default:
		o.g.settle(p, d, m.Reason)
	}
	s.ok(op)
}

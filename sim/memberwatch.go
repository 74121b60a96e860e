package sim

import (
	"github.com/mortarmq/mortarmq/node/op"
)

// onHeartbeat runs when a HEARTBEAT is answered with OK. The node has executed
// it between reading and answering it.
func (l *lateWatch) onHeartbeat(c *lateConn, q *lateRequest) {
	if s := c.sub(q.sub); s != nil {
		s.mayBeSilent = s.mayBeSilent || l.mono.Sub(s.aliveAt) > silentMax-lateMax
		s.aliveAt = q.readAt
	}
}

// checkRemoval checks the Leave of a member that has vanished. One whose
// connection is open and whose HEARTBEATs came in time has not. The same op
// removes a member that has lost its right, but the shadow follows no topic of
// a guest.
func (l *lateWatch) checkRemoval(member op.MemberID) {
	c, s := l.subOf(member)
	if s == nil || l.w.excused(PropertyMemberKept, "a live member stays",
		c.ifIgnored(), c.ifRefused(), when(s.mayBeSilent, "it was silent once"),
	) {
		return
	}
	if silent := l.mono.Sub(s.aliveAt); silent < silentMax-lateMax {
		l.w.note(PropertyMemberKept, "member %x is removed, though its connection is open and it gave a sign of life %d ms ago", member, silent.Millis())
	}
}

// subOf returns the subscription that was told it is the member, or nil.
func (l *lateWatch) subOf(member op.MemberID) (*lateConn, *lateSub) {
	for _, c := range l.conns {
		for _, s := range c.subs {
			if s.member == uint64(member) {
				return c, s
			}
		}
	}
	return nil, nil
}

// Limits of checkRoundRobin.
const (
	passedOverMax = 2       // PULLs in a row
	smallFrameMax = 2 << 10 // the message of such a PUB fits any credit of the library
)

// checkRoundRobin checks a MSG, which may be the first of its PULL. No
// partition may wait while PULL after PULL brings only another one, unless its
// next record is large or not in memory, or it has just changed its owner.
func (l *lateWatch) checkRoundRobin(s *lateSub, p op.PartitionID, first bool) {
	if p != s.lastPartition {
		s.lastPartition, s.passedOver = p, 0
		return
	}
	if !first || s.passedAt == l.patient { // a read that it needs begins only when the turn ends
		return
	}
	excused := l.w.excused(PropertyRoundRobin, "no partition is passed over",
		l.w.model.ifBeyond(), l.w.model.ifDamage(), l.ifScarce(), l.ifLacksOutput(),
		when(s.narrowed, "a CREDIT has set the window"),
		when(s.shares && l.w.largeMessages, "SHARE_CREDIT with large messages"),
		when(l.w.delays.used, "the plan has delays"),
		when(l.diskReadAt >= s.passedAt, "a read was under way"),
	)
	s.passedAt = l.patient
	if excused {
		s.passedOver = 0
	} else if waiting := l.waitingPartition(s, s.find(p)); waiting == nil || l.mayBeLoading(waiting) {
		s.passedOver = 0
	} else if s.passedOver++; s.passedOver > passedOverMax {
		l.w.note(PropertyRoundRobin, "%d PULLs of member %x brought only partition %d, while another one had a message for it", s.passedOver, s.member, p)
	}
}

// mayBeLoading reports whether a partition may still load what its earlier
// owners were handed. That can take several turns.
func (l *lateWatch) mayBeLoading(p *latePartition) bool {
	c, _ := l.node.process.Machine().View().Cursor(p.group, p.partition)
	return c.Handed > 0 && p.sent+1 < c.NextFirst
}

package session

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// assign sends ASSIGN to the partition's owner if that is due, unless SUB's OK
// is still to come: then beginNotices does.
func (gp *groupPartition) assign() {
	m := gp.owner
	if gp.assigned || !m.mayNotify || m.leaving || m.conn == nil {
		return
	}

	// An owner need not know of a partition that it is losing, unless it may
	// still have messages of it from an earlier leader.
	if gp.revoking && (!m.resumed || gp.revokeProposed) {
		return
	}
	gp.assigned = true
	gp.notify(wire.NoticeAssign)
	if gp.revoking {
		gp.notify(wire.NoticeRevoke)
	}
	m.wakePull()
}

// notify sends a NOTICE to the partition's owner.
func (gp *groupPartition) notify(kind wire.NoticeKind) {
	m, g := gp.owner, gp.group
	assert(m.mayNotify, "doc.go, invariant 6: a NOTICE precedes SUB's OK")
	m.membership = g.membership
	m.assignment = g.assignment
	c := m.conn
	c.lastNoticeID++
	gp.notices[kind] = sentNotice{c.lastNoticeID, g.membership, g.assignment}
	c.SendNotice(&wire.Notice{
		NoticeID: c.lastNoticeID, Kind: kind, GroupID: uint16(g.id),
		MembershipEpoch: g.membership, AssignmentEpoch: g.assignment, OwnershipEpoch: uint64(gp.epoch),
		TopicID: uint16(g.topic), Partition: uint16(gp.part), MemberID: uint64(m.id),
	})
}

// controlAck executes CONTROL_ACK. Any result ends a REVOKE. An ASSIGN needs no
// confirmation.
func (gs *groups) controlAck(r request, payload []byte) {
	var m wire.ControlAck
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	gp := r.c.noticedPartition(&m)
	if gp == nil {
		r.refuse(wire.CodeStaleGeneration, "no such NOTICE is waiting for a CONTROL_ACK on this connection: it was answered, or its time has run out")
		return
	}
	gp.owner.recordActivity()
	if m.NoticeKind == wire.NoticeAssign {
		if m.Result == wire.ControlOK {
			gp.owner.confirmedAssignment = max(gp.owner.confirmedAssignment, m.AssignmentEpoch)
		}
		gp.notices[wire.NoticeAssign].id = 0
		r.ok()
		return
	}
	if !gp.revokeProposed {
		if code := gs.proposeRevoked(gp, op.CauseConfirmed); code != wire.CodeOK {
			r.refuse(code, "")
			return
		}
	}
	gp.notices[wire.NoticeRevoke].id = 0
	gs.deliveries.confirmRevoke(gp)
	r.ok()
}

// noticedPartition returns the partition of the NOTICE that a CONTROL_ACK of
// this connection answers, or nil.
func (c *clientConn) noticedPartition(m *wire.ControlAck) *groupPartition {
	if m.NoticeID == 0 || m.NoticeID > c.lastNoticeID {
		return nil
	}
	sent := sentNotice{m.NoticeID, m.MembershipEpoch, m.AssignmentEpoch}
	for _, sub := range c.subs {
		if sub.group == nil || sub.group.id != op.GroupID(m.GroupID) {
			continue
		}
		for k := range sub.partitions { // usually it is the one after the last match
			at := (sub.confirmedAt + k) % len(sub.partitions)
			c.conns.work.Visit(1)
			if gp := sub.partitions[at]; gp.notices[m.NoticeKind] == sent && uint64(gp.epoch) == m.OwnershipEpoch {
				sub.confirmedAt = at + 1
				return gp
			}
		}
	}
	return nil
}

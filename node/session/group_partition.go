package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// groupPartition is one partition of a group: who owns it, and what its owner
// is being sent.
//
// The machine names an owner; beginOwnership makes that member's subscription
// the owner here. ASSIGN tells it (assigned), and deliveries begin. REVOKE asks
// for the partition back (revoking), and deliveries end. The member confirms,
// or its time is over, and a Revoked is proposed (revokeProposed). When that is
// applied the machine names another owner, and endOwnership forgets the
// deliveries. Messages that earlier owners left unsettled are loaded when PULLs
// need them (delivery.go).
//
// Invariants:
//
//  1. Every sequence that was delivered and is not settled is in deliveries
//     exactly once: in leased while its owner has it, in due otherwise.
//     unsettled counts both. While loading, those above loadedTo are missing.
//  2. nextFirst is above every sequence that was ever delivered.
//  3. Without an owner, unsettled is 0.
//  4. owner is nil or a member of the group, and its partitions contain this
//     one.
type groupPartition struct {
	index uint32 // in groups.partitions
	part  op.PartitionID
	group *group
	owner *member // nil: it has none here

	epoch   op.OwnershipEpoch // of the applied state
	ownerID op.MemberID       // of the applied state, 0: none

	assigned        bool          // ASSIGN was sent under this epoch
	revoking        bool          // nothing more is delivered: REVOKE was sent, or need not be
	revokeProposed  bool          // a Revoked is in the log's queue
	revokeConfirmed bool          // its owner has confirmed the REVOKE, and holds nothing of it any more
	unsettled       uint32        // see invariant 1
	notices         [2]sentNotice // by kind

	nextFirst op.Sequence // the next first delivery, unless a deferred message is due
	inFlight  credit      // leased messages
	unacked   credit      // by the owner: leased, and no ACK or NACK is in the log's queue
	leased    leaseQueue  // by the end of their leases
	sent      sentLists   // the same messages, by when they were sent
	due       dueHeap
	deferrals *deferrals // nil until a delayed message needs it

	loadedTo       op.Sequence   // the last loaded message of those that earlier owners left unsettled
	loading        bool          // more of those may remain to be loaded
	lacksMemory    bool          // first deliveries wait because of GroupsMaxBytes
	reading        bool          // a record is being read; OnRecords follows
	passedBytes    uint32        // credit size of passedOver, for this owner
	passedOver     op.Sequence   // the last message that a PULL passed over for its size, 0: none
	unreadable     op.Sequence   // a record that is due and cannot be read, 0: none
	oversizedSince clock.Instant // since when the next message is larger than the window, 0: it is not
}

// sentNotice is a NOTICE that waits for its CONTROL_ACK. Its id, which is 0
// once it is answered, means something on the owner's connection only.
type sentNotice struct {
	id                     uint64
	membership, assignment uint32
}

// delivering reports whether the owner may be sent messages of the partition.
func (gp *groupPartition) delivering() bool { return gp.assigned && !gp.revoking }

// full reports whether first deliveries have to wait until something is
// settled.
func (gp *groupPartition) full() bool { return gp.unsettled >= gp.group.settings().maxUnsettled }

// blockedByUnsettled reports whether first deliveries wait for messages of
// their own partition, however much memory there is.
func (gp *groupPartition) blockedByUnsettled() bool { return gp.full() || gp.awaitsReturn() }

// wakePull wakes the PULL that waits for the partition's owner, if there is
// one.
func (gp *groupPartition) wakePull() {
	if gp.owner != nil {
		gp.owner.wakePull()
	}
}

// beginOwnership gives a partition to a member. Delivery continues at the
// cursor of the applied state.
func (gs *groups) beginOwnership(gp *groupPartition, m *member) {
	assert(gp.owner == nil && gp.unsettled == 0, "group partition invariant 3: a new owner finds deliveries")
	gp.owner = m
	m.addPartition(gp)
	cv, _ := gs.view.Cursor(gp.group.id, gp.part)
	gp.nextFirst = cv.NextFirst
	gp.unreadable = 0
	gp.passedOver = 0
	gp.loading = cv.Handed > 0
	m.wakePull()
}

// endOwnership takes a partition from its owner, and all its deliveries. It
// returns the struct that represents the partition from now on. That is a new
// one if the old one has more deliveries than this turn may remove.
func (gs *groups) endOwnership(gp *groupPartition) *groupPartition {
	if m := gp.owner; m != nil {
		m.inFlight = m.inFlight.minus(gp.inFlight)
		m.unacked = m.unacked.minus(gp.unacked)
		if gp.unacked.count > 0 {
			m.unackedPartitions--
		}
		m.removePartition(gp)
		m.onFewerUnacked()
	}
	ds, g, part := gs.deliveries, gp.group, gp.part
	gp.owner = nil
	gp.loading = false
	gs.revokes.Remove(gp.index)
	delete(gs.finishing, gp.index)
	ds.removeAll(gp)
	if gp.unsettled > 0 {
		ds.leases.Remove(gp.index)
		ds.reassignment.ended = append(ds.reassignment.ended, gp)
		gp.group = nil
		return gs.take(g, part)
	}
	gp.reset(gp.index, g, part)
	return gp
}

// take makes a partition of a group, without an owner.
func (gs *groups) take(g *group, part op.PartitionID) *groupPartition {
	i, gp := gs.partitions.take()
	assert(gp.owner == nil && gp.unsettled == 0, "group partition invariant 3: a new one has deliveries")
	gp.reset(i, g, part)
	g.partitions[part] = gp
	return gp
}

// reset clears a partition. It keeps the memory of its heap.
func (gp *groupPartition) reset(index uint32, g *group, part op.PartitionID) {
	*gp = groupPartition{
		index: index, group: g, part: part,
		leased: leaseQueue{list: emptyList}, sent: sentLists{emptyList, emptyList, emptyList}, due: gp.due[:0],
	}
}

// release frees the slot of a partition that no group has any more.
func (gs *groups) release(gp *groupPartition) {
	gs.deliveries.leases.Remove(gp.index)
	if cap(gp.due) > dueKeepMax {
		gp.due = nil
	}
	gp.reset(gp.index, nil, 0)
	gs.partitions.release(gp.index)
}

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

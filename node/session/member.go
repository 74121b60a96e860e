package session

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// members holds the members of all groups: the subscriptions of all
// connections. It executes SUB and HEARTBEAT, and gives up members that are
// lost.
//
// Invariant 1: a member that is not leaving is in timeouts. Its deadline there
// is no later than memberTimeout after its last sign of life.
type members struct {
	*env
	topics      *topics
	groups      *groups
	deliveries  *deliveries
	deadLetters *deadLetters

	slots         slab[member]
	timeouts      container.Deadlines // by member.index, on the lease clock
	pendingLeaves container.FIFO[pendingLeave]
	leavesDue     int    // how many at the front of pendingLeaves may be retried
	suspects      []byte // scratch of suspectsOf
}

// partitionsKeepMax is the capacity up to which a member's list of partitions
// is never shrunk.
const partitionsKeepMax = 64

// reset forgets all members: their leader epoch is over.
func (ms *members) reset() {
	*ms = members{env: ms.env, topics: ms.topics, groups: ms.groups, deliveries: ms.deliveries, deadLetters: ms.deadLetters}
}

// member is one subscription: a member of a group, on one connection.
//
// SUB proposes a Join; when that is applied the member exists. Once SUB's OK is
// written it is sent NOTICEs. It ends when a Leave is applied. That is proposed
// when the client asks for it, stays silent, or disconnects. If its topic is
// deleted it stays, without a group, so that its requests get UNKNOWN_TOPIC.
//
// Invariants:
//
//  1. partitions are exactly those whose owner it is, in rising order.
//  2. The balance is max(0, creditWindow - taken), for messages and for bytes.
//  3. inFlight counts the leased messages of its partitions. unacked counts
//     those of them whose ACK or NACK is not in the log's queue: it is the sum
//     of groupPartition.unacked. unackedPartitions counts the partitions where
//     that is not 0.
//  4. conn is nil or has the member in subs.
type member struct {
	index uint32      // in members.slots
	id    op.MemberID // unique in the cluster
	subID uint16      // on its connection
	conn  *clientConn // nil: the connection has ended
	group *group      // nil: its topic was deleted

	mayNotify bool // SUB's OK is written
	leaving   bool // a Leave is proposed, or will be
	marksWork bool // its client says WORKING, and is told SUSPECT
	finishes  bool // SUB had FINISH
	resumed   bool // it was a member in an earlier leader epoch

	ordered      bool          // SUB had ORDERED
	sharesCredit bool          // SUB had SHARE_CREDIT: see withinShare
	reserved     uint64        // bytes of the balance saved for a message that does not fit yet
	shortSince   clock.Instant // since when the next message has not fitted the balance, 0: it fits

	told toldSettings

	// As last told to the client, and confirmed by it.
	membership          uint32
	assignment          uint32
	confirmedAssignment uint32

	activeAt     clock.Instant // last sign of life, on the lease clock
	activeAtMono clock.Instant // the same moment on the monotonic clock

	partitions  []*groupPartition
	lastServed  int // the partition that was served last, -1: none
	confirmedAt int // the index in partitions after that of the last CONTROL_ACK

	creditWindow      credit // of the last CREDIT that set it, or of SUB
	taken             credit // sent and not given back by CREDIT
	inFlight          credit
	unacked           credit
	unackedPartitions int
	sent              credit // in total
	creditEpoch       uint64
}

const (
	textNoMember   = "this connection has no such subscription: join again"
	textTopicGone  = "the topic of this subscription was deleted: declare it and subscribe again"
	textStaleEpoch = "the epochs are not the latest ones of this member: wait for the NOTICE, then continue with the new epochs"
)

// member returns the member that a request names and notes that it is alive. If
// there is none, or its topic was deleted, it refuses the request and returns
// nil.
func (r request) member(subID uint16) *member {
	m := r.c.member(subID)
	switch {
	case m == nil || m.leaving:
		r.refuse(wire.CodeUnknownMember, textNoMember)
		return nil
	case m.group == nil:
		r.refuse(wire.CodeUnknownTopic, textTopicGone)
		return nil
	}
	m.recordActivity()
	return m
}

// recordActivity notes that a member is alive. It must have a connection.
func (m *member) recordActivity() {
	e := m.conn.conns.env
	m.activeAt = e.leaseClock.now
	m.activeAtMono = e.now
}

// beginNotices is called when SUB's OK is written: no NOTICE may precede it.
func (m *member) beginNotices() {
	assert(!m.mayNotify && m.conn != nil, "a SUB is answered twice")
	m.mayNotify = true
	for _, gp := range m.partitions {
		gp.assign()
	}
}

// addPartition adds a partition that the member owns now.
func (m *member) addPartition(gp *groupPartition) {
	at := len(m.partitions)
	for at > 0 && m.partitions[at-1].part > gp.part {
		at--
	}
	m.partitions = slices.Insert(m.partitions, at, gp)
	assert(at == 0 || m.partitions[at-1].part < gp.part, "member invariant 1: a partition is owned twice")
}

// removePartition removes a partition that the member does not own any more.
func (m *member) removePartition(gp *groupPartition) {
	at := len(m.partitions) - 1 // a member that ends loses the last one first
	for at >= 0 && m.partitions[at] != gp {
		at--
	}
	assert(at >= 0, "member invariant 1: a partition is not listed at its owner")
	m.partitions = slices.Delete(m.partitions, at, at+1)
	if m.wastesRoom() {
		m.partitions = append([]*groupPartition(nil), m.partitions...)
	}
}

// wastesRoom reports whether the list of partitions is much too large. No quota
// counts its unused part.
func (m *member) wastesRoom() bool {
	return cap(m.partitions) > max(partitionsKeepMax, 4*len(m.partitions))
}

// onFewerUnacked wakes the member's waiting PULL if it shares credit. Its
// unacked messages may have held back a partition.
func (m *member) onFewerUnacked() {
	if m.sharesCredit {
		m.wakePull()
	}
}

// wakePull wakes the PULL that waits for the member, if there is one.
func (m *member) wakePull() {
	if m.pullWaits() {
		m.conn.wakePull()
	}
}

// addReady counts bytes of a new record for the PULL that waits for the member,
// if there is one, and wakes it once there is enough for its min_bytes.
func (m *member) addReady(bytes uint64) {
	if !m.pullWaits() {
		return
	}
	p := m.conn.pulls.first()
	p.readyBytes += bytes
	if p.readyBytes >= uint64(p.minBytes) {
		m.conn.pullLater()
	}
}

// pullWaits reports whether the first PULL of the connection is for the member.
func (m *member) pullWaits() bool {
	if m.conn == nil {
		return false
	}
	q := m.conn.pulls
	return q != nil && q.n > 0 && q.list[0].subID == m.subID
}

// isPulling reports whether a PULL for the member is unanswered. Such a member
// is alive: its silence begins with the answer.
func (m *member) isPulling() bool {
	if m.conn == nil || m.conn.pulls == nil {
		return false
	}
	q := m.conn.pulls
	for k := range q.n {
		if q.list[k].subID == m.subID {
			return true
		}
	}
	return false
}

package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// GroupState is what a group is doing.
type GroupState uint8

// The states of a group.
const (
	GroupEmpty       GroupState = iota // no members
	GroupHeld                          // waits for its members after EpochStart
	GroupRebalancing                   // a partition is being revoked
	GroupStable
)

// GroupView is a consumer group. Members is borrowed, in rising order.
type GroupView struct {
	ID              op.GroupID
	Name            string
	Topic           op.TopicID
	Partitions      uint16
	MembershipEpoch uint32
	AssignmentEpoch uint32
	HoldUntil       op.LogMillis // log time at which Assign is due, 0: not held
	IdleSince       op.LogMillis // when its last member left; 0: it has one
	State           GroupState
	StartPolicy     uint8
	Shared          bool
	ByKey           bool // a shared group with order=key
	Leases          int  // deliveries of a shared group that are in flight
	Members         []op.MemberID
	Away            int // partitions whose owner is away
}

// OwnerView is the owner of a partition within a group. Member is 0 if there is
// none. While Revoking, Member is asked to give the partition up. When Revoked
// is applied, Target gets it under Epoch + 1; Target may be Member itself.
type OwnerView struct {
	Member   op.MemberID
	Target   op.MemberID
	Epoch    op.OwnershipEpoch
	Revoking bool
	Away     bool // Member is of an earlier leader epoch, and may resume
}

// CursorView is a group's progress in a partition. All sequences up to Floor
// are settled. Those from NextFirst on were never delivered. Between them,
// exactly those with a Delivery and the deferred ones are not settled.
//
//	LastSeq - Start = Delivered + Dropped + Unsettled, DLQ <= Dropped
type CursorView struct {
	Floor       op.Sequence
	NextFirst   op.Sequence // lowest sequence that was neither delivered nor deferred
	LastSeq     op.Sequence // the partition's, committed
	Start       int64       // may be negative after a reset
	Unsettled   uint64      // of LastSeq - Start
	Handed      uint32      // unacked: of Unsettled, those delivered at least once: at most wire.MaxUnsettled
	Deferred    uint32      // of Unsettled, those below NextFirst that were never delivered
	Dead        uint32      // of Handed, those that wait for DeadLetter
	Delivered   uint64
	Dropped     uint64
	DLQ         uint64
	Quarantined uint64
	Retries     uint64 // deliveries beyond a message's first
	Cancelled   uint64 // of Dropped, the jobs that were cancelled
	TooLate     uint64 // of Cancelled, those that had expired
}

// DeliveryState is what a delivered, unsettled message is doing.
type DeliveryState uint8

// The states of a delivery.
const (
	DeliveryOut     DeliveryState = iota // in flight: with its owner, under a lease
	DeliveryWaiting                      // may be delivered again from Due on
	DeliveryDead                         // attempts used up: waits for DeadLetter
)

// DeliveryView is the ledger's entry of one message that was delivered and is
// not settled. Due is 0 if the message is due at once. In a shared group it is
// the deadline while the message is in flight.
type DeliveryView struct {
	Sequence  op.Sequence
	Delivery  op.DeliveryID
	Ownership op.OwnershipEpoch
	Attempts  uint16 // deliveries
	Charges   uint16 // failed attempts
	State     DeliveryState
	Due       op.LogMillis

	// In a shared group:
	Receive op.ReceiveID
	Suspect bool   // its last failure was an expired deadline
	First   uint64 // Unix ms of its first delivery; 0 if that was before format 5

	Suspended bool // its last delivery ended in a wait of its workflow
}

// MaxAttempts returns how many failures make a dead letter of a message that
// was delivered, or 0 for attempts without end.
func (v View) MaxAttempts(id op.GroupID, p op.PartitionID, seq op.Sequence) uint16 {
	g := v.m.groups.find(id)
	if g == nil {
		return 0
	}
	return uint16(v.m.maxAttempts(g, p, seq))
}

// GroupByName returns a group by its name.
func (v View) GroupByName(name []byte) (GroupView, bool) {
	return v.Group(v.m.groups.byName[string(name)])
}

// Group returns a group by its id.
func (v View) Group(id op.GroupID) (GroupView, bool) {
	g := v.m.groups.find(id)
	if g == nil {
		return GroupView{}, false
	}
	gv := GroupView{
		ID: g.id, Name: g.name, Topic: g.topic, Partitions: g.partitions,
		MembershipEpoch: g.membershipEpoch, AssignmentEpoch: g.assignmentEpoch,
		HoldUntil: g.holdUntil, IdleSince: g.idleSince, State: g.state(), StartPolicy: g.startPolicy, Members: g.members(), Away: g.away,
	}
	if s := g.shared; s != nil {
		gv.Shared = true
		gv.ByKey = s.byKey
		gv.Leases = s.tally.leases
	}
	return gv, true
}

// DefaultGroup returns the default group of a topic, if it is a queue.
func (v View) DefaultGroup(topic string) (GroupView, bool) {
	return v.Group(v.m.groups.byName[wire.DefaultGroupName(topic)])
}

func (g *group) state() GroupState {
	switch {
	case g.holdUntil != 0:
		return GroupHeld
	case len(g.members()) == 0:
		return GroupEmpty
	case g.revokes > 0:
		return GroupRebalancing
	}
	return GroupStable
}

// NextGroup returns the group with the lowest id above after.
func (v View) NextGroup(after op.GroupID) (GroupView, bool) {
	for id := int(after) + 1; id < len(v.m.groups.byID); id++ {
		if v.m.groups.byID[id] != nil {
			v.m.work.Visit(1 + (id-int(after))/64) // an id without a group costs next to nothing
			return v.Group(op.GroupID(id))
		}
	}
	return GroupView{}, false
}

// Groups returns the number of groups.
func (v View) Groups() int { return v.m.groups.live }

// GroupBytes returns how much memory the groups take, with what was removed and
// is not freed yet. Suspended jobs count as workflows instead.
func (v View) GroupBytes() uint64 {
	l := &v.m.ledger
	suspended := uint64(v.m.shared.tally.suspended) * (ledgerEntrySize + 2*indexSlotSize)
	return v.m.groups.memory + uint64(l.Len())*ledgerEntrySize + l.slots*indexSlotSize - suspended + v.m.shared.tally.bytes()
}

// ResetBytes returns by how much a reset of all partitions of a group makes
// GroupBytes grow.
func (v View) ResetBytes(id op.GroupID) (bytes uint64) {
	g := v.m.groups.find(id)
	if g == nil {
		return 0
	}
	for p := op.PartitionID(0); uint16(p) < g.partitions; p += container.PageSize {
		if g.cursors.Find(p) == nil {
			bytes += cursorPageSize + pointerSize
		}
	}
	return bytes
}

// Owner returns the owner of a partition.
func (v View) Owner(id op.GroupID, p op.PartitionID) (OwnerView, bool) {
	g := v.m.groups.find(id)
	if g == nil || uint16(p) >= g.partitions {
		return OwnerView{}, false
	}
	w := g.owners.at(p)
	return OwnerView{Member: w.owner, Target: w.target, Epoch: w.epoch, Revoking: w.revoking, Away: w.away}, true
}

// cursor returns a cursor and its group. There is no cursor where nothing has
// happened.
func (v View) cursor(id op.GroupID, p op.PartitionID) (*group, *cursor) {
	g := v.m.groups.find(id)
	if g == nil {
		return nil, nil
	}
	return g, g.cursors.Find(p)
}

// Cursor returns a group's progress in a partition.
func (v View) Cursor(id op.GroupID, p op.PartitionID) (CursorView, bool) {
	g := v.m.groups.find(id)
	if g == nil || uint16(p) >= g.partitions {
		return CursorView{}, false
	}
	c := g.cursor(p)
	last := v.m.topics.lastSeq(g.topic, p)
	// The group will skip these, so they count as skipped already.
	gone := v.m.gapsAhead(g, p, &c)
	var cancelled, tooLate, ahead uint64
	if e := g.ends(p); e != nil {
		cancelled, tooLate, ahead = e.cancelled, e.tooLate, e.aheadCount
	}
	return CursorView{
		Floor: v.m.ledger.floor(&c), NextFirst: c.next, LastSeq: last, Start: c.start + int64(gone),
		Unsettled: uint64(last+1-c.next) - gone - ahead + uint64(c.count) + uint64(c.deferred.len()),
		Handed:    c.count, Deferred: uint32(c.deferred.len()), Dead: c.dead.count,
		Delivered: c.delivered, Dropped: c.dropped, DLQ: c.dlq, Quarantined: c.quarantined, Retries: c.retries, Cancelled: cancelled, TooLate: tooLate,
	}, true
}

// Delivery returns the ledger's entry of a message that was delivered and is
// not settled.
func (v View) Delivery(id op.GroupID, p op.PartitionID, s op.Sequence) (DeliveryView, bool) {
	g, c := v.cursor(id, p)
	if c == nil {
		return DeliveryView{}, false
	}
	n := v.m.ledger.find(c, s)
	if n == 0 {
		return DeliveryView{}, false
	}
	return v.m.viewEntry(g, n), true
}

// NextDelivery returns the entry with the lowest sequence above after. It takes
// constant time if after has an entry. Otherwise it searches from the lowest
// entry up and from after down at once: one of the two searches is short,
// unless a long run of messages just below after is settled.
func (v View) NextDelivery(id op.GroupID, p op.PartitionID, after op.Sequence) (DeliveryView, bool) {
	g, c := v.cursor(id, p)
	if c == nil {
		return DeliveryView{}, false
	}
	l := &v.m.ledger
	n := c.head
	for below := after; n != 0 && l.At(n).seq <= after; below-- {
		if at := l.find(c, below); at != 0 {
			n = l.At(at).next
			break
		}
		n = l.At(n).next
		v.m.work.Visit(1)
	}
	if n == 0 {
		return DeliveryView{}, false
	}
	return v.m.viewEntry(g, n), true
}

// NextDead returns the next message in the list of those whose attempts are
// used up. If after is not in that list, it returns the first. It takes
// constant time.
func (v View) NextDead(id op.GroupID, p op.PartitionID, after op.Sequence) (DeliveryView, bool) {
	g, c := v.cursor(id, p)
	if c == nil {
		return DeliveryView{}, false
	}
	n := c.dead.head
	if at := v.m.ledger.find(c, after); at != 0 && v.m.ledger.At(at).state == DeliveryDead {
		n = v.m.ledger.At(at).nextDead
	}
	if n == 0 {
		return DeliveryView{}, false
	}
	return v.m.viewEntry(g, n), true
}

// Settled reports whether the group has settled s, or has passed it in a gap.
func (v View) Settled(id op.GroupID, p op.PartitionID, s op.Sequence) bool {
	g := v.m.groups.find(id)
	if g == nil || uint16(p) >= g.partitions {
		return false
	}
	c := g.cursor(p)
	if s >= c.next {
		return g.ends(p).isAhead(s)
	}
	return s > 0 && v.m.ledger.find(&c, s) == 0 && !c.deferred.has(s)
}

func (m *Machine) viewEntry(g *group, n uint32) DeliveryView {
	e := m.ledger.At(n)
	if g.shared != nil {
		return m.viewShared(e)
	}
	return e.view(m, g.owners.at(e.partition).epoch)
}

func (e *ledgerEntry) view(m *Machine, current op.OwnershipEpoch) DeliveryView {
	state, due := e.stateUnder(current)
	return DeliveryView{
		Sequence: e.seq, Delivery: e.delivery, Ownership: e.ownership(),
		Attempts: e.attempts, Charges: e.failures, State: state, Due: m.logTimeOfRetry(due), First: e.first,
	}
}

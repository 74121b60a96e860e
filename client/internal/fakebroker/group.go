package fakebroker

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	revokeTimeout = 10 * clock.Second
	memberTimeout = 10 * clock.Second
	attemptsMax   = 5
)

// Acked is what Group.Settled holds for a message that was acknowledged.
const Acked wire.NackReason = 0xFF

// Group is one consumer group.
type Group struct {
	b          *Broker
	Name       string
	Topic      *Topic
	Attempts   int
	Lease      clock.Duration // default: that of Broker.Info, or 30 s
	members    []*member
	partitions []*groupPartition

	membershipEpoch, assignmentEpoch uint32

	// Settled holds how each message ended, by partition and sequence: the
	// reason of its NACK, or Acked.
	Settled []map[uint64]wire.NackReason
	// Delivered counts the MSGs of each message, by partition and sequence.
	Delivered []map[uint64]int
}

// groupPartition is a partition as a group has it.
type groupPartition struct {
	number    uint16
	epoch     uint64 // of the ownership
	owner     *member
	revoking  bool
	notice    uint64        // id of the REVOKE
	deadline  clock.Instant // of the REVOKE
	next      uint64        // sequence of the next first delivery
	unsettled []*delivery
}

// delivery is a message that was delivered and is not settled.
type delivery struct {
	seq     uint64
	id      uint64 // delivery_id
	attempt uint16
	charges int
	out     bool // a member has it; else it is delivered again when it is due
	working bool // WORKING has come for this delivery
	bytes   int64
	lease   clock.Instant  // its end
	length  clock.Duration // of the lease
	due     clock.Instant
}

// Group returns a group by its name, or nil.
func (b *Broker) Group(name string) *Group {
	for _, g := range b.Groups {
		if g.Name == name {
			return g
		}
	}
	return nil
}

func (b *Broker) newGroup(name string, t *Topic, latest bool) *Group {
	g := &Group{b: b, Name: name, Topic: t, Attempts: attemptsMax, Lease: 30 * clock.Second}
	if b.Info != nil {
		g.Lease = clock.Duration(b.Info.DeliveryLeaseMillis) * clock.Millisecond
	}
	for i, log := range t.Partitions {
		p := &groupPartition{number: uint16(i), next: 1}
		if latest {
			p.next = uint64(len(log.Log) + 1)
		}
		g.partitions = append(g.partitions, p)
		g.Settled = append(g.Settled, map[uint64]wire.NackReason{})
		g.Delivered = append(g.Delivered, map[uint64]int{})
	}
	b.Groups = append(b.Groups, g)
	return g
}

// remove ends a group whose topic is deleted.
func (g *Group) remove() {
	g.b.Groups = slices.DeleteFunc(g.b.Groups, func(o *Group) bool { return o == g })
	for _, m := range g.members {
		m.gone, m.topicDeleted = true, true
	}
	g.members = nil
}

// Members returns the number of members.
func (g *Group) Members() int { return len(g.members) }

// Unsettled returns how many messages of the topic are not settled.
func (g *Group) Unsettled() int {
	n := 0
	for i, p := range g.Topic.Partitions {
		n += len(p.Log) - len(g.Settled[i])
	}
	return n
}

// Out returns how many deliveries members have.
func (g *Group) Out() int {
	n := 0
	for _, p := range g.partitions {
		for _, d := range p.unsettled {
			if d.out {
				n++
			}
		}
	}
	return n
}

// State returns whether WORKING has come for the last delivery of an unsettled
// message, and how often the message was charged.
func (g *Group) State(partition uint16, seq uint64) (working bool, charges int) {
	if d := g.partitions[partition].delivery(seq); d != nil {
		return d.working, d.charges
	}
	return false, 0
}

// Delivery returns the id of the delivery of a message that a member has, and
// whether WORKING has come for it. The id is 0 if there is none.
func (g *Group) Delivery(partition uint16, seq uint64) (id uint64, working bool) {
	if d := g.partitions[partition].delivery(seq); d != nil && d.out {
		return d.id, d.working
	}
	return 0, false
}

// Charge charges a message that was not delivered yet, as if members that
// vanished had had it.
func (g *Group) Charge(partition uint16, seq uint64, times int) {
	p := g.partitions[partition]
	if seq >= p.next {
		p.unsettled = append(p.unsettled, &delivery{seq: seq, charges: times, attempt: uint16(times), due: g.b.Now})
	}
}

// delivery returns the unsettled delivery of a message, or nil.
func (p *groupPartition) delivery(seq uint64) *delivery {
	for _, d := range p.unsettled {
		if d.seq == seq {
			return d
		}
	}
	return nil
}

// takeBack ends an ownership. vanished says that the owner was lost. Then it is
// charged for the messages that it was working on.
func (g *Group) takeBack(p *groupPartition, vanished bool) {
	suspects := p.suspects(p.owner.s.marksWork)
	p.owner, p.revoking = nil, false
	for _, d := range slices.Clone(p.unsettled) {
		if d.out {
			d.out, d.due = false, g.b.Now
			if vanished && slices.Contains(suspects, d) {
				g.charge(p, d, g.b.RetryBackoff)
			}
		}
	}
}

// suspects returns the deliveries that the owner was most likely working on:
// those with WORKING, else the oldest one. If the owner marks its work, that is
// the oldest first delivery.
func (p *groupPartition) suspects(marksWork bool) []*delivery {
	var working []*delivery
	var oldest *delivery
	for _, d := range p.unsettled {
		if !d.out {
			continue
		}
		if d.working {
			working = append(working, d)
		}
		if (d.attempt == 1 || !marksWork) && (oldest == nil || d.id < oldest.id) {
			oldest = d
		}
	}
	if len(working) == 0 && oldest != nil {
		return []*delivery{oldest}
	}
	return working
}

// charge counts a failed attempt. The last one settles the message.
func (g *Group) charge(p *groupPartition, d *delivery, delay clock.Duration) {
	d.out = false
	d.charges++
	d.due = g.b.Now.Add(delay)
	if d.charges >= g.Attempts {
		g.settle(p, d, wire.NackReject)
	}
}

func (g *Group) settle(p *groupPartition, d *delivery, how wire.NackReason) {
	g.Settled[p.number][d.seq] = how
	p.unsettled = slices.DeleteFunc(p.unsettled, func(o *delivery) bool { return o == d })
}

// owner returns the member that should own a partition: they take turns.
func (g *Group) owner(p *groupPartition) *member { return g.members[int(p.number)%len(g.members)] }

// rebalance moves partitions to the members that should own them.
func (g *Group) rebalance() {
	if len(g.members) == 0 {
		return
	}
	g.assignmentEpoch++
	for _, p := range g.partitions {
		switch {
		case p.owner == g.owner(p) && !p.revoking:
		case p.owner == nil:
			g.assign(p)
		case !p.revoking:
			p.revoking, p.deadline = true, g.b.Now.Add(revokeTimeout)
			p.notice = g.notify(p, wire.NoticeRevoke)
		}
	}
}

func (g *Group) assign(p *groupPartition) {
	p.owner = g.owner(p)
	p.epoch++
	g.notify(p, wire.NoticeAssign)
}

// revoked ends a REVOKE.
func (g *Group) revoked(p *groupPartition) {
	g.takeBack(p, false)
	if len(g.members) > 0 {
		g.assign(p)
	}
}

// notify sends a NOTICE to the partition's owner and returns its id.
func (g *Group) notify(p *groupPartition, kind wire.NoticeKind) uint64 {
	o := p.owner
	o.epochs = [2]uint32{g.membershipEpoch, g.assignmentEpoch}
	m := wire.Notice{NoticeID: g.b.nextID(), Kind: kind, GroupID: 1, MembershipEpoch: g.membershipEpoch, AssignmentEpoch: g.assignmentEpoch,
		OwnershipEpoch: p.epoch, TopicID: g.Topic.ID, Partition: p.number, MemberID: o.id}
	o.s.Out = m.Append(o.s.Out)
	return m.NoticeID
}

// tick ends leases, revokes and members whose time is over.
func (g *Group) tick() {
	for _, p := range g.partitions {
		if p.revoking && g.b.Now >= p.deadline {
			g.revoked(p)
		}
		for _, d := range slices.Clone(p.unsettled) {
			if d.out && g.b.Now >= d.lease {
				g.charge(p, d, g.b.RetryBackoff)
			}
		}
	}
	for _, m := range slices.Clone(g.members) {
		if g.b.Now >= m.lastHeard.Add(memberTimeout) {
			m.leave(true)
		}
	}
}

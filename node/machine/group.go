package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// MaxGroups bounds the groups of a cluster: ids have 16 bits and 0 is none.
	MaxGroups = 65_535
)

const textGroupsMax = "there are 65535 groups: delete one first"

// Start policies of a group, as in SUB.
const (
	startEarliest uint8 = 0
	startLatest   uint8 = 1
)

// epochs are those of a group, or the lowest that a new group may have.
type epochs struct {
	membership uint32
	assignment uint32
	ownership  op.OwnershipEpoch
}

// group is a consumer group on one source or dead-letter topic.
type group struct {
	id              op.GroupID
	topic           op.TopicID
	startPolicy     uint8
	name            string
	overrides       op.Overrides
	shared          *sharedGroup // nil: the group is partitioned
	membershipEpoch uint32
	assignmentEpoch uint32
	holdUntil       op.LogMillis // 0: the group is not held, and members get partitions as they join
	idleSince       op.LogMillis // when its last member left; 0: it has one
	revokes         int          // partitions that are being revoked
	away            int          // partitions whose owner is away
	roster          roster
	partitions      uint16
	owners          owners
	cursors         container.Paged[op.PartitionID, cursor]
	starts          []op.Sequence // by partition, where the group began; nil: at the first message of each
	memory          uint64        // in bytes, without entries and indexes
	deferred        int           // messages, of all cursors
	made            uint32        // the checkpoint generation at its creation: that checkpoint omits it
	snapshot        uint32        // see snapshotting, invariant 2
}

func (g *group) members() []op.MemberID { return g.roster.ids }

// groupTable holds all groups.
type groupTable struct {
	byID   []*group // nil where there is none
	byName map[string]op.GroupID
	live   int
	memory uint64     // of all groups
	lastID op.GroupID // the id that was given last
	floor  epochs     // of groups that were deleted, see M9
	awayIn op.Epoch   // the last whose EpochStart left an owner away; not replicated
}

// find returns a group, nil if there is none.
func (t *groupTable) find(id op.GroupID) *group {
	if int(id) >= len(t.byID) {
		return nil
	}
	return t.byID[id]
}

// nextID returns an id that no group has.
func (t *groupTable) nextID() op.GroupID {
	for {
		if t.lastID++; t.lastID == 0 {
			t.lastID = 1
		}
		if t.find(t.lastID) == nil {
			return t.lastID
		}
	}
}

// add registers g under its id and name.
func (t *groupTable) add(g *group) {
	for len(t.byID) <= int(g.id) {
		t.byID = append(t.byID, nil)
	}
	t.byID[g.id] = g
	t.byName[g.name] = g.id
	t.live++
	t.grow(g, groupSize+uint64(cap(g.owners))*ownerRunSize)
}

// grow adds bytes to the memory of a group. To subtract, pass the two's
// complement.
func (t *groupTable) grow(g *group, bytes uint64) {
	g.memory += bytes
	t.memory += bytes
}

// makeGroup makes an empty group with cursors at its start policy.
func (m *Machine) makeGroup(o *op.Op, t *topic) *group {
	floor := &m.groups.floor
	g := &group{
		id: m.groups.nextID(), topic: o.Topic, startPolicy: o.StartPolicy, name: string(o.Name), partitions: t.partitionCount,
		membershipEpoch: floor.membership, assignmentEpoch: floor.assignment, made: m.checkpoint.generation, snapshot: m.snapshot.number,
	}
	g.owners = owners{{ownership{epoch: floor.ownership + 1}, g.partitions}}
	m.groups.add(g)
	m.topics.addReader(g)
	if o.StartPolicy == startLatest {
		m.work.Visit(int(g.partitions))
		for p := range op.PartitionID(g.partitions) {
			m.setStart(g, p, m.topics.lastSeq(g.topic, p))
		}
	} else if t.fronts[1-g.topic%2].Pages() != nil {
		m.work.Visit(int(g.partitions))
		for p := range op.PartitionID(g.partitions) {
			m.setStart(g, p, m.topics.front(partitionKey{g.topic, p}).trimmed)
		}
	}
	return g
}

// removeGroup removes a group. Epochs of later groups are above its own (M9).
// What its cursors hold is freed later.
func (m *Machine) removeGroup(g *group) {
	t := &m.groups
	f := &t.floor
	f.membership = max(f.membership, g.membershipEpoch)
	f.assignment = max(f.assignment, g.assignmentEpoch)
	m.work.Visit(len(g.owners))
	for i := range g.owners {
		f.ownership = max(f.ownership, g.owners[i].epoch)
	}
	m.snapshot.saveGroup(g)
	m.checkpoint.keepGroup(g)
	m.ledger.texts.removeGroup(g.id)
	if g.cursors.Pages() != nil {
		m.ledger.removed.add(g.cursors.Pages())
	}
	m.topics.removeReader(g)
	delete(t.byName, g.name)
	t.byID[g.id] = nil
	t.live--
	t.memory -= g.memory
	m.delays.deferred -= g.deferred
	if g.shared != nil {
		m.topics.countShared(g, -1)
		m.endJobsByDeletion(g)
	}
}

// deleteGroup removes a group without members.
func (m *Machine) deleteGroup(o *op.Op, res *Result) {
	g := m.groups.findIdle(o.Group, res)
	if g == nil {
		return
	}
	if epoch := o.MembershipEpoch(); epoch != 0 && epoch != uint64(g.membershipEpoch) {
		res.refuse(wire.CodeMutationFenced, "the group had a member meanwhile")
		return
	}
	m.removeGroup(g)
	m.mutation++
	res.Group = o.Group
}

// resetGroup moves floor and start of a partition so that o.Sequence, clamped
// to the existing records, is delivered next. The counters stay as they are, so
// start changes to keep M5.
func (m *Machine) resetGroup(o *op.Op, res *Result) {
	g := m.groups.findIdle(o.Group, res)
	if g == nil {
		return
	}
	if uint16(o.Partition) >= g.partitions {
		res.refuse(wire.CodeUnknownPartition, "the topic has fewer partitions")
		return
	}
	m.mutation++
	if g.away > 0 {
		m.releaseAway(g, nil) // their deliveries are void
	}
	if m.metadataOnly {
		return
	}
	c := m.changeCursor(g, o.Partition)
	m.delays.clearDeferred(g, c)
	m.ledger.clear(c)
	c.next = m.View().ResetSequence(g.topic, o.Partition, o.Sequence)
	c.start = int64(c.next) - 1 - int64(c.delivered) - int64(c.dropped)
	m.endJobsByReset(g, o.Partition)
	m.freeSettledDelays(partitionKey{g.topic, o.Partition})
	res.Group, res.Sequence = o.Group, c.next
}

// ResetSequence returns the sequence that is delivered next after a reset to s.
func (v View) ResetSequence(t op.TopicID, p op.PartitionID, s op.Sequence) op.Sequence {
	return min(v.NextKept(t, p, s), v.LastSeq(t, p)+1)
}

// findIdle returns a group without members, or refuses.
func (t *groupTable) findIdle(id op.GroupID, res *Result) *group {
	g := t.find(id)
	switch {
	case g == nil:
		res.refuse(wire.CodeUnknownGroup, "no such group")
		return nil
	case len(g.members()) > 0:
		res.refuse(wire.CodeGroupMemberLimit, "the group has members: stop its consumers first")
		return nil
	}
	return g
}

// Three ops visit any number of groups: EpochStart, TopicDelete and Trim. To
// keep turns short, the node may first apply them group by group, over several
// turns. Apply handles the remaining groups, so its result and the state after
// it are the same either way.

// GroupsLeft reports whether o, the next op to be applied, has groups left for
// ApplyToGroup.
func (m *Machine) GroupsLeft(o *op.Op) bool {
	switch o.Kind {
	case op.KindTrim:
		return m.groupAt < len(m.topics.readers(o.Topic))
	case op.KindTopicDelete:
		return !m.fenced(o) && m.firstGroupOf(o.Name) != nil
	default:
		return o.Kind == op.KindEpochStart && !m.fenced(o) && m.groupAt+1 < len(m.groups.byID)
	}
}

// firstGroupOf returns a group of the topic with a name or of its dead-letter
// topic, or nil.
func (m *Machine) firstGroupOf(name []byte) *group {
	if at, ok := m.topics.byName[string(name)]; ok {
		for _, readers := range m.topics.pairs[at].readers {
			if len(readers) > 0 {
				return m.groups.find(readers[0])
			}
		}
	}
	return nil
}

// ApplyToGroup applies o to the next group. It returns the group if that was
// removed, or 0. No other op is applied, and no checkpoint or snapshot begins,
// until Apply was called with o.
func (m *Machine) ApplyToGroup(h *op.Header, o *op.Op) (removed op.GroupID) {
	m.enter(h)
	return m.applyToGroup(o)
}

func (m *Machine) applyToGroup(o *op.Op) (removed op.GroupID) {
	m.work.Visit(1)
	m.groupAt++
	switch o.Kind {
	case op.KindTrim:
		m.holdTrim(o, m.groupAt-1)
	case op.KindTopicDelete:
		g := m.firstGroupOf(o.Name)
		m.removeGroup(g)
		return g.id
	default:
		if g := m.groups.byID[m.groupAt]; g != nil {
			if m.settings.Version < o.Settings.Version && wire.IsDefaultGroup(g.name) {
				m.adoptSQS(g.topic, g.shared.byKey, m.settings.Version, o.Settings.Version)
			}
			m.dropMembers(g)
			m.noteIdle(g, max(m.settings.Version, o.Settings.Version))
			if o.Settings.Version >= feature.JobIndex {
				m.stopParking(g)
			}
		}
	}
	return 0
}

// finishGroups applies o to the groups that are left.
func (m *Machine) finishGroups(o *op.Op) {
	for m.GroupsLeft(o) {
		m.applyToGroup(o)
	}
	m.groupAt = 0
}

// dropMembers drops the members of earlier epochs. Their unacked messages are
// due at once, with no further work, because their ownership epochs end.
// Resumable members stay owners (group_members.go).
func (m *Machine) dropMembers(g *group) {
	if len(g.members()) == 0 && g.holdUntil == 0 && g.away == 0 {
		return
	}
	m.snapshot.saveGroup(g)
	g.holdUntil = m.logTime + HoldMillis
	if len(g.members()) > 0 {
		var owners [wire.MaxPartitions]ownership
		list := g.owners.unpack(owners[:0])
		g.markAway(list)
		g.roster = roster{}
		g.membershipEpoch++
		m.rebalanceFrom(g, list)
	}
	if g.away > 0 {
		m.groups.awayIn = m.epoch
	}
}

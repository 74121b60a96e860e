package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// ownership is who owns a partition within a group, and who shall own it.
//
// Invariants (M7, M8):
//
//  1. owner is 0, a member, or away (away.go). target is 0 or a member.
//  2. Unless revoking or away, owner == target.
//  3. While revoking, owner is a member. It was asked to give the partition up,
//     and loses it by Revoked or Leave even if target is owner again.
//  4. No other member was ever owner under epoch; if owner is 0, none was.
type ownership struct {
	owner    op.MemberID
	target   op.MemberID
	epoch    op.OwnershipEpoch
	revoking bool
	away     bool
}

// rebalance computes the group's target assignment from its members, and makes
// those changes of owner at once that need no confirmation. It moves as few
// partitions as possible from their previous targets, so a move under way
// continues unless its target left. A held group gives no partition to anybody.
func (m *Machine) rebalance(g *group) {
	var owners [wire.MaxPartitions]ownership
	m.rebalanceFrom(g, g.owners.unpack(owners[:0]))
}

// rebalanceFrom is rebalance with the ownership of each partition in list.
func (m *Machine) rebalanceFrom(g *group, list []ownership) {
	var targets [wire.MaxPartitions]op.MemberID
	m.work.Visit(len(list))
	for p := range list {
		w := &list[p]
		switch {
		case w.away && g.roster.has(w.owner):
			// It has resumed. Its partitions move only if the shares need that.
			w.away = false
			targets[p] = w.owner
		case g.holdUntil == 0 || g.roster.has(w.target):
			targets[p] = w.target
		}
	}
	if g.holdUntil == 0 {
		assign(g.members(), targets[:len(list)])
	}
	changed := false
	for p := range list {
		w := &list[p]
		if w.target != targets[p] {
			w.target, changed = targets[p], true
		}
		switch {
		case w.away:
		case w.owner == 0:
			w.owner = w.target
		case !g.roster.has(w.owner):
			w.changeOwner()
		case w.owner != w.target:
			w.revoking = true
		}
	}
	if changed {
		g.assignmentEpoch++
	}
	g.count(list)
	m.setOwners(g, list)
}

// count counts the partitions that are being revoked, or whose owner is away.
func (g *group) count(list []ownership) {
	g.revokes = 0
	g.away = 0
	for p := range list {
		if list[p].revoking {
			g.revokes++
		}
		if list[p].away {
			g.away++
		}
	}
}

// setOwners sets the ownership of each partition of a group.
func (m *Machine) setOwners(g *group, list []ownership) {
	before := cap(g.owners)
	g.owners = g.owners.pack(list)
	m.groups.grow(g, uint64(cap(g.owners)-before)*ownerRunSize)
}

// changeOwner makes the target the owner, under a new epoch. Everything that
// was delivered under the old one is due again without further work
// (ledger.go).
func (w *ownership) changeOwner() {
	w.epoch++
	assert(w.epoch != 0, 7)
	w.owner, w.revoking = w.target, false
}

// endRevoke changes the owner of a partition that is being revoked: the owner
// confirmed it, or did not answer in time.
func (m *Machine) endRevoke(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	switch {
	case g == nil:
		res.refuse(wire.CodeUnknownTopic, "the group's topic was deleted")
		return
	case uint16(o.Partition) >= g.partitions:
		res.refuse(wire.CodeUnknownPartition, "the topic has fewer partitions")
		return
	}
	if w := g.owners.at(o.Partition); !w.revoking || w.owner != o.Member {
		res.refuse(wire.CodeStaleOwner, "nothing is being revoked from this member")
		return
	}
	m.snapshot.saveGroup(g)
	var owners [wire.MaxPartitions]ownership
	list := g.owners.unpack(owners[:0])
	m.work.Visit(len(list))
	list[o.Partition].changeOwner()
	m.setOwners(g, list)
	g.revokes--
	m.mutation++
	g.answer(o.Member, res)
}

// assignHeld ends a group's wait for its members after EpochStart. Owners that
// are away keep only the partitions that the op names.
func (m *Machine) assignHeld(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	switch {
	case g == nil:
		res.refuse(wire.CodeUnknownTopic, "the group's topic was deleted")
		return
	case g.holdUntil == 0 && g.away == 0 || m.logTime < g.holdUntil:
		res.refuse(wire.CodeStaleGeneration, "the group is not held, or not long enough yet")
		return
	}
	m.snapshot.saveGroup(g)
	g.holdUntil = 0
	m.releaseAway(g, o.KeptPartitions())
	m.mutation++
	g.answer(0, res)
}

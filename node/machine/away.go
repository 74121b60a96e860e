package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// EpochStart drops all members. A member that joined as resumable keeps its
// partitions, though, and is marked as away. Its ownership epochs continue, so
// its deliveries stay valid. It resumes with a Join that has its old id. An
// Assign takes the partitions from owners that are still away (broker.md,
// "Members that resume").

// markAway marks the owners that EpochStart keeps.
func (g *group) markAway(list []ownership) {
	for p := range list {
		w := &list[p]
		if g.roster.isResumable(w.owner) {
			w.away = true
			w.revoking = false // nobody could confirm it
		}
	}
}

// releaseAway takes partitions from owners that are away, except those in kept.
func (m *Machine) releaseAway(g *group, kept op.PartitionSet) {
	m.snapshot.saveGroup(g)
	var owners [wire.MaxPartitions]ownership
	list := g.owners.unpack(owners[:0])
	for p := range list {
		list[p].away = list[p].away && kept.Has(op.PartitionID(p))
	}
	m.rebalanceFrom(g, list)
}

// IsAway reports whether a member of an earlier epoch still owns a partition of
// the group.
func (v View) IsAway(id op.GroupID, member op.MemberID) bool {
	g := v.m.groups.find(id)
	if g == nil || g.away == 0 {
		return false
	}
	v.m.work.Visit(len(g.owners))
	for i := range g.owners {
		if w := &g.owners[i]; w.away && w.owner == member {
			return true
		}
	}
	return false
}

// KeptOwners reports whether the EpochStart that was just applied has left an
// owner away.
func (v View) KeptOwners() bool { return v.m.groups.awayIn != 0 && v.m.groups.awayIn == v.m.epoch }

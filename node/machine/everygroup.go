package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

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
			if o.Settings.Version >= op.VersionFifth {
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
// Resumable members stay owners (away.go).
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

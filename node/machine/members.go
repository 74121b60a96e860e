package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// join is SUB. It adds a member, and makes the group if there is none.
func (m *Machine) join(o *op.Op, res *Result) {
	t, _ := m.topics.find(o.Topic)
	switch {
	case t == nil:
		res.refuse(wire.CodeUnknownTopic, "no such topic: declare it first")
		return
	case len(o.Name) == 0 || len(o.Name) > wire.MaxGroupLen || o.StartPolicy > startLatest || o.Member == 0:
		res.refuse(wire.CodeMalformedPayload, "the group's name or start policy is not valid")
		return
	}
	g := m.groups.find(m.groups.byName[string(o.Name)])
	switch {
	case g == nil && o.Flags&op.FlagMustExist != 0:
		res.refuse(wire.CodeUnknownGroup, "no such group: subscribe without MUST_EXIST to create it")
		return
	case g == nil && m.groups.live >= MaxGroups:
		res.refuse(wire.CodeQuotaExceeded, textGroupsMax)
		return
	case g != nil && g.topic != o.Topic:
		res.refuse(wire.CodeGroupExistsMismatch, m.View().ReadsAnother(g.topic))
		return
	case g != nil && g.shared != nil:
		res.refuse(wire.CodeGroupExistsMismatch, textIsShared)
		return
	case g != nil && len(g.members()) >= olderMaxMembers && m.settings.Version < op.VersionFourth:
		res.refuse(wire.CodeGroupMemberLimit, "the group already has 10 members")
		return
	case g != nil && len(g.members()) == maxMembers:
		res.refuse(wire.CodeGroupMemberLimit, "the group already has 1024 members: a queue takes any number of workers")
		return
	case g != nil && g.roster.has(o.Member) && o.Cause == op.CauseResumable:
		res.refuse(wire.CodeUnknownMember, "another SUB has resumed the member: join again")
		return
	case g != nil && g.roster.has(o.Member):
		res.refuse(wire.CodeMalformedPayload, "the member id is taken")
		return
	}
	if g == nil {
		g = m.makeGroup(o, t)
	}
	m.snapshot.saveGroup(g)
	g.roster.add(o.Member, o.Cause == op.CauseResumable)
	m.membersChanged(g, o.Member, res)
}

// leave removes a member. If the member vanished, a failed attempt is counted
// for the messages that it was most likely working on. Its other messages are
// due when its partitions change their owner.
func (m *Machine) leave(o *op.Op, res *Result) {
	g := m.groups.find(o.Group)
	if g == nil {
		// Its topic was deleted in between: leaving is never refused.
		res.Group, res.Member = o.Group, o.Member
		return
	}
	if !g.roster.has(o.Member) {
		res.refuse(wire.CodeUnknownMember, "the member has already left")
		return
	}
	switch o.Cause {
	case op.CauseVanished:
		res.Dead = m.failLowest(g, o.Member)
	case op.CauseSuspects:
		res.Dead = m.failSuspects(g, o)
	}
	m.snapshot.saveGroup(g)
	g.roster.remove(o.Member)
	m.membersChanged(g, o.Member, res)
}

// membersChanged ends a change of a group's members.
func (m *Machine) membersChanged(g *group, member op.MemberID, res *Result) {
	g.membershipEpoch++
	m.noteIdle(g, m.settings.Version)

	// While the group is held, only members that resume have partitions.
	if g.holdUntil == 0 || g.away > 0 || !g.roster.has(member) {
		m.rebalance(g)
	}
	m.mutation++
	g.answer(member, res)
}

// answer fills in the result of an op that changed the group.
func (g *group) answer(member op.MemberID, res *Result) {
	res.Group, res.Member, res.GroupChanged = g.id, member, g.id
	res.MembershipEpoch, res.AssignmentEpoch = g.membershipEpoch, g.assignmentEpoch
}

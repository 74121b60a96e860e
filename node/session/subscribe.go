package session

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// subscribe executes SUB: it proposes a Join. Until that is applied, the fields
// A and B of the answer keep the credit window that SUB asks for.
func (ms *members) subscribe(r request, payload []byte) {
	var m wire.Sub
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if _, ok := ms.topicByID(r, op.TopicID(m.TopicID)); !ok {
		return
	}
	if !r.permit(access.Consume, op.TopicID(m.TopicID), textNoConsume) {
		return
	}
	if len(r.c.subs) >= wire.MaxSubscriptionsPerConn {
		r.refuse(wire.CodeGroupAssignmentLimit, "this connection already has 64 subscriptions: open another connection for more")
		return
	}
	if r.c.lastSubID == wire.MaxSubscriptionID {
		r.refuse(wire.CodeGroupAssignmentLimit, "this connection has had 65535 subscriptions, and has no ids left: open another connection")
		return
	}
	if ms.ids.members >= idsMax {
		r.refuse(wire.CodeMetadataReadOnly, "the leader epoch has used up its ids, and the next one begins: try again")
		return
	}
	window := ms.initialWindow(m.CreditCount, m.CreditBytes)
	a := r.answer()
	a.A = window.count
	a.B = window.bytes
	if m.Flags&wire.FlagSubShareCredit != 0 {
		a.Flags |= flagShareCredit
	}
	if m.Flags&wire.FlagSubOrdered != 0 {
		a.Flags |= flagOrdered
	}
	if m.Flags&wire.FlagSubSettings != 0 {
		a.Flags |= flagSettings
	}
	if m.Flags&wire.FlagSubFinish != 0 {
		a.Flags |= flagFinish
	}
	ms.proposal = op.Op{
		Kind: op.KindJoin, Topic: op.TopicID(m.TopicID), Name: m.Group, StartPolicy: uint8(m.StartPolicy),
		Member: ms.ids.nextMember(),
	}
	if m.Flags&wire.FlagSubMustExist != 0 {
		ms.proposal.Flags = op.FlagMustExist
	}
	if m.Flags&wire.FlagSubResume != 0 {
		ms.askToResume(op.MemberID(m.MemberID))
	}
	r.proposeWithinQuota()
}

// initialWindow returns the credit window that SUB asks for; (0, 0) stands for
// the default.
func (ms *members) initialWindow(count uint16, bytes uint32) credit {
	if count == 0 && bytes == 0 {
		return credit{uint64(ms.cfg.CreditCount), uint64(ms.cfg.CreditBytes)}
	}
	return credit{uint64(count), uint64(bytes)}
}

// onJoined is called with the outcome of a Join. It makes the member and
// answers SUB.
func (ms *members) onJoined(r request, waits bool, o *op.Op, res *machine.Result) {
	if res.Code != wire.CodeOK {
		if waits {
			r.refuseJoin(o.Name, res.Code, res.Message)
		}
		return
	}
	if !waits {
		// The connection has ended, or its client was told that the outcome is
		// unknown (cluster.md, "A SUB that commits after"): no client will use
		// this membership. It has no deliveries that could be suspects.
		if ms.find(res.Group, o.Member) == nil {
			ms.proposeLeave(pendingLeave{res.Group, o.Member, op.CauseSuspects}, nil)
		}
		return
	}
	g, a, c := ms.groups.ensure(res.Group), r.answer(), r.c
	if v, _ := ms.view.Group(g.id); v.HoldUntil != 0 {
		ms.groups.rejoinBurst.add(ms.now)
	}
	c.lastSubID++
	i, m := ms.slots.take()
	assert(len(m.partitions) == 0, "member invariant 1: a new member owns partitions")
	*m = member{
		index: i, id: o.Member, subID: c.lastSubID, conn: c, group: g,
		membership: res.MembershipEpoch, assignment: res.AssignmentEpoch,
		activeAt: ms.leaseClock.now, activeAtMono: ms.now,
		partitions: m.partitions, lastServed: -1,
		marksWork:    c.asksFor(wire.FlagConnectMarksWork),
		sharesCredit: a.Flags&flagShareCredit != 0,
		ordered:      a.Flags&flagOrdered != 0,
		finishes:     a.Flags&flagFinish != 0,
		resumed:      op.Epoch(o.Member>>op.IDCounterBits) != ms.ids.epoch,
		creditWindow: credit{a.A, a.B},
	}
	if o.Cause == op.CauseResumable {
		a.Flags |= flagResumable
	}
	if a.Flags&flagSettings != 0 {
		m.told = g.toTell()
	}
	g.addMember(m)
	c.subs = append(c.subs, m)
	ms.timeouts.Lower(i, ms.leaseClock.now.Add(memberTimeout))
	if !c.mayByID(access.Consume, g.topic) { // the user lost the right while the Join was in the log
		ms.dismiss(m)
	}
	a.setJoined(m)
	r.decided()
}

// find returns a member by its ids, or nil.
func (ms *members) find(group op.GroupID, id op.MemberID) *member {
	if g := ms.groups.find(group); g != nil {
		return g.member(id)
	}
	return nil
}

// heartbeat executes HEARTBEAT, and LEAVE, which is a state of it.
func (ms *members) heartbeat(r request, payload []byte) {
	var h wire.Heartbeat
	if err := h.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	m := r.c.member(h.SubscriptionID)
	switch {
	case m == nil || m.leaving || m.id != op.MemberID(h.MemberID):
		r.refuse(wire.CodeUnknownMember, textNoMember)
		return
	case h.State == wire.HeartbeatLeave:
		ms.leave(r, m)
		return
	case m.group == nil:
		r.refuse(wire.CodeUnknownTopic, textTopicGone)
		return
	}
	m.recordActivity()
	if h.MembershipEpoch != m.membership || h.AssignmentEpoch != m.assignment {
		r.refuse(wire.CodeStaleGeneration, textStaleEpoch)
		return
	}
	r.ok()
}

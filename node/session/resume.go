package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// A member of an earlier leader epoch that owns partitions is away until a SUB
// resumes it (broker.md, "Members that resume"). It loses its idle partitions
// when the group's assignment delay ends, and the others when the grace period
// ends.

// grace is the period at the start of a leader epoch in which members may
// resume. When it ends, a walk over all groups removes the owners that are
// still away.
type grace struct {
	endsAt clock.Instant // during the walk: when it continues; Never once it is done
	after  op.GroupID    // the last group that the walk has visited
}

// beginGrace is called when a leader epoch begins.
func (gs *groups) beginGrace() {
	gs.grace = grace{endsAt: clock.Never}
	if gs.view.KeptOwners() {
		gs.grace.endsAt = gs.now.Add(memberTimeout)
	}
}

// endGrace takes all partitions from owners that are still away, for as many
// groups as this turn may.
func (gs *groups) endGrace() {
	for gs.now >= gs.grace.endsAt && !gs.work.Full(work.Timers) {
		gs.work.Step(work.Timers, "end of the grace")
		v, ok := gs.view.NextGroup(gs.grace.after)
		if !ok {
			gs.grace = grace{endsAt: clock.Never}
			return
		}
		if v.Away > 0 {
			gs.proposal = op.Op{Kind: op.KindAssign, Group: v.ID}
			if gs.propose(Ref{}) != wire.CodeOK {
				gs.grace.endsAt = gs.now.Add(retryPause)
				return
			}
		}
		gs.grace.after = v.ID
	}
}

// busyAway returns the partitions whose owners are away and may be working on a
// message. Only these make other members wait.
func (gs *groups) busyAway(v *machine.GroupView) (busy op.PartitionSet) {
	if v.Away == 0 {
		return nil
	}
	gs.work.Visit(int(v.Partitions))
	for p := range op.PartitionID(v.Partitions) {
		o, _ := gs.view.Owner(v.ID, p)
		if c, _ := gs.view.Cursor(v.ID, p); o.Away && c.Handed > c.Dead {
			busy = busy.Add(p)
		}
	}
	return busy
}

// askToResume changes the Join in env.proposal for a SUB with RESUME. A member
// that owns nothing any more gets a new id, as in any SUB.
func (ms *members) askToResume(member op.MemberID) {
	if ms.view.Settings().Version < op.VersionFourth {
		return
	}
	ms.proposal.Cause = op.CauseResumable
	if g, ok := ms.view.GroupByName(ms.proposal.Name); ok && ms.view.IsAway(g.ID, member) {
		ms.proposal.Member = member
	}
}

// adopt puts a delivery of an earlier leader under a lease, because the member
// that has resumed names it. It does nothing unless the applied state has that
// delivery in flight. Messages that the member does not name are delivered
// again.
func (ds *deliveries) adopt(gp *groupPartition, seq op.Sequence, id op.DeliveryID) {
	i := ds.find(gp, seq)
	if i != none && (ds.messages.at(i).state != msgWaiting || ds.messages.at(i).delivery != id) {
		return
	}
	d, ok := ds.view.Delivery(gp.group.id, gp.part, seq)
	if !ok || d.Delivery != id || d.State != machine.DeliveryOut || gp.revokeConfirmed {
		return
	}
	if i == none {
		i, _ = ds.add(gp, seq) // load has not reached it yet
	} else {
		gp.due.remove(i, &ds.messages)
	}

	// Its size stays 0: it has taken no credit of this subscription.
	msg := ds.messages.at(i)
	msg.delivery = id
	msg.attempts = d.Attempts
	ds.lease(i)
}

package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// resumeWatch follows the owners of groups that have had a resumable member,
// through the committed log (broker.md, "Members that resume"):
//
//   - At EpochStart a resumable member keeps its partitions, and no other
//     member does.
//   - It keeps a partition with a delivery in flight for the whole grace
//     period.
//   - It loses a partition without unsettled deliveries when the hold ends.
//
// The client library's watch checks that a resumed delivery does not come
// again, and lateWatch that the grace ends.
type resumeWatch struct {
	log       firstApplied
	startedAt op.LogMillis // of the last EpochStart

	resumable map[op.MemberID]bool
	owners    map[op.GroupID][]machine.OwnerView
	// resumed says for a delivery in which leader epoch its owner last resumed
	// while it was in flight.
	resumed map[uint64]op.Epoch
}

// graceMillis is how long a member may resume.
const graceMillis = 10_000

// isNew reports whether n is the first node to apply the op. Unlike
// firstApplied.isNew, it does not follow a log that was rolled back.
func (r *resumeWatch) isNew(n *simNode, h *op.Header) bool {
	at := r.log.advance(n, h)
	if at.entry < r.log.seen.entry || at.entry == r.log.seen.entry && at.index <= r.log.seen.index {
		return false
	}
	r.log.seen = at
	return true
}

func newResumeWatch() resumeWatch {
	return resumeWatch{
		resumable: map[op.MemberID]bool{},
		owners:    map[op.GroupID][]machine.OwnerView{}, resumed: map[uint64]op.Epoch{},
	}
}

// started resets the node's count of ops, because it may replay some.
func (l *leaseWatch) started(n *simNode) { l.resumes.log.restarted(n) }

// opApplied follows the ops that change owners.
func (l *leaseWatch) opApplied(n *simNode, h *op.Header, o *op.Op, res *machine.Result) {
	r := &l.resumes
	if !r.isNew(n, h) || !o.Kind.Metadata() || res.Code != wire.CodeOK {
		return
	}
	v := n.process.Machine().View()
	meter := *v.Work()
	if o.Kind == op.KindEpochStart {
		r.startedAt = h.LogTime
	}
	if o.Kind == op.KindJoin && o.Cause == op.CauseResumable {
		r.resumable[o.Member] = true
		if r.owners[res.Group] == nil {
			r.owners[res.Group] = []machine.OwnerView{}
		}
	}
	for _, id := range sortedKeys(r.owners) {
		g, ok := v.Group(id)
		if !ok {
			delete(r.owners, id)
			continue
		}
		before := r.owners[id]
		r.owners[id] = make([]machine.OwnerView, g.Partitions)
		for p := range op.PartitionID(g.Partitions) {
			r.owners[id][p], _ = v.Owner(id, p)
			if int(p) < len(before) && before[p].Member != 0 {
				r.judge(l.w, v, h, o, ownerChange{id, p, before[p], r.owners[id][p]})
			}
		}
	}
	*v.Work() = meter // this is not the node's work
}

// ownerChange is the owner of a partition before and after an op.
type ownerChange struct {
	group         op.GroupID
	partition     op.PartitionID
	before, after machine.OwnerView
}

func (r *resumeWatch) judge(w *world, v machine.View, h *op.Header, o *op.Op, c ownerChange) {
	fail := func(what string, waivers ...waiver.Reason) {
		if !w.Waived(PropertyResumed, "a member resumes its partitions", append(waivers, w.model.IfLoss())...) {
			w.Note(PropertyResumed, "group %d, partition %d of member %x: the op %v %s", c.group, c.partition, c.before.Member, o.Kind, what)
		}
	}
	stays := c.after.Member == c.before.Member && c.after.Epoch == c.before.Epoch
	since := clock.Duration(h.LogTime-r.startedAt) * clock.Millisecond
	switch {
	case o.Kind == op.KindEpochStart && stays && !r.resumable[c.before.Member]:
		fail("keeps an owner that cannot resume")
	case o.Kind == op.KindEpochStart && !stays && r.resumable[c.before.Member]:
		fail("drops an owner that may resume")
	case !c.before.Away || o.Kind == op.KindGroupReset:
	case o.Kind == op.KindJoin && o.Member == c.before.Member && stays:
		for _, id := range c.deliveriesOut(v) {
			r.resumed[id] = h.Epoch
			w.Coverage.Reach("sim.resumed")
		}
	case !stays && since < graceMillis*clock.Millisecond-stage.Rounding && len(c.deliveriesOut(v)) > 0:
		fail("takes deliveries away before the grace is over")
	case !stays && len(c.deliveriesOut(v)) > 0:
		w.Coverage.Reach("sim.resumed_too_late")
	case stays && o.Kind == op.KindAssign && o.Group == c.group:
		if cursor, _ := v.Cursor(c.group, c.partition); cursor.Handed == 0 {
			fail("lets the group wait for an idle partition", waiver.When(cursor.Dropped > 0, "its messages may just have been dropped"))
		}
	}
}

// deliveriesOut returns the deliveries that were in flight before the op. Under
// a new ownership epoch these are due at once, and have no due time.
func (c *ownerChange) deliveriesOut(v machine.View) (ids []uint64) {
	for d, ok := v.NextDelivery(c.group, c.partition, 0); ok; d, ok = v.NextDelivery(c.group, c.partition, d.Sequence) {
		isOut := d.State == machine.DeliveryOut || d.State == machine.DeliveryWaiting && d.Due == 0
		if isOut && d.Ownership == c.before.Epoch {
			ids = append(ids, uint64(d.Delivery))
		}
	}
	return ids
}

// WasResumed reports whether a delivery was in flight when its owner resumed in
// a leader epoch.
func (l *leaseWatch) WasResumed(delivery uint64, epoch op.Epoch) bool {
	return l.resumes.resumed[delivery] == epoch
}

// checkGrace looks for owners that are still away when the grace is long over.
func (l *lateWatch) checkGrace(v machine.View) {
	g := &l.grace
	if _, epoch, _ := v.Applied(); g.epoch != epoch {
		*g = graceEnd{epoch: epoch, at: l.patient.Add(graceMillis * clock.Millisecond)}
	}
	g.at = max(g.at, l.refusedAt)
	if !l.isOver(l.patient.Sub(g.at), &g.turn) {
		return
	}
	for group, ok := v.NextGroup(0); ok; group, ok = v.NextGroup(group.ID) {
		if group.Away > 0 && !l.w.Waived(PropertyLate, "the grace ends", l.ifScarce()) {
			l.fail("group %s waits for an owner that is away, %d ms after the grace", group.Name, l.patient.Sub(g.at).Millis())
		}
	}
}

// graceEnd is when the grace of a leader epoch is over, on the patient clock.
type graceEnd struct {
	epoch op.Epoch
	at    clock.Instant
	turn  int // the first turn more than lateMax after that, or 0
}

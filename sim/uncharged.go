package sim

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
)

// ownership names a partition under one ownership epoch of a group.
type ownership struct {
	group     string
	partition checker.Partition
	epoch     uint64
}

// markUncharged marks the deliveries that cost no attempt, because their owner
// vanished while they were out. A vanished owner is charged for the deliveries
// that it said it works on. One that does not say so is charged for its oldest
// delivery (broker.md, "A member that vanishes").
func (l *leaseWatch) markUncharged(h *checker.History, settled map[uint64]checker.Time) {
	out := l.outWhenOwnerVanished(h, settled)
	oldest := map[ownership]uint64{} // the delivery that an owner may be charged for without a mark
	for _, i := range out {
		d := &h.Deliveries[i]
		if _, marks := l.working[d.DeliveryID]; marks && d.Attempt > 1 {
			continue
		}
		o := ownership{d.Group, d.Partition, d.Ownership}
		if id, ok := oldest[o]; !ok || d.DeliveryID < id {
			oldest[o] = d.DeliveryID
		}
	}
	for _, i := range out {
		d := &h.Deliveries[i]
		working, marks := l.working[d.DeliveryID]
		isOldest := d.DeliveryID <= oldest[ownership{d.Group, d.Partition, d.Ownership}] && !(marks && d.Attempt > 1)
		d.Spared = !working && !isOldest
		if d.Spared && marks {
			l.w.coverage.Reach("sim.spared_unmarked")
		}
	}
}

// outWhenOwnerVanished returns the deliveries that were out when their owner
// vanished, by their index in the history: no client had asked to settle them,
// and the next owner got the message before the lease can have ended.
func (l *leaseWatch) outWhenOwnerVanished(h *checker.History, settled map[uint64]checker.Time) (out []int) {
	byID := make([]int, len(h.Deliveries))
	for i := range byID {
		byID[i] = i
	}
	slices.SortFunc(byID, func(a, b int) int { return cmp.Compare(h.Deliveries[a].DeliveryID, h.Deliveries[b].DeliveryID) })
	last := map[groupMessage]int{}
	for _, i := range byID {
		next := &h.Deliveries[i]
		k := groupMessage{group: next.Group, partition: next.Partition, sequence: next.Sequence}
		if j, ok := last[k]; ok && l.wasOut(&h.Deliveries[j], next, settled) {
			out = append(out, j)
		}
		last[k] = i
	}
	return out
}

// wasOut reports whether delivery d was out when its owner vanished; next is
// the next delivery of the message. After a crash of the node between them the
// node's counters may not know of d.
func (l *leaseWatch) wasOut(d, next *checker.Delivery, settled map[uint64]checker.Time) bool {
	_, asked := settled[d.DeliveryID]
	before, after := l.sent[d.DeliveryID], l.sent[next.DeliveryID]
	return !asked && d.Ownership < next.Ownership && before.term == after.term && after.uptime.Sub(before.uptime) < before.lease
}

package shared

import "github.com/mortarmq/mortarmq/node/op"

// deliveryTable finds a running job by its delivery id. Those ids count up, so
// their low bits are a hash with few collisions, and neighbours share a cache
// line. A map would cost each job a twentieth of the broker's time for it.
type deliveryTable struct {
	slots []*heldJob // each begins a chain; nil before the first job
	count int
}

const deliverySlots = 1 << 15

func (t *deliveryTable) find(id op.DeliveryID) *heldJob {
	if t.count == 0 {
		return nil
	}
	j := t.slots[id%deliverySlots]
	for j != nil && j.delivery != id {
		j = j.inSlot
	}
	return j
}

func (t *deliveryTable) add(j *heldJob) {
	if t.slots == nil {
		t.slots = make([]*heldJob, deliverySlots)
	}
	slot := &t.slots[j.delivery%deliverySlots]
	j.inSlot, *slot = *slot, j
	t.count++
}

func (t *deliveryTable) remove(j *heldJob) {
	at := &t.slots[j.delivery%deliverySlots]
	for *at != j {
		at = &(*at).inSlot
	}
	*at, j.inSlot = j.inSlot, nil
	t.count--
}

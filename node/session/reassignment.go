package session

import "github.com/mortarmq/mortarmq/node/machine"

// reassignment limits the work per turn when partitions change owners. A
// partition may have 65 536 unsettled messages, and a group 1024 partitions. So
// each turn removes only some messages of ended ownerships. The messages that
// earlier owners left unsettled are loaded in sequence order, and only as far
// as PULLs need them.
type reassignment struct {
	left    int               // messages that this turn may still remove or load
	ended   []*groupPartition // ended ownerships that still have messages; they belong to no group
	waiting []uint32          // partitions whose PULL waits for the next turn to load more, by index
}

// pending reports whether the next turn has work.
func (k *reassignment) pending() bool { return len(k.ended)+len(k.waiting) > 0 }

// continueReassignment wakes the PULLs that waited for this turn's budget, and
// uses it to remove messages of ended ownerships.
func (ds *deliveries) continueReassignment() {
	k := &ds.reassignment
	ds.work.Visit(len(k.waiting))
	for _, p := range k.waiting {
		ds.groups.partitions.at(p).wakePull()
	}
	k.waiting = k.waiting[:0]
	for len(k.ended) > 0 && k.left > 0 {
		gp := k.ended[len(k.ended)-1]
		ds.removeAll(gp)
		if gp.unsettled > 0 {
			return
		}
		k.ended = k.ended[:len(k.ended)-1]
		ds.groups.release(gp)
	}
}

// removeAll forgets the messages of a partition without an owner, as many as
// this turn may.
func (ds *deliveries) removeAll(gp *groupPartition) {
	for ; gp.unsettled > 0 && ds.reassignment.left > 0; ds.reassignment.left-- {
		i := gp.leased.first(&ds.messages)
		if i != none {
			gp.leased.remove(i, &ds.messages)
		} else {
			last := len(gp.due) - 1
			i = gp.due[last]
			gp.due = gp.due[:last]
		}
		ds.table.remove(i, &ds.messages)
		ds.messages.release(i)
		gp.unsettled--
		ds.work.Visit(1)
	}
}

// loadBatch is how many messages a PULL loads before it checks whether one of
// them is due.
const loadBatch = 64

// load adds some of the messages that earlier owners of a partition left
// unsettled. It returns false if this turn's budget is used up. The PULL is
// then served again in the next turn.
func (ds *deliveries) load(gp *groupPartition) bool {
	k := &ds.reassignment
	if k.left == 0 {
		k.waiting = append(k.waiting, gp.index)
		return false
	}
	for n := min(loadBatch, k.left); n > 0; n-- {
		d, ok := ds.view.NextDelivery(gp.group.id, gp.part, gp.loadedTo)
		if !ok {
			gp.loading = false
			break
		}
		if !gp.owner.resumed || ds.find(gp, d.Sequence) == none { // otherwise adopt has added it
			ds.loadOne(gp, &d)
		}
		gp.loadedTo = d.Sequence
		ds.work.Visit(1)
		k.left--
	}
	return true
}

func (ds *deliveries) loadOne(gp *groupPartition, d *machine.DeliveryView) {
	i, msg := ds.add(gp, d.Sequence)
	msg.delivery = d.Delivery
	msg.attempts = d.Attempts
	switch d.State {
	case machine.DeliveryDead:
		msg.state = msgDead
		msg.at = never
	case machine.DeliveryWaiting, machine.DeliveryOut:
		msg.state = msgWaiting
		msg.at = int64(d.Due)
	}
	gp.due.push(i, &ds.messages)
}

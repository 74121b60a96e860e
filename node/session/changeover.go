package session

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/machine"
)

// changeover bounds the work when partitions change their owners. A partition
// may have 65 536 unsettled messages, and a group 1024 partitions. So a turn
// removes a bounded number of messages of ownerships that have ended. What
// earlier owners were handed is loaded in the order of sequences, and only as
// far as PULLs need it.
type changeover struct {
	left    int               // messages that this turn may still remove or load
	ended   []*groupPartition // ownerships that have ended, with their messages; no group has them
	waiting []uint32          // partitions whose PULL waits for the next turn to load more, by index
}

// pending reports whether the next turn has work.
func (k *changeover) pending() bool { return len(k.ended)+len(k.waiting) > 0 }

// continueChangeover does what this turn may do.
func (ds *deliveries) continueChangeover() {
	k := &ds.changeover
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
	for ; gp.unsettled > 0 && ds.changeover.left > 0; ds.changeover.left-- {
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

// loadPiece is how many messages a PULL loads before it looks whether one of
// them is due.
const loadPiece = 64

// load adds some of the messages that earlier owners of a partition were
// handed. It returns false if this turn may add no more. Then the PULL is
// served again in the next one.
func (ds *deliveries) load(gp *groupPartition) bool {
	k := &ds.changeover
	if k.left == 0 {
		k.waiting = append(k.waiting, gp.index)
		return false
	}
	for n := min(loadPiece, k.left); n > 0; n-- {
		d, ok := ds.view.NextDelivery(gp.group.id, gp.part, gp.loadedTo)
		if !ok {
			gp.loading = false
			break
		}
		if !gp.owner.resumed || ds.find(gp, d.Sequence) == none { // else it is adopted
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
		if fault.On("backoff_lost_on_new_owner") {
			msg.at = 0
		}
	}
	gp.due.push(i, &ds.messages)
}

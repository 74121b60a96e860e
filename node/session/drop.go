package session

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// onDropped is called with the outcome of a Drop. A leased message stays until
// the delivery ends, because it still takes credit.
func (ds *deliveries) onDropped(o *op.Op, res *machine.Result) {
	gp := ds.groups.partition(o.Group, o.Partition)
	if res.Code != wire.CodeOK || gp == nil || gp.owner == nil {
		return
	}
	ds.work.Visit(len(ds.view.Dropped()))
	for _, seq := range ds.view.Dropped() {
		if i := ds.find(gp, seq); i != none && ds.messages.at(i).state != msgLeased {
			ds.remove(i)
		}
	}
	if gp.unreadable <= res.Sequence {
		gp.unreadable = 0
	}
	gp.nextFirst = max(gp.nextFirst, ds.view.Gaps(o.Topic, o.Partition).Skip(res.Sequence+1))
	gp.wakePull()
}

// onEndRefused is called when an ACK, NACK or Expire of a message had no
// effect. It removes the flags, or the message if a Drop has settled it.
func (ds *deliveries) onEndRefused(i uint32, flags uint8) {
	msg, gp := ds.at(i)
	if !ds.view.Settled(gp.group.id, gp.part, msg.seq) {
		ds.unmark(i, flags)
		return
	}
	ds.remove(i)
	gp.owner.onFewerUnacked()
	gp.wakePull()
}

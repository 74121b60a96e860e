package session

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// nackDelayMax caps a NACK's delay_ms (protocol.md, "ACK, NACK").
const nackDelayMax = 24 * 60 * 60 * 1000

const (
	textStaleOwner = "the partition now has another owner or ownership epoch: drop the delivery"
	textNoDelivery = "the delivery is not open: it was settled, given back, or delivered again"
)

// findNamed returns the index of the message whose delivery an ACK or NACK
// refers to. If there is no such delivery, it rejects r and returns none. The
// rejection need not go through the log: if the message is gone or has another
// delivery id, no pending op can make the request valid.
func (ds *deliveries) findNamed(r request, n *wire.Nack) uint32 {
	m := r.member(n.SubscriptionID)
	if m == nil {
		return none
	}
	if op.TopicID(n.TopicID) != m.group.topic {
		r.refuse(wire.CodeUnknownDelivery, "the subscription reads another topic: send the topic_id of the MSG")
		return none
	}
	if int(n.Partition) >= len(m.group.partitions) {
		r.refuse(wire.CodeUnknownPartition, "the topic has no such partition: send the partition of the MSG")
		return none
	}
	gp := m.group.partitions[n.Partition]
	if gp.owner != m || uint64(gp.epoch) != n.OwnershipEpoch {
		r.refuse(wire.CodeStaleOwner, textStaleOwner)
		return none
	}
	if m.resumed {
		ds.adopt(gp, op.Sequence(n.Seq), op.DeliveryID(n.DeliveryID))
	}
	i := ds.find(gp, op.Sequence(n.Seq))
	if i == none || ds.messages.at(i).delivery != op.DeliveryID(n.DeliveryID) {
		r.refuse(wire.CodeUnknownDelivery, textNoDelivery)
		return none
	}
	return i
}

// ack executes ACK, and PROGRESS and WORKING, which are flags of it.
func (ds *deliveries) ack(r request, m *wire.Ack) {
	i := ds.findNamed(r, &wire.Nack{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Seq,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
	})
	if i == none {
		return
	}
	if m.Flags&(wire.FlagAckProgress|wire.FlagAckWorking) != 0 {
		ds.renew(r, i, m.Flags&wire.FlagAckWorking != 0)
		return
	}
	ds.prepare(op.KindAck, i)
	ds.proposeSettlement(r, i)
}

// renew executes PROGRESS and WORKING: the lease restarts. WORKING marks the
// message as one that its member works on, until the delivery ends.
func (ds *deliveries) renew(r request, i uint32, working bool) {
	if !ds.isRenewable(i) {
		r.refuse(wire.CodeUnknownDelivery, textNoDelivery)
		return
	}
	ds.renewLease(i)
	if working {
		ds.markWorking(i)
	}
	r.ok()
}

func (ds *deliveries) isRenewable(i uint32) bool {
	msg, gp := ds.at(i)
	ending := msg.flags&msgEnding != 0
	return msg.state == msgLeased && !ending && !gp.revokeConfirmed
}

// nack executes NACK.
func (ds *deliveries) nack(r request, m *wire.Nack) {
	i := ds.findNamed(r, m)
	if i == none {
		return
	}
	if ds.messages.at(i).state != msgLeased {
		r.refuse(wire.CodeUnknownDelivery, textNoDelivery)
		return
	}
	m.Text = wire.ShortenText(m.Text, wire.MaxNackText) // only the NACKs of jobs may have longer error texts
	if m.Reason == wire.NackReject {
		ds.deadLetters.reject(r, i, m.Text)
		return
	}
	ds.prepare(op.KindNack, i)
	ds.proposal.Reason = uint8(m.Reason)
	ds.proposal.Text = m.Text
	if m.Flags&wire.FlagNackDelay != 0 {
		ds.proposal.Flags = op.FlagDelay
		ds.proposal.DelayMillis = uint32(min(m.Delay(), nackDelayMax))
	}
	ds.proposeSettlement(r, i)
}

// prepare sets env.proposal to an op of the given kind for the latest delivery
// of message i.
func (ds *deliveries) prepare(kind op.Kind, i uint32) {
	msg, gp := ds.at(i)
	ds.proposal = op.Op{
		Kind: kind, Group: gp.group.id, Partition: gp.part, Sequence: msg.seq,
		Delivery: msg.delivery, Ownership: gp.epoch,
	}
}

// proposeSettlement proposes env.proposal, which is the Ack or Nack of message
// i, and marks the message as settling. If the op is refused, it rejects r.
func (ds *deliveries) proposeSettlement(r request, i uint32) {
	if code := ds.propose(r.ref()); code != wire.CodeOK {
		r.refuse(code, "")
		return
	}
	ds.markSettling(i)
}

// onSettled is called with the outcome of an op that settles a message: Ack or
// DeadLetter.
func (ds *deliveries) onSettled(o *op.Op, settled bool) {
	i, gp := ds.ofOp(o)
	if i == none {
		return
	}
	if settled {
		if ds.messages.at(i).flags&msgSettling == 0 {
			gp.owner.onFewerUnacked() // an earlier QUORUM_LOST had made the message count as unacked again
		}
		// Wake the PULL even if it will then be blocked by the memory limit,
		// because lacksMemory is set only when a PULL is served.
		waited := gp.blockedByUnsettled()
		ds.remove(i)
		unblocked := waited && !gp.blockedByUnsettled()
		if unblocked || gp.lacksMemory && !ds.firstWaits(gp) {
			gp.wakePull()
		}
	} else if ds.messages.at(i).delivery == o.Delivery {
		ds.onEndRefused(i, msgSettling)
	}
}

// onReturned is called with the outcome of a Nack or Expire: the message waits
// for its next delivery or for its dead letter.
func (ds *deliveries) onReturned(o *op.Op, res *machine.Result) {
	if i, gp := ds.ofOp(o); i != none {
		msg := ds.messages.at(i)
		switch {
		case res.Code != wire.CodeOK && msg.delivery != o.Delivery:
		case res.Code == wire.CodeQuorumLost:
			// A pending Expire stays in the log and may still be applied. So
			// msgExpiring stays set, which keeps a PROGRESS from renewing the
			// lease.
			ds.unmark(i, msgSettling)
		case res.Code != wire.CodeOK:
			ds.onEndRefused(i, msgEnding)
		case res.Dead:
			ds.markDead(i)
			gp.owner.onFewerUnacked()
		default:
			settling := msg.flags & msgSettling
			ds.redeliverAt(i, res.Due)
			if o.Kind == op.KindExpire {
				msg.flags = settling // an ACK or NACK that followed the Expire is still to be decided
			}
			gp.wakePull()
		}
	}
	if res.Code == wire.CodeOK && res.Dead {
		ds.deadLetters.check(o.Group, o.Partition)
	}
}

// ofOp returns the message that an op names, or none, and its partition.
func (ds *deliveries) ofOp(o *op.Op) (uint32, *groupPartition) {
	gp := ds.groups.partition(o.Group, o.Partition)
	if gp == nil {
		return none, nil
	}
	return ds.find(gp, o.Sequence), gp
}

// onDropped is called with the outcome of a Drop, with which retention settles
// messages. It forgets those messages, except that a leased one stays until its
// delivery ends, because it still takes credit.
func (ds *deliveries) onDropped(o *op.Op, res *machine.Result) {
	gp := ds.groups.partition(o.Group, o.Partition)
	if res.Code != wire.CodeOK || gp == nil || gp.owner == nil {
		return
	}
	ds.work.Visit(len(ds.view.Retention().Dropped()))
	for _, seq := range ds.view.Retention().Dropped() {
		if i := ds.find(gp, seq); i != none && ds.messages.at(i).state != msgLeased {
			ds.remove(i)
		}
	}
	if gp.unreadable <= res.Sequence {
		gp.unreadable = 0
	}
	gp.nextFirst = max(gp.nextFirst, ds.view.Retention().GapSet(o.Topic, o.Partition).Skip(res.Sequence+1))
	gp.wakePull()
}

// onEndRefused is called when an ACK, NACK or Expire of message i had no
// effect. It clears flags on the message. If a Drop has settled the message
// meanwhile, it removes the message instead.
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

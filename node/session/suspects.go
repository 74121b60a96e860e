package session

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/op"
)

// suspectCharges returns the number of charges from which on MSG says SUSPECT
// (broker.md, "A member that vanishes"): one less than a message dies of, but
// at most two. With one attempt no message is delivered after a charge, so none
// is a suspect.
func suspectCharges(maxAttempts uint16) uint16 { return max(1, min(2, maxAttempts-1)) }

// isSuspect reports whether a message that is delivered again was charged so
// often that it may be what kills its consumers.
func (ps *pulls) isSuspect(gp *groupPartition, seq op.Sequence) bool {
	if !gp.owner.marksWork || fault.On("suspect_not_told") {
		return false
	}
	d, ok := ps.view.Delivery(gp.group.id, gp.part, seq)
	return ok && d.Charges >= suspectCharges(gp.group.settings().attempts)
}

// suspectsOf returns what a member that is lost was most likely working on,
// encoded for the op. The result is borrowed until the next call. A message
// whose ACK, NACK or Expire is in the log's queue is no suspect.
//
// A client with MARKS_WORK marks everything but first deliveries before it
// begins. So its suspects are what it marked and, in partitions where it marked
// nothing, the oldest first delivery. Of any other client no more is known than
// the oldest delivery of each partition.
//
// It does not matter why the connection ended: because of the peer, of the
// network, or of this node because the client was silent, slow, or broke the
// protocol. The work may have caused each of them. Only the node's own stop,
// and times in which it could not answer, are excused.
func (ms *members) suspectsOf(m *member) []byte {
	ms.suspects = ms.suspects[:0]
	if !ms.leaseClock.blames(m.activeAtMono) {
		return nil
	}
	ms.work.Visit(2 * len(m.partitions))
	for _, gp := range m.partitions {
		if fault.On("vanished_charged_for_all") {
			ms.addSuspects(gp, gp.leased.list.head, inLeased)
		} else {
			ms.addSuspects(gp, gp.sent[sentWorking].head, inSent)
		}
	}
	for _, gp := range m.partitions {
		if i := ms.oldestDelivery(gp); i != none && !gp.givenBack {
			ms.addSuspect(gp, ms.deliveries.messages.at(i))
		}
	}
	return ms.suspects
}

// oldestDelivery returns the message that a partition's owner has had for the
// longest. If its client marks its work, only first deliveries count, and there
// is none where a message is marked.
func (ms *members) oldestDelivery(gp *groupPartition) uint32 {
	in := &ms.deliveries.messages
	first, again := ms.notEnding(gp.sent[sentFirst].head), none
	if gp.owner.marksWork {
		if ms.notEnding(gp.sent[sentWorking].head) != none {
			return none
		}
	} else {
		again = ms.notEnding(gp.sent[sentAgain].head)
	}
	if fault.On("lowest_suspected") {
		for i := again; i != none; i = in.at(i).links[inSent].next {
			if first == none || in.at(i).seq < in.at(first).seq {
				first = i
				again = none
			}
		}
	}
	if first == none || again != none && in.at(again).delivery < in.at(first).delivery {
		return again
	}
	return first
}

// notEnding returns the first message of one of sentLists, from i on, whose
// delivery no op in the log's queue may end, or none. It passes no more than a
// connection may have unanswered requests.
func (ms *members) notEnding(i uint32) uint32 {
	in := &ms.deliveries.messages
	for ; i != none && in.at(i).flags&msgEnding != 0; i = in.at(i).links[inSent].next {
		ms.work.Visit(1)
	}
	return i
}

// addSuspects adds the messages of a list from i on, as far as the op has room.
func (ms *members) addSuspects(gp *groupPartition, i uint32, which int) {
	in := &ms.deliveries.messages
	for ; i != none && len(ms.suspects) < op.SuspectsMax*op.SuspectSize; i = in.at(i).links[which].next {
		ms.work.Visit(1)
		if msg := in.at(i); msg.flags&msgEnding == 0 && !gp.givenBack || fault.On("vanished_charged_for_all") {
			ms.addSuspect(gp, msg)
		}
	}
}

// addSuspect adds a message, unless the op has as many suspects as it can.
func (ms *members) addSuspect(gp *groupPartition, msg *unsettled) {
	if len(ms.suspects) < op.SuspectsMax*op.SuspectSize {
		ms.suspects = op.AppendSuspect(ms.suspects, op.Suspect{Partition: gp.part, Sequence: msg.seq, Delivery: msg.delivery})
	}
}

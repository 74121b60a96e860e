package session

import "github.com/mortarmq/mortarmq/node/op"

// suspectAfter returns after how many failed attempts a MSG says SUSPECT
// (broker.md, "A member that vanishes"). That is one less than maxAttempts, but
// at most two. With a single attempt nothing is delivered after a failure, so
// there are no suspects.
func suspectAfter(maxAttempts uint16) uint16 { return max(1, min(2, maxAttempts-1)) }

// isSuspect reports whether a redelivered message has failed so often that it
// may be what kills its consumers.
func (ps *pulls) isSuspect(gp *groupPartition, seq op.Sequence) bool {
	if !gp.owner.marksWork {
		return false
	}
	d, ok := ps.view.Delivery(gp.group.id, gp.part, seq)
	return ok && d.Charges >= suspectAfter(gp.group.settings().attempts)
}

// suspectsOf returns the messages that a lost member was most likely working
// on, encoded for the op. The result is borrowed until the next call. A message
// whose ACK, NACK or Expire is in the log's queue is no suspect.
//
// A client with MARKS_WORK marks everything but first deliveries before it
// begins. So its suspects are what it marked and, in partitions where it marked
// nothing, the oldest first delivery. For any other client, the suspect is the
// oldest delivery of each partition.
//
// It does not matter why the connection ended: because of the peer, of the
// network, or of this node because the client was silent, slow, or broke the
// protocol. The work may have caused each of them. The only exceptions are the
// node's own stop, and times in which it could not answer.
func (ms *members) suspectsOf(m *member) []byte {
	ms.suspects = ms.suspects[:0]
	if !ms.leaseClock.blames(m.activeAtMono) {
		return nil
	}
	ms.work.Visit(2 * len(m.partitions))
	for _, gp := range m.partitions {
		ms.addMarked(gp)
	}
	for _, gp := range m.partitions {
		if i := ms.oldestDelivery(gp); i != none && !gp.revokeConfirmed {
			ms.addSuspect(gp, ms.deliveries.messages.at(i))
		}
	}
	return ms.suspects
}

// oldestDelivery returns the oldest message in flight of a partition. If the
// client marks its work, only first deliveries qualify, and the result is none
// if any message is marked.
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
	if first == none || again != none && in.at(again).delivery < in.at(first).delivery {
		return again
	}
	return first
}

// notEnding walks one of sentLists from i on. It returns the first message that
// has no ACK, NACK or Expire in the log's queue, or none. The limit on a
// connection's unanswered requests bounds the walk.
func (ms *members) notEnding(i uint32) uint32 {
	in := &ms.deliveries.messages
	for ; i != none && in.at(i).flags&msgEnding != 0; i = in.at(i).links[inSent].next {
		ms.work.Visit(1)
	}
	return i
}

// addMarked adds the messages of a partition that are marked with WORKING, as
// far as the op has room.
func (ms *members) addMarked(gp *groupPartition) {
	in := &ms.deliveries.messages
	for i := gp.sent[sentWorking].head; i != none && len(ms.suspects) < op.SuspectsMax*op.SuspectSize; i = in.at(i).links[inSent].next {
		ms.work.Visit(1)
		if msg := in.at(i); msg.flags&msgEnding == 0 && !gp.revokeConfirmed {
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

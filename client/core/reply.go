package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

type replyKind uint8

const (
	replySettle   replyKind = iota // ACK or NACK
	replyProgress                  // ACK with PROGRESS: it renews a lease
	replyWorking                   // the same with WORKING: a handler is about to start
	replyControl                   // CONTROL_ACK
)

// reply is the consumer's reply to a MSG or a NOTICE. On the wire it is a
// request, which the broker answers. A reply exists until its last answer.
type reply struct {
	consumer   *consumer
	generation uint32             // of the membership that it belongs to
	partition  *consumerPartition // nil for a CONTROL_ACK
	epoch      uint64             // of the ownership that it belongs to
	kind       replyKind

	settle      Settle
	hasDelay    bool
	delayMillis uint32
	text        []byte // of a NACK
	topicID     uint16
	bytes       uint32 // of credit that the message takes
	seq         uint64
	deliveryID  uint64
	givenID     uint64        // the delivery that the application settled; 0 if the core settled by itself
	renewed     clock.Instant // when the lease of the delivery last began; used while the reply is repeated

	notice wire.Notice // replyControl
	result wire.ControlResult

	failures int
	unknown  bool // an earlier attempt may have taken effect
}

// isOwned reports whether the ownership that the reply belongs to still exists.
func (r *reply) isOwned() bool {
	return r.partition == nil || r.partition.owned && r.partition.epoch == r.epoch
}

// replyQueue sends the replies of one consumer in order (C7), and repeats those
// that the broker refuses for now. It holds indices of subscriber.replies.
//
// Invariant: open counts the replies of the current membership that are in
// outbox, in delayed or unanswered, except those of an ownership that has
// ended.
type replyQueue struct {
	consumer *consumer
	outbox   ring[int32]
	delayed  []delayedReply
	open     int
}

// delayedReply is a refused reply that is repeated after a backoff.
type delayedReply struct {
	index int32
	due   clock.Instant
}

func (q *replyQueue) at(i int32) *reply { return q.consumer.subscriber.replies.at(i) }

// add creates a reply and queues it. The caller sets the other fields. The
// pointer is valid until the next add.
func (q *replyQueue) add(kind replyKind) *reply {
	i := q.consumer.subscriber.replies.add()
	r := q.at(i)
	r.kind, r.consumer, r.generation = kind, q.consumer, q.consumer.generation
	q.open++
	q.outbox.push(i)
	return r
}

// sendReplies sends the queued replies of every consumer.
func (sub *subscriber) sendReplies() {
	for _, s := range sub.consumers {
		s.replies.send()
	}
}

// send sends queued replies while the connection has room.
func (q *replyQueue) send() {
	for q.outbox.len() > 0 && q.consumer.subscriber.conn.hasRoom() {
		i := q.outbox.pop()
		op := q.write(q.at(i))
		q.consumer.request(request{op: op, index: i})
	}
}

// write appends the frame of a reply to the write buffer and returns its op.
func (q *replyQueue) write(r *reply) wire.Op {
	s, conn := q.consumer, q.consumer.subscriber.conn
	switch {
	case r.kind == replyControl:
		m := wire.ControlAck{NoticeID: r.notice.NoticeID, NoticeKind: r.notice.Kind, GroupID: r.notice.GroupID,
			MembershipEpoch: r.notice.MembershipEpoch, AssignmentEpoch: r.notice.AssignmentEpoch,
			OwnershipEpoch: r.notice.OwnershipEpoch, Result: r.result}
		conn.buf = m.Append(conn.buf)
		return wire.OpControlAck
	case r.kind != replySettle || r.settle == SettleAck:
		m := wire.Ack{SubscriptionID: s.subscriptionID, TopicID: s.topicID, Partition: r.partition.number,
			Seq: r.seq, DeliveryID: r.deliveryID, OwnershipEpoch: r.epoch}
		switch r.kind {
		case replyProgress:
			m.Flags = wire.FlagAckProgress
		case replyWorking:
			m.Flags = wire.FlagAckProgress | wire.FlagAckWorking
		}
		conn.buf = m.Append(conn.buf)
		return wire.OpAck
	}
	m := wire.Nack{SubscriptionID: s.subscriptionID, TopicID: s.topicID, Partition: r.partition.number,
		Seq: r.seq, DeliveryID: r.deliveryID, OwnershipEpoch: r.epoch, Reason: nackReason(r.settle)}
	if r.hasDelay {
		m.Flags, m.DelayMs = wire.FlagNackDelay, r.delayMillis
	}
	if len(r.text) > 0 && conn.server.features&wire.FeatureHeaders != 0 {
		m.Flags, m.Text = m.Flags|wire.FlagNackText, r.text
	}
	conn.buf = m.Append(conn.buf)
	return wire.OpNack
}

func nackReason(s Settle) wire.NackReason {
	switch s {
	case SettleReject:
		return wire.NackReject
	case SettleRelease:
		return wire.NackRelease
	}
	return wire.NackRetry
}

// take removes a reply after its last answer, or if there will be none. It
// reports whether the reply's membership still exists.
func (q *replyQueue) take(i int32) (r reply, current bool) {
	r = *q.at(i)
	q.consumer.subscriber.replies.remove(i)
	if !q.consumer.hasMembership(r.generation) {
		return r, false
	}
	if r.isOwned() { // else the counts were reset with the ownership
		q.open--
		if r.partition != nil {
			r.partition.unanswered--
		}
		if r.kind == replyProgress {
			r.partition.renewals--
		}
	}
	return r, true
}

// answeredOK handles the OK of a reply.
func (q *replyQueue) answeredOK(i int32) {
	r, current := q.take(i)
	if r.kind == replySettle {
		q.consumer.staleRefusals = 0
	}
	q.report(&r, wire.CodeOK, false)
	if current {
		if r.kind == replyWorking {
			r.partition.workingOK(&r)
		}
		q.afterAnswer(&r)
	}
}

// refused handles the ERR of a reply: the reply is repeated after a backoff, or
// is finished.
func (q *replyQueue) refused(i int32, err Err, info wire.CodeInfo) {
	r := q.at(i)
	repeat := info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader
	if r.kind == replyWorking { // a handler waits for the OK
		repeat = info.Retry != wire.RetryContinue && info.Retry != wire.RetryRejoin && err.Code != wire.CodeUnknownTopic
	}
	if repeat && q.consumer.hasMembership(r.generation) && r.isOwned() && r.kind != replyProgress {
		r.failures++
		r.unknown = r.unknown || info.Outcome == wire.OutcomeUnknown
		q.delayed = append(q.delayed, delayedReply{index: i, due: q.consumer.now.Add(q.consumer.backoff(r.failures))})
		return
	}
	last, current := q.take(i)
	membershipEnds := err.Code == wire.CodeUnknownMember || repeat && !current
	if !membershipEnds || !q.consumer.keepForResume(&last) {
		q.report(&last, err.Code, last.unknown)
	}
	if !current {
		return
	}
	if last.kind == replyProgress || last.kind == replyWorking {
		last.partition.dropExpired(&last)
	}
	if err.Code == wire.CodeUnknownTopic && q.consumer.subscriber.conn.server.known {
		q.consumer.subscriber.directory.lookUp(q.consumer.topic)
	}
	if err.Code == wire.CodeUnknownMember {
		q.consumer.rejoin()
		return
	}
	q.afterAnswer(&last)
}

// afterAnswer continues whatever may have waited for the answer: the next
// delivery, a revoke, a stop.
func (q *replyQueue) afterAnswer(r *reply) {
	if r.partition != nil {
		r.partition.scheduleHandOut()
		r.partition.checkRevoke()
	}
	q.consumer.checkStop()
}

// lost handles a reply whose connection ended before the answer.
func (q *replyQueue) lost(i int32) {
	r, _ := q.take(i)
	r.unknown = true
	if !q.consumer.keepForResume(&r) {
		q.report(&r, wire.CodeOK, true)
	}
}

// timers queues refused replies again when their backoff is over.
func (q *replyQueue) timers() {
	kept := q.delayed[:0]
	for _, d := range q.delayed {
		switch r := q.at(d.index); {
		case q.consumer.now < d.due:
			kept = append(kept, d)
		case !r.isOwned():
			q.drop(d.index)
		default:
			q.outbox.push(d.index)
		}
	}
	q.delayed = kept
}

// dropAll removes the replies that are not in flight, because the membership
// ends.
func (q *replyQueue) dropAll() {
	for q.outbox.len() > 0 {
		q.drop(q.outbox.pop())
	}
	for _, d := range q.delayed {
		q.drop(d.index)
	}
	*q = replyQueue{consumer: q.consumer}
}

func (q *replyQueue) drop(i int32) {
	if r := q.at(i); !q.consumer.keepForResume(r) {
		q.report(r, wire.CodeOK, true)
	}
	q.consumer.subscriber.replies.remove(i)
}

package core

import "github.com/mortarmq/mortarmq/clock"

// A poison message kills the process that handles it. The broker finds it by
// counting a failed attempt for the messages that a vanished member worked on
// (broker.md, "A member that vanishes"). So the broker has to know which these
// are. With a broker that answers SERVER_INFO:
//
//   - Before a handler starts on a message that was delivered before, WORKING
//     is sent, and the broker has answered it (C13).
//   - A message that has failed often (SUSPECT) is handled while no other
//     handler of the consumer works, so that a crash counts against no other
//     message.
//
// A first delivery needs no WORKING: in each partition the broker blames the
// oldest one.

// reservedSuspect is the suspect for which a consumer has reserved its
// handlers. partition is nil if there is none. Until the reservation ends,
// nothing else is handed out:
//
//  1. Everything that the application has is settled, and the broker has
//     answered that.
//  2. The broker has answered the suspect's WORKING. The suspect is handed out.
//  3. The broker has answered its settlement. The reservation ends.
//
// A settlement that is being repeated, because the broker refuses it for now,
// is not waited for. While a handler has worked for longer than a lease, the
// suspect waits and other messages are handled. After stuckLeases leases the
// handler may never end, and nobody waits for it any more.
type reservedSuspect struct {
	partition *consumerPartition
	seq       uint64
	since     clock.Instant // when the handlers were reserved
	handedOut bool
}

// stuckLeases is after how many leases a handler counts as stuck. If a suspect
// is poison, the crash also counts against the message of a stuck handler. That
// message survives: the suspect has failed twice already, and runs out of
// attempts first.
const stuckLeases = 10

// mayStart reports whether the rules above allow a handler to start on d, the
// next delivery of the partition.
func (p *consumerPartition) mayStart(d *queuedDelivery) bool {
	s := p.consumer
	a := &s.suspect
	switch {
	case !s.subscriber.conn.server.known:
		return true
	case d.Suspect && a.partition == nil:
		if s.hasLongHandler() {
			return false
		}
		*a = reservedSuspect{partition: p, seq: d.Sequence, since: s.now}
	case d.Suspect && a.partition == p && a.seq == d.Sequence && !a.handedOut:
	case a.partition != nil:
		return false
	case d.Attempt == 1:
		return true
	default:
		return len(p.unsettled) < s.opt.Handlers && p.announceWork(d)
	}
	return !s.isBusy() && p.announceWork(d)
}

// announceWork reports whether the broker knows that a handler is about to
// start on a delivery. If not, it queues a WORKING.
func (p *consumerPartition) announceWork(d *queuedDelivery) bool {
	if d.working == workingUnsent {
		d.working = workingSent
		p.queueReply(replyWorking, d.Sequence, d.DeliveryID)
	}
	return d.working == workingAnswered
}

// workingOK handles the OK of a WORKING.
func (p *consumerPartition) workingOK(r *reply) {
	if i := p.queue.find(r.seq); i >= 0 {
		if d := p.queue.at(i); d.DeliveryID == r.deliveryID {
			d.working, d.renewed = workingAnswered, p.consumer.now
		}
	}
}

// isBusy reports whether the application has a delivery, or a reply is
// unanswered. Stuck handlers do not count, and neither do renewals and replies
// that are being repeated.
func (s *consumer) isBusy() bool {
	for _, p := range s.partitions {
		if p.isWorking() || p.awaitedReplies() > s.replies.repeated(p) {
			return true
		}
	}
	return false
}

// isWorking reports whether a handler works that is not stuck. Deliveries that
// wait for a handler cannot begin before one ends.
func (p *consumerPartition) isWorking() bool {
	for i := range min(len(p.unsettled), p.consumer.opt.Handlers) {
		if !p.consumer.isStuck(&p.unsettled[i]) {
			return true
		}
	}
	return false
}

// isStuck reports whether the handler of a delivery has worked for so long that
// it may never end. It goes by the delivery's lease: while the consumer joins
// again, its settings hold the broker's default and not the group's lease.
func (s *consumer) isStuck(u *unsettled) bool {
	return u.started != 0 && s.now.Sub(u.started) >= stuckLeases*u.lease
}

// repeated counts the replies of the partition that are being repeated.
func (q *replyQueue) repeated(p *consumerPartition) int {
	n := 0
	for _, d := range q.delayed {
		if r := q.at(d.index); r.partition == p && r.epoch == p.epoch {
			n++
		}
	}
	return n
}

// hasLongHandler reports whether a handler has worked for longer than a lease,
// and is not stuck.
func (s *consumer) hasLongHandler() bool {
	for _, p := range s.partitions {
		for i := range min(len(p.unsettled), s.opt.Handlers) {
			if u := &p.unsettled[i]; u.started != 0 && s.now.Sub(u.started) > u.lease && !s.isStuck(u) {
				return true
			}
		}
	}
	return false
}

// checkSuspect lets the reserved suspect begin, or ends its reservation.
func (s *consumer) checkSuspect() {
	a := &s.suspect
	switch {
	case a.partition == nil:
		return
	case !a.handedOut && s.now.Sub(a.since) > s.settings.lease && s.hasLongHandler():
		// The suspect has held up the others for long enough.
	case !a.handedOut && a.partition.owned && a.partition.canBeNext(a.seq) && !a.partition.hasLostHandler(a.seq):
		a.partition.scheduleHandOut()
		return
	case a.handedOut && s.isBusy():
		return
	}
	*a = reservedSuspect{} // the suspect is settled, is not here any more, or has to wait
	s.scheduleAllHandOuts()
}

// canBeNext reports whether a message is queued and may be handed out before
// the others.
func (p *consumerPartition) canBeNext(seq uint64) bool {
	i := p.queue.find(seq)
	return i == 0 || i > 0 && !p.consumer.opt.StrictOrder
}

package core

import "github.com/mortarmq/mortarmq/clock"

// A poison message kills the process that handles it. The broker finds it by
// counting a failed attempt for each message that a vanished member was working
// on (broker.md, "A member that vanishes"). So the broker has to know which
// messages those are. These are the rules:
//
//   - Before a handler starts on a redelivered message, the consumer sends
//     WORKING, and waits for the broker's response (C13).
//   - A message that has failed often (SUSPECT) is handled while no other
//     handler of the consumer works, so that a crash counts against no other
//     message.
//
// A first delivery needs no WORKING: in each partition the broker blames the
// oldest one.

// reservedSuspect is the suspect, a possible poison message, for which a
// consumer has reserved all its handlers. partition is nil if there is none. No
// other delivery is passed to the application until these steps are complete:
//
//  1. The application settles all its deliveries, and the broker responds.
//  2. The broker responds to the suspect's WORKING. The suspect is handed out.
//  3. The broker responds to its ACK or NACK. The reservation ends.
//
// The consumer does not wait for an ACK or NACK that is being retried after a
// transient error. While a handler has run for longer than a lease, the suspect
// waits and other messages are handled. After stuckLeases leases the handler is
// assumed to be stuck, and nobody waits for it any more.
type reservedSuspect struct {
	partition *consumerPartition
	seq       uint64
	since     clock.Instant // when the handlers were reserved
	announced bool          // its WORKING is queued, so a crash may count against it
	handedOut bool
}

// stuckLeases is how many leases a handler must have run to count as stuck, so
// that a suspect (a possible poison message) no longer waits for it. If the
// suspect then crashes the process, the stuck handler's message also loses an
// attempt. That message survives, because the suspect has already failed twice,
// and runs out of attempts first.
const stuckLeases = 10

// mayStart reports whether a handler may start on d, the next delivery of the
// partition. A redelivery must first be announced to the broker with a WORKING,
// and wait for its OK. A suspect (a possible poison message) must run alone
// (C13). mayStart queues the WORKING, and reserves the handlers for a suspect.
func (p *consumerPartition) mayStart(d *queuedDelivery) bool {
	s := p.consumer
	a := &s.suspect
	switch {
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
	if s.isBusy() {
		return false
	}
	a.announced = true
	return p.announceWork(d)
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
// unanswered. It ignores stuck handlers, renewals, and replies that are being
// retried.
func (s *consumer) isBusy() bool {
	for _, p := range s.partitions {
		if p.isWorking() || p.awaitedReplies() > s.replies.repeated(p) {
			return true
		}
	}
	return false
}

// isWorking reports whether a handler of the partition is running and not
// stuck. It ignores the deliveries that wait for a handler, because they cannot
// start before a handler ends.
func (p *consumerPartition) isWorking() bool {
	for i := range min(len(p.unsettled), p.consumer.opt.Handlers) {
		if !p.consumer.isStuck(&p.unsettled[i]) {
			return true
		}
	}
	return false
}

// isStuck reports whether the handler of a delivery has run for so long that it
// may never end. It uses the delivery's own lease, because while the consumer
// rejoins, s.settings has the broker's default lease instead of the group's.
func (s *consumer) isStuck(u *unsettled) bool {
	return u.started != 0 && s.now.Sub(u.started) >= stuckLeases*u.lease
}

// repeated counts the replies of p that are waiting to be retried.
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

// checkSuspect starts the possible poison message for which the consumer has
// reserved all its handlers, once it may run, or ends that reservation.
func (s *consumer) checkSuspect() {
	a := &s.suspect
	switch {
	case a.partition == nil:
		return
	case !a.handedOut && s.now.Sub(a.since) > s.settings.lease && s.hasLongHandler():
		// A slow handler has kept the suspect waiting for a lease. End the
		// reservation, so that other messages can run.
	case !a.handedOut && a.partition.owned && a.partition.canBeNext(a.seq) && !a.partition.hasLostHandler(a.seq):
		a.partition.scheduleHandOut()
		return
	case a.announced && s.isBusy():
		// This also applies to a suspect that a revoke has released before it
		// could run. The broker blames it for a crash until it has the NACK.
		return
	}
	*a = reservedSuspect{} // the suspect is settled, is no longer queued, or has to wait
	s.scheduleAllHandOuts()
}

// canBeNext reports whether a message is queued and may be handed out before
// the others.
func (p *consumerPartition) canBeNext(seq uint64) bool {
	i := p.queue.find(seq)
	return i == 0 || i > 0 && !p.consumer.opt.StrictOrder
}

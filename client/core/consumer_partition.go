package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// consumerPartition is one partition of a consumer's topic, whether the
// consumer owns it or not: a handler may still work on a message of an earlier
// ownership.
//
// An ownership begins with assign. It ends in one of two ways: by revoke, which
// waits for the handlers, or at once, when the membership is lost. In the
// second case it may be suspended instead (resume.go).
//
// Invariants: while the partition is not owned, queue is empty and, unless it
// is suspended, every delivery in unsettled is lost. unanswered counts the
// replies of the current ownership that are not finished. revoking and revoked
// imply owned. Lost deliveries are before all others in unsettled.
type consumerPartition struct {
	consumer *consumer
	number   uint16

	owned     bool
	epoch     uint64      // of the ownership
	revoking  bool        // a REVOKE has come
	notice    wire.Notice // that REVOKE
	revoked   bool        // EventRevoked is reported
	confirmed bool        // the application has confirmed it, while a reply was unanswered

	suspended bool    // it is not owned, but the ownership may be resumed
	kept      []reply // settlements to send when it is resumed
	resumedTo uint64  // the highest sequence that was here when it was resumed

	queue       deliveryQueue // deliveries that wait for a handler
	unsettled   []unsettled   // deliveries that are with the application, oldest first
	unanswered  int
	renewals    int // how many of unanswered are PROGRESS
	awaited     awaitedRedelivery
	serviceTime serviceTime

	handOutDue bool // it is in subscriber.toHandOut
}

// unsettled is a delivery that the application has and has not settled.
// Handlers work on the oldest ConsumerOptions.Handlers of these in each
// partition.
type unsettled struct {
	seq        uint64
	deliveryID uint64         // the application settles it by this id
	newestID   uint64         // the newest delivery of the message, which the result settles
	renewed    clock.Instant  // when its lease last began
	lease      clock.Duration // its length
	started    clock.Instant  // when its handler began; 0 while it waits for one
	bytes      uint32         // of its value

	generation    uint32 // consumer.generation when it was handed out
	brokerChanges uint32 // brokerIdentity.changes then
	topicID       uint16
	lost          bool // its ownership has ended
}

// assign begins an ownership. If the consumer owns the partition already, a
// revoke has timed out at the broker, and the old ownership ends here.
func (p *consumerPartition) assign(m *wire.Notice) {
	if p.resumes(m.OwnershipEpoch) {
		p.consumer.replyControl(m, wire.ControlOK)
		return
	}
	if p.owned {
		p.reportLost()
		for p.queue.len() > 0 { // the broker delivers these again, and counts no attempt
			p.dropQueued(0)
		}
		p.consumer.replies.open -= p.unanswered
		p.endOwnership()
	}
	p.owned, p.epoch = true, m.OwnershipEpoch
	p.consumer.event(Event{Kind: EventAssigned, Handle: p.consumer.handle, Partition: p.number, Epoch: p.epoch})
	p.consumer.replyControl(m, wire.ControlOK)
}

func (p *consumerPartition) endOwnership() {
	p.owned, p.revoking, p.revoked, p.confirmed = false, false, false, false
	p.suspended = false
	p.resumedTo = 0
	p.dropKept()
	p.unanswered, p.renewals = 0, 0
	p.queue = deliveryQueue{}
	p.awaited = awaitedRedelivery{}
	for i := range p.unsettled {
		p.unsettled[i].lost = true
	}
}

// awaitedReplies counts the unanswered replies that a handler may have to wait
// for. Renewals are not among them: if answers are slow, the next renewal is
// always sent before the last one is answered.
func (p *consumerPartition) awaitedReplies() int { return p.unanswered - p.renewals }

// reportLost reports an ownership that ends without a revoke.
func (p *consumerPartition) reportLost() {
	if p.owned && !p.revoked {
		p.consumer.event(Event{Kind: EventLost, Handle: p.consumer.handle, Partition: p.number, Epoch: p.epoch})
	}
}

// revoke begins to return the partition, because a REVOKE has come. It releases
// queued deliveries, and waits for those that the application has.
func (p *consumerPartition) revoke(m *wire.Notice) {
	if !p.owned || p.epoch != m.OwnershipEpoch || p.revoking {
		p.consumer.replyControl(m, wire.ControlStale)
		return
	}
	p.revoking, p.notice = true, *m
	if p.revoked {
		return // a stop is returning it already
	}
	p.releaseQueue() // what it awaits stays: a new leader may leave the partition here
	p.consumer.event(Event{Kind: EventRevoking, Handle: p.consumer.handle, Partition: p.number, Epoch: p.epoch})
	p.checkRevoke()
}

// checkRevoke continues a revoke once the application has no delivery of the
// partition and every reply is answered (C7).
func (p *consumerPartition) checkRevoke() {
	s := p.consumer
	if p.confirmed && p.unanswered == 0 {
		s.confirmRevoke(p.number, p.epoch)
		return
	}
	if !p.revoking || p.revoked || len(p.unsettled) > 0 || p.unanswered > 0 {
		return
	}
	p.reportRevoked()
	if !s.opt.ConfirmRevoke {
		s.confirmRevoke(p.number, p.epoch)
	}
}

func (p *consumerPartition) reportRevoked() {
	p.revoked = true
	p.consumer.event(Event{Kind: EventRevoked, Handle: p.consumer.handle, Partition: p.number, Epoch: p.epoch})
}

// confirmRevoke ends the ownership of a revoked partition. It executes
// InputConfirmRevoke. Without ConsumerOptions.ConfirmRevoke, checkRevoke calls
// it.
func (s *consumer) confirmRevoke(partition uint16, epoch uint64) {
	if int(partition) >= len(s.partitions) {
		return
	}
	p := s.partitions[partition]
	if !p.revoked || p.epoch != epoch {
		return
	}
	if p.unanswered > 0 { // a PULL has brought a delivery since, which was released
		p.confirmed = true
		return
	}
	revoking, notice := p.revoking, p.notice
	p.endOwnership()
	if revoking {
		s.replyControl(&notice, wire.ControlOK)
	}
	s.checkStop()
}

// releaseQueue releases every queued delivery.
func (p *consumerPartition) releaseQueue() {
	for p.queue.len() > 0 {
		p.settleQueued(0, SettleRelease)
	}
}

// settleQueued settles the i-th queued delivery without a handler.
func (p *consumerPartition) settleQueued(i int, how Settle) {
	d := p.queue.remove(i)
	p.consumer.credit.free(1, uint32(d.creditSize()))
	p.queueSettle(how, d.Sequence, d.DeliveryID).bytes = uint32(d.creditSize())
}

// dropQueued removes the i-th queued delivery without settling it.
func (p *consumerPartition) dropQueued(i int) {
	d := p.queue.remove(i)
	p.consumer.credit.free(1, uint32(d.creditSize()))
}

// dropExpired drops a queued delivery whose lease the broker refused to renew:
// the message comes again.
func (p *consumerPartition) dropExpired(r *reply) {
	if i := p.queue.find(r.seq); i >= 0 && p.queue.at(i).DeliveryID == r.deliveryID {
		p.dropQueued(i)
	}
}

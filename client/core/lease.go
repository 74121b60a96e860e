package core

import "github.com/mortarmq/mortarmq/clock"

// The broker delivers a message again when the lease of its delivery runs out.
// So the leases of queued deliveries, and of those that handlers work on, are
// renewed.
const (
	// A lease is renewed when 1/renewalsPerLease of it is over, so that two
	// renewals may fail.
	renewalsPerLease = 3
	// Every 1/checksPerLease of a lease a consumer checks which renewals are
	// due. A renewal may be that much late, and must still come within half a
	// lease: the broker's clock may be fast.
	checksPerLease = 12
	// renewalInterval is the shortest mean time between two renewals of a
	// consumer's queued deliveries. Where leases are short it bounds the credit
	// limit that the consumer asks for.
	renewalInterval = 2 * clock.Millisecond
)

// renewLeases renews the leases that are due.
func (s *consumer) renewLeases() {
	s.renewAt = s.now.Add(s.settings.shortestLease / checksPerLease)
	for _, p := range s.partitions {
		if !p.owned {
			continue
		}
		for i := range p.unsettled {
			u := &p.unsettled[i]
			if !u.lost && s.isRenewalDue(u.renewed, u.lease) && (i >= s.opt.Handlers || s.renewsHandler(u)) {
				u.renewed = s.now
				p.queueReply(replyProgress, u.seq, u.newestID)
			}
		}
		for i := range p.queue.len() {
			if d := p.queue.at(i); s.isRenewalDue(d.renewed, d.lease) {
				d.renewed = s.now
				p.queueReply(replyProgress, d.Sequence, d.DeliveryID)
			}
		}
	}
	s.replies.renewDelayed()
	s.scheduleAllHandOuts() // a suspect may have waited for a handler that is stuck now
}

func (s *consumer) isRenewalDue(leaseBegan clock.Instant, lease clock.Duration) bool {
	return s.now.Sub(leaseBegan) >= lease/renewalsPerLease
}

// renewsHandler reports whether to renew the lease of a delivery that a handler
// works on.
func (s *consumer) renewsHandler(u *unsettled) bool {
	return !s.opt.NoRenew && (s.opt.HandlerMax == 0 || s.now.Sub(u.started) < s.opt.HandlerMax)
}

// renewDelayed renews the leases of deliveries whose settlement is being
// repeated, because the broker refuses it for now.
func (q *replyQueue) renewDelayed() {
	for i := range q.delayed {
		r := q.at(q.delayed[i].index)
		if r.kind == replySettle && r.isOwned() && q.consumer.isRenewalDue(r.renewed, q.consumer.settings.shortestLease) {
			r.renewed = q.consumer.now
			r.partition.queueReply(replyProgress, r.seq, r.deliveryID)
		}
	}
}

package core

import "github.com/mortarmq/mortarmq/clock"

// serviceTime measures how long the handlers of a partition take per message,
// all of them together. That is the time from one settlement to the next while
// there is work.
//
// Messages that are settled at the same instant share the time since the
// settlement before.
type serviceTime struct {
	known      bool
	perMessage clock.Duration // moving average

	lastSettled clock.Instant // when something was last settled, or when work began
	settledThen int           // how many messages were settled at that instant
	workedSince clock.Instant // when the work on those began
}

// begin records that the handlers get work after they had none.
func (t *serviceTime) begin(now clock.Instant) {
	t.update()
	t.workedSince, t.lastSettled, t.settledThen = now, now, 0
}

// settled records the end of one message.
func (t *serviceTime) settled(now clock.Instant) {
	if now > t.lastSettled {
		t.update()
		t.workedSince, t.lastSettled, t.settledThen = t.lastSettled, now, 0
	}
	t.settledThen++
}

// update adds the last instant's settlements to the average.
func (t *serviceTime) update() {
	if t.settledThen == 0 {
		return
	}
	sample := t.lastSettled.Sub(t.workedSince) / clock.Duration(t.settledThen)
	if !t.known {
		t.known, t.perMessage = true, sample
		return
	}
	t.perMessage += (sample - t.perMessage) / 4
}

// noSettlementSince returns since when the partition's handlers have worked
// without settling anything. The application must have a delivery.
func (p *consumerPartition) noSettlementSince() clock.Instant {
	return max(p.unsettled[0].started, p.serviceTime.lastSettled)
}

const (
	// unmeasuredMax is how many messages are requested for each handler before
	// the service time is known.
	unmeasuredMax = 8
	// handOutAhead is how much work is handed out in advance, so that a handler
	// need not wait for the next turn.
	handOutAhead = 5 * clock.Millisecond
)

// handOutMax returns how many deliveries of the partition may be with the
// application.
func (p *consumerPartition) handOutMax() int {
	s := p.consumer
	if !p.serviceTime.known {
		return s.opt.Handlers
	}
	n := s.opt.HandOut
	if p.serviceTime.perMessage > 0 {
		n = min(n, s.opt.Handlers+int(handOutAhead/p.serviceTime.perMessage))
	}
	return n
}

// startableMax returns how many deliveries of the partition the handlers can
// start before their leases need renewal.
func (p *consumerPartition) startableMax() int64 {
	s := p.consumer
	handlers := int64(s.opt.Handlers)
	perMessage := p.serviceTime.perMessage
	if len(p.unsettled) > 0 {
		perMessage = max(perMessage, s.now.Sub(p.noSettlementSince())/clock.Duration(s.opt.Handlers))
	}
	n := int64(1 << 16)
	if perMessage > 0 {
		n = int64(s.settings.lease / renewalsPerLease / perMessage)
	}
	if !p.serviceTime.known {
		n = min(n, handlers*unmeasuredMax)
	}
	return handlers + n
}

// queuedAgain counts queued deliveries on whose message a handler of a lost
// ownership still works. They take no room, because they need no other handler.
func (p *consumerPartition) queuedAgain() int {
	n := 0
	for i := range p.unsettled {
		u := &p.unsettled[i]
		if !u.lost {
			break // the lost ones are the oldest
		}
		if p.queue.find(u.seq) >= 0 && p.hasLostHandler(u.seq) {
			n++
		}
	}
	return n
}

// room returns how many messages a PULL may bring. All of them may be of one
// partition, so the partition with the most room counts. A partition has room
// when it is half empty; otherwise each settled message would cause a PULL.
func (s *consumer) room() int64 {
	room := int64(0)
	for _, p := range s.partitions {
		if !p.owned || p.revoking {
			continue
		}
		n, held := p.startableMax(), int64(len(p.unsettled)+p.queue.len()-p.queuedAgain())
		if held <= n/2 {
			room = max(room, n-held)
		} else if p.awaited.seq != 0 && p.queue.find(p.awaited.seq) < 0 {
			room = max(room, 1) // the queue waits for that one
		}
		if room >= s.credit.limit.count {
			break
		}
	}
	return room
}

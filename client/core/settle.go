package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// settle executes InputSettle: the application has finished a delivery.
func (s *consumer) settle(in *Input) {
	if int(in.Partition) >= len(s.partitions) {
		return
	}
	p := s.partitions[in.Partition]
	for i := range p.unsettled {
		if p.unsettled[i].deliveryID == in.Delivery {
			p.settle(i, in)
			return
		}
	}
}

// settle finishes the i-th unsettled delivery.
func (p *consumerPartition) settle(i int, in *Input) {
	s := p.consumer
	u := p.unsettled[i]
	p.unsettled = append(p.unsettled[:i], p.unsettled[i+1:]...)
	p.serviceTime.settled(s.now)
	for j := range min(len(p.unsettled), s.opt.Handlers) {
		if next := &p.unsettled[j]; next.started == 0 {
			next.started = s.now
		}
	}
	if u.generation == s.generation {
		s.credit.free(1, u.bytes)
	}
	if u.lost {
		s.out.Settled = append(s.out.Settled, Settled{Consumer: s.handle, Partition: p.number, Settle: in.Settle, Lost: true,
			Sequence: u.seq, DeliveryID: u.newestID, Given: u.deliveryID})
		p.lostHandlerEnded(&u, in.Settle == SettleAck)
	} else {
		p.replySettled(&u, in)
	}
	p.scheduleHandOut()
	if s.now.Sub(u.started) > s.settings.lease {
		s.scheduleAllHandOuts() // a suspect may have waited for this long handler
	}
	p.checkRevoke()
	s.checkStop()
}

// replySettled queues the ACK or NACK for a delivery that the application
// settled.
func (p *consumerPartition) replySettled(u *unsettled, in *Input) {
	how := in.Settle
	if how == SettleDrop {
		how = SettleRelease
	}
	var r *reply
	if s := p.consumer; p.suspended {
		p.kept = append(p.kept, reply{consumer: s, partition: p, epoch: p.epoch, settle: how, topicID: s.topicID, seq: u.seq, deliveryID: u.newestID})
		r = &p.kept[len(p.kept)-1]
	} else {
		r = p.queueSettle(how, u.seq, u.newestID)
	}
	r.givenID, r.bytes = u.deliveryID, u.bytes
	r.text = in.Value[:min(len(in.Value), wire.MaxNackText)]
	if in.HasDelay && (how == SettleRetry || how == SettleRelease) {
		r.hasDelay, r.delayMillis = true, uint32(min(max(in.Delay.Millis(), 0), delayMillisMax))
	}
	if p.consumer.opt.StrictOrder {
		p.awaitRedelivery(r)
	}
}

// delayMillisMax is the longest delay of a NACK: 24 h. The broker cuts longer
// ones.
const delayMillisMax = 24 * 3600 * 1000

// queueSettle queues an ACK or NACK. The reply is valid until the next one is
// added.
func (p *consumerPartition) queueSettle(how Settle, seq, deliveryID uint64) *reply {
	r := p.queueReply(replySettle, seq, deliveryID)
	r.settle, r.topicID = how, p.consumer.topicID
	return r
}

// queueReply queues a reply to a delivery of the current ownership.
func (p *consumerPartition) queueReply(kind replyKind, seq, deliveryID uint64) *reply {
	r := p.consumer.replies.add(kind)
	r.partition, r.epoch, r.seq, r.deliveryID = p, p.epoch, seq, deliveryID
	p.unanswered++
	if kind == replyProgress {
		p.renewals++
	}
	return r
}

// awaitedRedelivery is a message that was released or retried under
// StrictOrder. Its partition hands out no other message before it comes again.
// seq is 0 if there is none.
type awaitedRedelivery struct {
	seq      uint64
	until    clock.Instant // when the partition stops waiting
	failures int           // how often it was retried
}

// redeliveryGrace is how long a redelivery that is due may take to arrive.
const redeliveryGrace = 10 * clock.Second

// awaitRedelivery makes a strictly ordered partition wait for the message that
// r returns to the broker. The message may become a dead letter instead, which
// the broker does not report. So there is no wait after the last attempt, as
// far as this consumer can count them, and any other wait ends after the
// longest backoff.
func (p *consumerPartition) awaitRedelivery(r *reply) {
	s := p.consumer
	if p.awaited.seq != r.seq {
		p.awaited = awaitedRedelivery{}
	}
	if r.settle != SettleRetry && r.settle != SettleRelease {
		p.awaited = awaitedRedelivery{}
		return
	}
	if r.settle == SettleRetry {
		p.awaited.failures++
	}
	if p.awaited.failures >= s.settings.attemptsMax {
		p.awaited = awaitedRedelivery{}
		return
	}
	wait := s.opt.RetryBackoffMax + s.opt.RetryBackoffMax/4
	if r.hasDelay {
		wait = clock.Duration(r.delayMillis) * clock.Millisecond
	}
	p.awaited.seq, p.awaited.until = r.seq, s.now.Add(wait+redeliveryGrace)
}

// progress executes InputProgress: it renews the lease of a delivery that the
// application has.
func (s *consumer) progress(in *Input) {
	if int(in.Partition) >= len(s.partitions) {
		return
	}
	p := s.partitions[in.Partition]
	for i := range p.unsettled {
		if u := &p.unsettled[i]; u.deliveryID == in.Delivery && !u.lost && p.owned {
			u.renewed = s.now
			p.queueReply(replyProgress, u.seq, u.newestID)
			return
		}
	}
}

// report adds the outcome of a settlement to the effects, and records whether
// the broker knows that the message was handled. lost says that the outcome
// is not known.
func (q *replyQueue) report(r *reply, code wire.Code, lost bool) {
	if r.kind != replySettle {
		return
	}
	q.recordHandled(r, !lost && code == wire.CodeOK)
	s := q.consumer
	s.out.Settled = append(s.out.Settled, Settled{Consumer: s.handle, Partition: r.partition.number, Settle: r.settle, Lost: lost,
		Code: code, Sequence: r.seq, DeliveryID: r.deliveryID, Given: r.givenID, OwnershipEpoch: r.epoch})
}

package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
)

// consumerPartition runs the handlers of a Consumer for one partition, in as
// many goroutines as PartitionHandlers allows. A goroutine ends when nothing
// waits.
//
// It stays when the partition is not owned any more, because a handler of the
// last ownership may still be running. Consumer.mu guards it.
type consumerPartition struct {
	consumer *Consumer
	number   uint16

	queue      []*Delivery // those that wait, from head on
	head       int
	goroutines int
	handled    []*Delivery // those that handlers are working on, oldest first

	owned      bool
	onAssigned int             // calls of OnAssigned that have not returned; no handler begins before
	ctx        context.Context // of the handlers of this ownership; nil without one
	cancel     context.CancelCauseFunc
}

// partition returns a partition by its number.
func (s *Consumer) partition(number uint16) *consumerPartition {
	p := s.partitions[number]
	if p == nil {
		p = &consumerPartition{consumer: s, number: number}
		s.partitions[number] = p
	}
	return p
}

// assigned begins an ownership.
func (p *consumerPartition) assigned() {
	s := p.consumer
	p.owned = true
	p.ctx, p.cancel = context.WithCancelCause(s.handlersCtx)
	if s.opt.OnAssigned == nil {
		return
	}
	p.onAssigned++
	s.callbacks.add(func() {
		defer func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			p.onAssigned--
			for range s.opt.PartitionHandlers {
				p.startHandler()
			}
		}()
		s.opt.OnAssigned(p.number)
	})
}

// revoked ends an ownership whose handlers have returned. Without OnRevoked the
// core has confirmed that by itself.
func (p *consumerPartition) revoked(epoch uint64) {
	s := p.consumer
	p.endOwnership(errRevoked)
	if s.opt.OnRevoked == nil {
		return
	}
	s.callbacks.add(func() {
		defer s.c.inbox.post(&core.Input{Kind: core.InputConfirmRevoke, Handle: s.handle, Partition: p.number, Ref: epoch})
		s.opt.OnRevoked(p.number)
	})
}

// lost ends an ownership whose handlers may still be running.
func (p *consumerPartition) lost() {
	s := p.consumer
	p.dropWaiting()
	p.endOwnership(errLost)
	if s.opt.OnLost != nil {
		s.callbacks.add(func() { s.opt.OnLost(p.number) })
	}
}

func (p *consumerPartition) endOwnership(cause error) {
	p.owned = false
	if p.cancel != nil {
		p.cancel(cause)
		p.ctx, p.cancel = nil, nil
	}
}

var (
	errRevoked = errors.New("mortarmq: the partition was revoked")
	errLost    = errors.New("mortarmq: the partition was lost, its messages are delivered again")
)

// dropWaiting returns the messages to the broker that wait for a handler.
func (p *consumerPartition) dropWaiting() {
	for _, d := range p.queue[p.head:] {
		d.settle(core.SettleDrop, nil, nil)
	}
	clear(p.queue)
	p.queue, p.head = p.queue[:0], 0
}

// deliverMessages passes deliveries to their consumers. The deliveries of a
// turn share an allocation. The loop calls it.
func (c *Client) deliverMessages(all []core.Delivery) {
	out := make([]Delivery, len(all))
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].Consumer == all[0].Consumer {
			n++
		}
		if s, ok := c.runner(all[0].Consumer).(*Consumer); ok {
			s.deliver(all[:n], out[:n])
		}
		all, out = all[n:], out[n:]
	}
}

// deliver queues deliveries for handlers. out is memory for them.
func (s *Consumer) deliver(in []core.Delivery, out []Delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range in {
		d := &in[i]
		p := s.partition(d.Partition)
		out[i] = Delivery{Partition: d.Partition, Sequence: d.Sequence, Attempt: int(d.Attempt), Redelivered: d.Redelivered, FromDLQ: d.FromDLQ,
			Time: timeOf(d.Time), ProducerID: d.ProducerID, ProducerSeq: d.ProducerSeq, Key: d.Key, Value: d.Value, Priority: d.Priority,
			headers: d.Headers, consumer: s, id: d.DeliveryID, ctx: p.ctx}
		if s.paused || s.stopping || s.isEnded || p.ctx == nil {
			out[i].settle(core.SettleDrop, nil, nil)
			continue
		}
		p.queue = append(p.queue, &out[i])
		p.startHandler()
	}
}

// timeOf returns a time given in Unix milliseconds, or the zero time for 0.
func timeOf(millis uint64) time.Time {
	if millis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(millis))
}

// startHandler starts a goroutine if a message waits that no other goroutine is
// about to take, and another handler may run.
func (p *consumerPartition) startHandler() {
	aboutToTake := p.goroutines - len(p.handled)
	if p.goroutines < p.consumer.opt.PartitionHandlers && aboutToTake < len(p.queue)-p.head && p.onAssigned == 0 && p.consumer.handler != nil {
		p.goroutines++
		go p.runHandlers()
	}
}

// runHandlers handles the messages that wait.
func (p *consumerPartition) runHandlers() {
	var d *Delivery
	finished := false
	defer func() {
		if finished {
			return
		}
		// The handler has ended this goroutine with runtime.Goexit.
		p.consumer.mu.Lock()
		p.goroutines--
		p.removeHandled(d)
		p.startHandler()
		p.consumer.mu.Unlock()
	}()
	for {
		if d = p.next(d); d == nil {
			finished = true
			return
		}
		p.consumer.callHandler(d, d.finish)
	}
}

// next returns the next delivery for a goroutine that has handled done, which
// is nil at first. If it returns nil, the goroutine has to end.
func (p *consumerPartition) next(done *Delivery) *Delivery {
	p.consumer.mu.Lock()
	defer p.consumer.mu.Unlock()
	p.removeHandled(done)
	if p.head == len(p.queue) {
		p.queue, p.head = p.queue[:0], 0
		p.goroutines--
		return nil
	}
	d := p.queue[p.head]
	p.queue[p.head] = nil
	if p.head++; 2*p.head > len(p.queue) {
		// Otherwise a queue that never empties would grow for ever.
		p.queue, p.head = slices.Delete(p.queue, 0, p.head), 0
	}
	d.started = clock.Instant(p.consumer.c.turnAt.Load())
	p.handled = append(p.handled, d)
	return d
}

// removeHandled removes a delivery from handled. d may be nil.
func (p *consumerPartition) removeHandled(d *Delivery) {
	if len(p.handled) == 1 && p.handled[0] == d { // the usual case
		p.handled[0] = nil
		p.handled = p.handled[:0]
		return
	}
	if i := slices.Index(p.handled, d); i >= 0 {
		p.handled = slices.Delete(p.handled, i, i+1)
	}
}

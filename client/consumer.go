package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/wire"
)

// Consumer is a member of a group. The group's members share the partitions of
// a topic. The methods of a Consumer may be called from any goroutine.
type Consumer struct {
	c         *Client
	opt       ConsumerOptions
	handle    core.Handle
	topic     string
	group     string
	callbacks callbackQueue // OnAssigned, OnRevoked, OnLost and OnTrouble

	joined      chan struct{} // closed by the first membership, or by the end
	ended       chan struct{} // closed by the end, after the last callback
	handlersCtx context.Context
	cancel      context.CancelCauseFunc // ends handlersCtx, and so the context of every handler

	mu         sync.Mutex
	handler    Handler
	running    bool // Run was called
	paused     bool
	stopping   bool
	isJoined   bool // joined is closed
	isEnded    bool
	endErr     error // why it has ended; nil after a stop
	inTrouble  bool  // a call of OnTrouble waits or runs
	partitions map[uint16]*consumerPartition
}

// Handler handles a message. If it returns nil, the message is acknowledged. If
// it returns an error or panics, the broker delivers the message again after a
// backoff. Reject, Release, ReleaseAfter and RetryAfter return errors that say
// otherwise.
//
// ctx ends when the message will be delivered elsewhere, because the partition
// was lost, or when a stop has waited for ConsumerOptions.StopGrace. A new
// leader does not end it: see ConsumerOptions.ResumeWithin.
type Handler func(ctx context.Context, d *Delivery) error

// Consumer joins a group that reads a topic. Topic and group are created if
// they do not exist, unless opt says otherwise. The consumer gets no messages
// before Run.
func (c *Client) Consumer(ctx context.Context, topic, group string, opt ConsumerOptions) (*Consumer, error) {
	if err := opt.Validate(); err != nil {
		return nil, err
	}
	s := &Consumer{c: c, opt: opt.withDefaults(), handle: c.newHandle(), topic: topic, group: group,
		joined: make(chan struct{}), ended: make(chan struct{}), partitions: map[uint16]*consumerPartition{}}
	s.handlersCtx, s.cancel = context.WithCancelCause(context.Background())
	c.mu.Lock()
	c.consumers[s.handle] = s
	c.mu.Unlock()
	in := core.Input{Kind: core.InputConsumer, Handle: s.handle, Topic: topic, Group: group, Consumer: s.opt.core()}
	if !c.inbox.post(&in) {
		s.end(&Error{Op: wire.OpSub, cause: ErrClosed})
	}
	select {
	case <-s.joined:
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.isEnded {
			return nil, s.endErr
		}
		return s, nil
	case <-ctx.Done():
		s.beginStop()
		return nil, contextEnded(ctx, "joining group "+group)
	}
}

// Topic returns the topic's name.
func (s *Consumer) Topic() string { return s.topic }

// Group returns the group's name.
func (s *Consumer) Group() string { return s.group }

// Assigned returns the partitions that this member owns now, in rising order.
func (s *Consumer) Assigned() []uint16 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []uint16
	for n, p := range s.partitions { // order-free: sorted below
		if p.owned {
			all = append(all, n)
		}
	}
	slices.Sort(all)
	return all
}

// ConsumerStats is what a Consumer is working on.
type ConsumerStats struct {
	// Running is how many handlers are running.
	Running int
	// Waiting is how many messages wait for a handler of this Consumer to
	// return. The Client may hold more.
	Waiting int
	// OldestRunning is how long the oldest of the handlers has been running, 0
	// if there is none. It keeps growing for a handler that never returns.
	OldestRunning time.Duration
	// OldestPartition and OldestSequence name the message of that handler.
	OldestPartition uint16
	OldestSequence  uint64
}

// Stats returns what the consumer is working on now.
func (s *Consumer) Stats() ConsumerStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	var st ConsumerStats
	var oldest *Delivery
	for _, p := range s.partitions { // order-free: sums, and the oldest
		st.Running += len(p.handled)
		st.Waiting += len(p.queue) - p.head
		for _, d := range p.handled {
			if oldest == nil || d.started < oldest.started {
				oldest = d
			}
		}
	}
	if oldest != nil {
		st.OldestRunning = time.Duration(s.c.clock.Read().Mono.Sub(oldest.started))
		st.OldestPartition, st.OldestSequence = oldest.Partition, oldest.Sequence
	}
	return st
}

// Run calls handler for each message, and returns when the consumer has ended:
//
//   - after Stop, with nil;
//   - after the end of ctx, with its error. Run stops the consumer then;
//   - after a refusal by the broker that cannot be repeated, with an *Error;
//   - after Client.Close, with ErrClosed.
//
// A stop begins no more handlers, waits for those that are running, and leaves
// the group. Handlers of different partitions run at the same time. A Consumer
// runs once: a second call returns ErrRunning.
func (s *Consumer) Run(ctx context.Context, handler Handler) error {
	s.mu.Lock()
	if s.running {
		s.mu.Unlock()
		return ErrRunning
	}
	s.running, s.handler = true, handler
	paused := s.paused
	s.mu.Unlock()
	if !paused {
		s.post(core.InputResume)
	}
	var err error
	select {
	case <-s.ended:
	case <-ctx.Done():
		err = context.Cause(ctx)
		s.beginStop()
		<-s.ended
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endErr != nil {
		return s.endErr
	}
	return err
}

// Stop stops the consumer and waits until it has left its group. Run then
// returns nil. If ctx ends before, the contexts of the running handlers end,
// and Stop returns the context's error. The consumer leaves when its handlers
// have returned.
//
// A handler, OnAssigned, OnRevoked and OnLost must not call Stop, because Stop
// would wait for them. They can end the context of Run instead.
func (s *Consumer) Stop(ctx context.Context) error {
	s.beginStop()
	select {
	case <-s.ended:
		return nil
	case <-ctx.Done():
		s.cancel(context.Cause(ctx))
		return contextEnded(ctx, "stopping the consumer")
	}
}

// beginStop begins no more handlers. The core leaves the group when those that
// are running have returned.
func (s *Consumer) beginStop() {
	s.mu.Lock()
	if s.stopping || s.isEnded {
		s.mu.Unlock()
		return
	}
	s.stopping = true
	s.dropWaiting()
	s.post(core.InputStopConsumer)
	s.mu.Unlock()
	grace := time.AfterFunc(s.opt.StopGrace, func() { s.cancel(errStopGrace) })
	context.AfterFunc(s.handlersCtx, func() { grace.Stop() })
}

var errStopGrace = errors.New("mortarmq: the consumer is stopping and its grace is over")

// Pause takes no more messages until Resume. Running handlers continue.
// Messages that wait for a handler go back to the broker, which counts no
// attempt for them. With StrictOrder the consumer keeps them.
func (s *Consumer) Pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = true
	s.dropWaiting()
	s.post(core.InputPause)
}

// Resume ends a Pause.
func (s *Consumer) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = false
	if s.running {
		s.post(core.InputResume)
	}
}

func (s *Consumer) post(kind core.InputKind) {
	s.c.inbox.post(&core.Input{Kind: kind, Handle: s.handle})
}

// dropWaiting returns every message to the broker that waits for a handler.
func (s *Consumer) dropWaiting() {
	for _, p := range s.partitions { // order-free: partitions do not depend on each other
		p.dropWaiting()
	}
}

// end ends the consumer. The loop calls it, or Client.Consumer if the loop has
// not seen the consumer.
func (s *Consumer) end(err error) {
	s.c.mu.Lock()
	delete(s.c.consumers, s.handle)
	s.c.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isEnded {
		return
	}
	s.isEnded, s.endErr = true, err
	s.dropWaiting()
	s.setJoined()
	if s.opt.OnAssigned != nil || s.opt.OnRevoked != nil || s.opt.OnLost != nil || s.opt.OnTrouble != nil {
		s.callbacks.add(func() { close(s.ended) }) // after the callbacks before it
	} else {
		close(s.ended)
	}
	if err == nil {
		err = ErrClosed
	}
	s.cancel(err)
}

func (s *Consumer) setJoined() {
	if !s.isJoined {
		s.isJoined = true
		close(s.joined)
	}
}

// onEvent handles an event of the core. The loop calls it.
func (s *Consumer) onEvent(e *core.Event) {
	switch e.Kind {
	case core.EventConsumerFailed:
		s.end(fromCore(&e.Err))
		return
	case core.EventStopped:
		s.end(nil)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch e.Kind {
	case core.EventJoined:
		s.setJoined()
	case core.EventAssigned:
		s.partition(e.Partition).assigned()
	case core.EventRevoking, core.EventSuspended:
		s.partition(e.Partition).dropWaiting()
	case core.EventRevoked:
		s.partition(e.Partition).revoked(e.Epoch)
	case core.EventLost:
		s.partition(e.Partition).lost()
	case core.EventConsumerTrouble:
		if s.opt.OnTrouble != nil && !s.inTrouble {
			s.inTrouble = true
			err := fromCore(&e.Err)
			s.callbacks.add(func() {
				defer func() {
					s.mu.Lock()
					defer s.mu.Unlock()
					s.inTrouble = false
				}()
				s.opt.OnTrouble(err)
			})
		}
	}
}

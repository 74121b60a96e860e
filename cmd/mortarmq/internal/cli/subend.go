package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// endPollInterval is the pause between two checks of --until-end.
const endPollInterval = 100 * time.Millisecond

// watchEnd returns a function that stops the sub when its group has settled all
// messages that the topic has now. It asks the admin port: a consumer is not
// told what other members settle, or what waits for its next delivery.
func (s *subscriber) watchEnd(ctx context.Context) (func(), error) {
	a, err := s.c.adminClient(ctx)
	if err != nil {
		return nil, err
	}
	start, err := a.Group(ctx, s.o.group)
	if err == nil && start.Topic != s.c.args[0] {
		err = usagef("--admin and --addr name different brokers")
	}
	if err != nil {
		return nil, fmt.Errorf("--until-end: %w", s.c.adminError(err))
	}
	return func() {
		for g, reported := start, false; !reached(g.Items, start.Items); {
			if sleepUntil(ctx, time.Now().Add(endPollInterval)) != nil {
				return
			}
			if g, err = a.Group(ctx, s.o.group); err != nil && !reported && ctx.Err() == nil {
				s.c.notef("--until-end: %s, trying again", errorText(err))
			}
			reported = err != nil
		}
		s.stop()
	}, nil
}

// reached reports whether a group has settled every message that its partitions
// had at the start.
func reached(now, start []api.GroupPartition) bool {
	for i, p := range now {
		if p.Lag > 0 && i < len(start) && p.Floor < start[i].LastSeq {
			return false
		}
	}
	return len(now) > 0
}

// watchIdle stops the sub when it has been idle for --max-wait. If there is no
// connection then, the topic may still have messages, so that is an error.
func (s *subscriber) watchIdle(ctx context.Context) {
	for wait := s.o.maxWait; sleepUntil(ctx, time.Now().Add(wait)) == nil; {
		s.mu.Lock()
		if wait = s.o.maxWait; s.reserved == s.settled {
			wait -= time.Since(s.lastHandled)
		}
		if wait <= 0 {
			if s.c.lost.Load() && s.failed == nil {
				s.failed = noBrokerError{errors.New("--max-wait has passed, and there is no connection to a broker")}
			}
			s.stop()
		}
		s.mu.Unlock()
	}
}

// consume runs the consumer until ctx ends, by an interrupt or by s.stop.
func (s *subscriber) consume(ctx context.Context, consumer *client.Consumer) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer s.stop()
	if s.o.untilEnd {
		if watch, err := s.watchEnd(ctx); err == nil {
			watchers.Go(watch)
		} else {
			s.failed = err
			s.stop() // Run leaves the group
		}
	}
	if s.lastHandled = time.Now(); s.o.maxWait > 0 {
		watchers.Go(func() { s.watchIdle(ctx) })
	}
	watchers.Go(func() { s.watchSpare(ctx, consumer) })
	if s.o.parallel == 0 {
		return consumer.Run(ctx, s.handle)
	}
	// The client bounds the handlers of each partition, and slots those of all.
	slots := make(chan struct{}, s.o.parallel)
	return consumer.Run(ctx, func(handling context.Context, d *client.Delivery) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		if err := cmp.Or(ctx.Err(), handling.Err()); err != nil {
			return client.Release(err)
		}
		return s.handle(handling, d)
	})
}

package service

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// producer is a client.Producer, and a user of its client's entry.
type producer struct {
	*client.Producer
	client *entry[*client.Client]
	// refusal is the last one that held its messages back for long, or nil.
	refusal *atomic.Pointer[refusal]
}

type refusal struct {
	code wire.Code
	at   time.Time
}

func (s *Service) openProducer(k key) (producer, error) {
	ctx, cancel := context.WithTimeout(s.closing, s.openTimeout())
	defer cancel()
	last := new(atomic.Pointer[refusal])
	options := client.ProducerOptions{MustExist: true, OnWait: func(reason error) {
		code, _ := client.CodeOf(reason)
		last.Store(&refusal{code, time.Now()})
	}}
	for again := true; ; again = false {
		c, err := s.clients.acquire(ctx, key{k.token, forPublishing})
		if err != nil {
			return producer{}, err
		}
		p, err := c.value.Producer(ctx, k.name, options)
		if err == nil {
			return producer{p, c, last}, nil
		}
		refused := s.dropIfRefused(c, err)
		s.clients.release(c)
		if !refused || !again {
			return producer{}, err
		}
	}
}

// closeProducer gives up the messages for which no request waits any more.
func (s *Service) closeProducer(p producer) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.Close(ended) // their callers were told that the outcome is unknown
	s.clients.release(p.client)
}

// withProducer calls use with the caller's producer for a topic.
func (c Caller) withProducer(ctx context.Context, topic string, use func(*entry[producer]) error) error {
	for again := true; ; again = false {
		e, err := c.producers.acquire(ctx, key{c.Token, topic})
		if err != nil {
			return err
		}
		err = use(e)
		if err != nil && errors.Is(err, client.ErrUnauthorized) {
			c.producers.drop(e)
		}
		refused := c.dropIfRefused(e.value.client, err)
		c.producers.release(e)
		if !refused || !again {
			return err
		}
	}
}

// Publish stores a message in a topic that exists.
func (c Caller) Publish(ctx context.Context, topic string, m client.Message) (r client.Result, err error) {
	ctx, cancel := c.hold(ctx)
	defer cancel()
	err = c.withProducer(ctx, topic, func(e *entry[producer]) (err error) {
		r, err = e.value.Publish(ctx, m)
		return err
	})
	return r, err
}

// Outcome is what became of one message of several.
type Outcome struct {
	client.Result
	Err error
}

// errUnanswered is the outcome of a message until it has one.
var errUnanswered = &client.Error{Message: "the broker has not answered in time", Unknown: true}

// PublishAll stores messages in their order, and returns an outcome for each.
// It returns an error instead if all have failed for one reason that is not
// their own.
func (c Caller) PublishAll(ctx context.Context, topic string, messages []client.Message) (outcomes []Outcome, err error) {
	ctx, cancel := c.hold(ctx)
	defer cancel()
	err = c.withProducer(ctx, topic, func(e *entry[producer]) error {
		var answered bool
		if outcomes, answered = publishAll(ctx, e.value.Producer, messages); !answered {
			c.producers.drop(e) // or it would go on trying for ever
			c.explainSilence(e.value, outcomes)
		}
		return commonError(len(outcomes), func(i int) error { return outcomes[i].Err })
	})
	return outcomes, err
}

// explainSilence gives the messages without an answer the code of a recent
// refusal, such as a quota or a full disk.
func (s *Service) explainSilence(p producer, outcomes []Outcome) {
	last := p.refusal.Load()
	if last == nil || time.Since(last.at) > 2*s.options.Hold {
		return
	}
	for i := range outcomes {
		if outcomes[i].Err == error(errUnanswered) {
			outcomes[i].Err = &client.Error{Code: last.code, Unknown: true}
		}
	}
}

func publishAll(ctx context.Context, p *client.Producer, messages []client.Message) (_ []Outcome, answered bool) {
	var mu sync.Mutex
	outcomes := make([]Outcome, len(messages))
	for i := range outcomes {
		outcomes[i].Err = errUnanswered
	}
	open := len(messages)
	done := make(chan struct{})

	for i, m := range messages {
		record := func(r client.Result, err error) {
			mu.Lock()
			defer mu.Unlock()
			outcomes[i] = Outcome{r, err}
			if open--; open == 0 {
				close(done)
			}
		}
		if err := p.PublishAsync(ctx, m, record); err != nil {
			record(client.Result{}, err)
		}
	}
	if len(messages) == 0 || wait(ctx, done) {
		return outcomes, true
	}
	mu.Lock()
	defer mu.Unlock()
	return append([]Outcome(nil), outcomes...), false
}

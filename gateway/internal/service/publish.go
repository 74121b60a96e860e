package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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
	// refusal is the last lasting refusal by the broker, or nil.
	refusal *atomic.Pointer[refusal]
}

type refusal struct {
	code    wire.Code
	message string // names the limit, or is ""
	at      time.Time
}

func (s *Service) openProducer(k key) (producer, error) {
	ctx, cancel := context.WithTimeout(s.closing, s.openTimeout())
	defer cancel()
	last := new(atomic.Pointer[refusal])
	options := client.ProducerOptions{MustExist: true, OnWait: func(reason error) {
		if e, ok := errors.AsType[*client.Error](reason); ok {
			last.Store(&refusal{e.Code, e.Message, time.Now()})
		}
	}}
	for again := true; ; again = false {
		c, err := s.clients.acquire(ctx, key{k.token, forPublishing})
		if err != nil {
			return producer{}, err
		}
		p, err := c.value.Producer(ctx, strings.TrimSuffix(k.name, quotaSuffix), options)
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

// quotaSuffix ends the cache key of a topic's second producer. That one sends
// the messages that count towards max_delayed, max_message_ids or the limit of
// names. A producer keeps the order, so a message that waits for such a quota
// would block all others. No topic's name has this character.
const quotaSuffix = "\x00"

func usesQuota(m client.Message) bool {
	return m.Delay > 0 || !m.At.IsZero() || m.Name != "" || m.ID != "" && !m.RetryID
}

// withProducer calls use with one of the caller's producers for a topic.
func (c Caller) withProducer(ctx context.Context, topic string, needsQuota bool, use func(*entry[producer]) error) error {
	if strings.HasSuffix(topic, quotaSuffix) {
		return Invalid("the name of the topic has a control character")
	}
	if needsQuota {
		topic += quotaSuffix
	}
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
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	err = c.withProducer(ctx, topic, usesQuota(m), func(e *entry[producer]) (err error) {
		if r, err = e.value.Publish(ctx, m); err == nil {
			c.publishes.note()
		}
		return c.explain(ctx, e.value, err)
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
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	err = c.withProducer(ctx, topic, slices.ContainsFunc(messages, usesQuota), func(e *entry[producer]) error {
		var answered bool
		if outcomes, answered = publishAll(ctx, e.value.Producer, messages, &c.publishes); !answered {
			c.producers.drop(e) // or it would go on trying for ever
		}
		for i := range outcomes {
			outcomes[i].Err = c.explain(ctx, e.value, outcomes[i].Err)
		}
		return commonError(len(outcomes), func(i int) error { return outcomes[i].Err })
	})
	return outcomes, err
}

// ErrShortWait is the cause of a context's end if the caller has asked to wait
// less than the service would.
var ErrShortWait = fmt.Errorf("the caller's wait is over: %w", context.DeadlineExceeded)

// explain returns the reason for a publish that has timed out, and any other
// outcome as it is. Only the oldest message of a partition is refused with the
// reason, such as a rate limit or a full disk. Those behind it just wait.
func (s *Service) explain(ctx context.Context, p producer, err error) error {
	if err != error(errUnanswered) && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	code, refused := client.CodeOf(err)
	// These two only say that an earlier message was refused.
	if refused && code != wire.CodeSeqGap && code != wire.CodeSeqExpired {
		renewed := &refusal{code: code, at: time.Now()}
		if last := p.refusal.Load(); last != nil && last.code == code {
			renewed.message = last.message // the error of a timeout has only the code
		}
		p.refusal.Store(renewed)
	}
	unknown := errors.Is(err, client.ErrOutcomeUnknown)
	if last := p.refusal.Load(); last != nil && time.Since(last.at) < 2*s.options.Timeout {
		e := &client.Error{Code: last.code, Message: last.message, Unknown: unknown}
		// Callers give up at a quota's refusal, but the full wait might have
		// found room.
		if e.Code == wire.CodeQuotaExceeded && errors.Is(context.Cause(ctx), ErrShortWait) {
			e.Code = wire.CodeBackpressure
		}
		return e
	}
	if s.publishes.isRecent(s.options.Timeout) {
		return Overloaded(unknown)
	}
	return err
}

func publishAll(ctx context.Context, p *client.Producer, messages []client.Message, served *progress) (_ []Outcome, answered bool) {
	// The libraries send a lone publish as a batch. A callback would cost it
	// one more switch between goroutines.
	if len(messages) == 1 {
		r, err := p.Publish(ctx, messages[0])
		if err == nil {
			served.note()
		}
		return []Outcome{{r, err}}, true
	}

	var mu sync.Mutex
	outcomes := make([]Outcome, len(messages))
	for i := range outcomes {
		outcomes[i].Err = errUnanswered
	}
	open := len(messages)
	done := make(chan struct{})

	p.PublishAllAsync(ctx, messages, func(i int, r client.Result, err error) {
		mu.Lock()
		defer mu.Unlock()
		outcomes[i] = Outcome{r, err}
		if err == nil {
			served.note()
		}
		if open--; open == 0 {
			close(done)
		}
	})
	if len(messages) == 0 || wait(ctx, done) {
		return outcomes, true
	}
	mu.Lock()
	defer mu.Unlock()
	return append([]Outcome(nil), outcomes...), false
}

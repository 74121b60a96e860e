// Package service does what a request to the HTTP port asks for, as a client of
// the broker with the caller's token. It knows nothing of the two APIs.
//
// Requests with one token share a client to publish, one to read the streams of
// jobs, one for all else, and a producer for each topic. All of these are
// cached, and expire when they are not used. While there is no leader a request
// waits.
package service

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/audit"
)

const (
	// DefaultTimeout is how long a request waits for a broker that cannot serve
	// it yet. SDKs stop retrying a 503 before an election has ended.
	DefaultTimeout = 15 * time.Second

	// These limit the cached values that no request uses.
	clientsMax      = 256
	producersMax    = 1024
	descriptionsMax = 1024

	idleMax     = 10 * time.Minute
	expireEvery = time.Minute

	// backoffMax is short, because a caller waits for each retry.
	backoffMax = 200 * time.Millisecond
)

// The names of a token's clients. Acks must not queue behind large publishes.
const (
	forPublishing = "publish"
	forReceiving  = "receive"
	forStreams    = "streams"
)

// Options say how a Service reaches the broker.
type Options struct {
	// Network returns a network whose dials reach the leader, whatever their
	// address is.
	Network func(wake func()) client.Network
	// Admin is the handler of the node's admin port.
	Admin http.Handler
	// Timeout replaces DefaultTimeout, unless it is 0.
	Timeout time.Duration
	// MaxWaits bounds the requests that wait for jobs, unless it is 0.
	MaxWaits int
	// Audit gets the records that the leader cannot write.
	Audit *audit.Log
}

// Service is shared by all requests of a port.
type Service struct {
	options Options

	clients      cache[*client.Client]
	producers    cache[producer]
	descriptions cache[*description]
	pages        cache[Page]     // only while they are read
	pageWaits    cache[struct{}] // only while they wait
	streamReads  streamReads

	requestSlots, streamSlots slots
	publishes                 progress
	waits                     waitCounts
	openPageWaits             atomic.Int64

	draining, closing context.Context
	drain, close      context.CancelFunc
	tasks             sync.WaitGroup
}

// New returns a Service. It connects when a request needs that.
func New(o Options) *Service {
	o.Timeout = cmp.Or(o.Timeout, DefaultTimeout)
	s := &Service{options: o}
	s.requestSlots.taken = make(chan struct{}, requestSlots)
	s.streamSlots.taken = make(chan struct{}, streamSlots)
	s.streamReads.catchUps.taken = make(chan struct{}, catchUpsMax)
	s.streamReads.byKey = map[streamReadKey]*StreamRead{}
	s.closing, s.close = context.WithCancel(context.Background())
	s.draining, s.drain = context.WithCancel(s.closing)

	s.clients = cache[*client.Client]{
		max: clientsMax, timeout: o.Timeout, tasks: &s.tasks, entries: map[key]*entry[*client.Client]{},
		open: s.dial, close: func(c *client.Client) { c.Close() },
	}
	s.producers = cache[producer]{
		max: producersMax, timeout: o.Timeout, tasks: &s.tasks, entries: map[key]*entry[producer]{},
		open: s.openProducer, close: s.closeProducer,
	}
	s.descriptions = cache[*description]{
		max: descriptionsMax, timeout: o.Timeout, tasks: &s.tasks, entries: map[key]*entry[*description]{},
		open: s.openDescription,
	}
	s.pages = cache[Page]{timeout: o.Timeout, tasks: &s.tasks, entries: map[key]*entry[Page]{}}
	s.pageWaits = cache[struct{}]{timeout: o.Timeout, tasks: &s.tasks, entries: map[key]*entry[struct{}]{}}
	s.tasks.Go(s.expireUntilClosed)
	return s
}

func (s *Service) dial(k key) (*client.Client, error) {
	return client.Dial(s.closing, client.Options{
		Addrs: []string{"leader:0"}, Network: s.options.Network, Token: k.token,
		DialTimeout: s.openTimeout(), BackoffMax: backoffMax,
	})
}

// openTimeout bounds the making of a cached value. It is a little shorter than
// the timeout of the waiting request, so that the request learns the reason.
func (s *Service) openTimeout() time.Duration { return s.options.Timeout * 9 / 10 }

func (s *Service) expireUntilClosed() {
	for Sleep(s.closing, expireEvery) {
		since := time.Now().Add(-idleMax)
		s.producers.expire(since)
		s.clients.expire(since)
		s.descriptions.expire(since)
	}
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Go runs work that outlasts its request. Its context ends with Drain, and
// Close waits for it.
func (s *Service) Go(work func(context.Context)) {
	s.tasks.Go(func() { work(s.draining) })
}

// Draining returns a context that ends when the port begins to close.
func (s *Service) Draining() context.Context { return s.draining }

// Drain ends long polls with an empty answer. Other requests go on.
func (s *Service) Drain() { s.drain() }

// Close closes all clients. No request may be under way.
func (s *Service) Close() {
	s.close()
	// An entry that is still being made is closed by its last user.
	s.producers.dropIf(func(*entry[producer]) bool { return true })
	s.tasks.Wait()
	s.clients.dropIf(func(*entry[*client.Client]) bool { return true })
	s.tasks.Wait()
}

// Timeout returns how long a request waits for the broker.
func (s *Service) Timeout() time.Duration { return s.options.Timeout }

func (s *Service) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, s.options.Timeout)
}

// withClient calls use with one of the token's clients.
func (s *Service) withClient(ctx context.Context, k key, use func(*client.Client) error) error {
	for again := true; ; again = false {
		e, err := s.clients.acquire(ctx, k)
		if err != nil {
			return err
		}
		err = use(e.value)
		refused := s.dropIfRefused(e, err)
		s.clients.release(e)
		if !refused || !again {
			return err
		}
	}
}

// dropIfRefused drops a client that has ended because its token was removed
// from the users. The token may be back. It reports whether a new client may
// repeat the request.
func (s *Service) dropIfRefused(e *entry[*client.Client], err error) bool {
	if err == nil || !errors.Is(err, client.ErrUnauthorized) {
		return false
	}
	s.clients.drop(e)
	return !errors.Is(err, client.ErrOutcomeUnknown)
}

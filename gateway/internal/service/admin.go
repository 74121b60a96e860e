package service

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/authn"
	"github.com/mortarmq/mortarmq/internal/caller"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// The calls of streams have slots of their own, so that they never delay
	// other requests. Together they leave half of a follower's relays to
	// operators.
	requestSlots = 12
	streamSlots  = 4

	adminPause = 50 * time.Millisecond
	// oldFormatAttempts cover the moment in which a new cluster raises its
	// format version. A pinned one lasts until an operator acts.
	oldFormatAttempts = 10
)

// slots bound the calls of the admin handler that are under way.
type slots struct {
	taken chan struct{}
	progress
}

// take waits for a slot. It returns false if ctx ends first.
func (s *slots) take(ctx context.Context) bool {
	select {
	case s.taken <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// Send sends a request to the admin handler, and decodes its answer.
func (c Caller) Send(ctx context.Context, r endpoint.Request, answer any) error {
	_, err := ask(ctx, c, r.Repeatable, func(ctx context.Context, a *admin.Client) (any, error) {
		return nil, unexported.Of(a).Send(ctx, r, answer)
	})
	return err
}

// Call is Send for an answer whose type is known.
func Call[T any](ctx context.Context, c Caller, e endpoint.Of[T], args endpoint.Args) (T, error) {
	return endpoint.Call(ctx, c, e, args)
}

// ask calls the admin handler with the caller's token. It repeats the call
// while that may help, but after an unknown outcome only with repeat.
func ask[T any](ctx context.Context, c Caller, repeat bool, call func(context.Context, *admin.Client) (T, error)) (body T, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	slots := &c.requestSlots
	if c.Stream {
		slots = &c.streamSlots
	}
	port := &inProcess{handler: c.options.Admin, caller: c.from(), login: c.Identity.Login}
	a, err := admin.New(admin.Options{Token: c.Token, Transport: port, RetryTimeout: time.Nanosecond})
	if err != nil {
		return body, err
	}
	var refusal *client.Error // of the attempt before
	for attempt := 1; slots.take(ctx); attempt++ {
		body, err = call(ctx, a)
		<-slots.taken
		if err == nil {
			slots.note() // a refusal proves no quorum: this node may have given it
			return body, nil
		}

		unknown := errors.Is(err, client.ErrOutcomeUnknown)
		if ctx.Err() != nil && refusal != nil {
			// An attempt that the deadline has cut short may report anything.
			err = &client.Error{Code: refusal.Code, Message: refusal.Message, Reason: refusal.Reason, Unknown: unknown || refusal.Unknown}
		}
		refusal, _ = errors.AsType[*client.Error](err)
		staysOld := attempt >= oldFormatAttempts && refusal != nil && refusal.Reason == reason.FormatVersion
		if !isTransient(err) || staysOld || unknown && !repeat || !Sleep(ctx, adminPause) {
			break
		}
	}

	err = cmp.Or(err, context.Cause(ctx))
	unknown := errors.Is(err, client.ErrOutcomeUnknown)
	if ctx.Err() != nil && isTransient(err) && !namesLimit(err) && slots.isRecent(c.options.Timeout) {
		err = Overloaded(unknown)
	}
	// The admin handler logs no attempt that it tells this port to repeat,
	// unless that may have had an effect.
	if port.deferred != "" && !unknown {
		c.audit(port.deferred, http.StatusText(FailureOf(err).Status))
	}
	return body, err
}

// namesLimit reports whether an error tells more than that time has run out.
func namesLimit(err error) bool {
	code, _ := client.CodeOf(err)
	return code == wire.CodeRateLimited || code == wire.CodeStorageHighWatermark
}

// isTransient reports whether a request that failed may succeed in a moment.
func isTransient(err error) bool {
	code, refused := client.CodeOf(err)
	if !refused {
		return true
	}
	// Unlike a publish, these requests meet quotas that an operator must lift.
	if code == wire.CodeQuotaExceeded {
		return false
	}
	info, _ := code.Info()
	return info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader
}

// inProcess is an http.RoundTripper that calls a handler.
type inProcess struct {
	handler http.Handler
	caller  string
	login   *access.Login
	// deferred is the last request, if it was a change and got 429 or 503.
	deferred string
}

func (p *inProcess) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	defer func() {
		if v := recover(); v == http.ErrAbortHandler {
			err = errors.New("the relay to the leader broke")
		} else if v != nil {
			panic(v)
		}
	}()
	in := r.Clone(caller.With(r.Context(), caller.HTTPPort))
	in.RequestURI = r.URL.RequestURI()
	in.RemoteAddr = p.caller
	authn.SetCaller(in.Header, p.login)
	if in.Body == nil {
		in.Body = http.NoBody
	}
	defer in.Body.Close()

	a := answer{header: http.Header{}, status: http.StatusOK}
	p.handler.ServeHTTP(&a, in)
	p.deferred = ""
	if r.Method != http.MethodGet && (a.status == http.StatusTooManyRequests || a.status == http.StatusServiceUnavailable) {
		p.deferred = r.Method + " " + in.RequestURI
	}
	return &http.Response{StatusCode: a.status, Status: http.StatusText(a.status), Header: a.header, Body: io.NopCloser(&a.Buffer), Request: r}, nil
}

// answer is an http.ResponseWriter in memory.
type answer struct {
	bytes.Buffer
	header http.Header
	status int
}

func (a *answer) Header() http.Header    { return a.header }
func (a *answer) WriteHeader(status int) { a.status = status }

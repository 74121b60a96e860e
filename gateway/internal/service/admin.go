package service

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// The calls of streams have slots of their own, so that they never delay
	// other requests. Together they leave half of a follower's relays to
	// operators.
	requestSlots = 12
	streamSlots  = 4

	adminPause = 50 * time.Millisecond
)

// slots bound the calls of the admin handler that are under way.
type slots struct {
	taken chan struct{}
	progress
}

// Whether a call may be repeated when its outcome is unknown.
const (
	repeatable = true
	onlyOnce   = false
)

// ask calls the admin handler with the caller's token. It repeats the call
// while that may help.
func ask[T any](ctx context.Context, c Caller, repeat bool, call func(context.Context, *admin.Client) (T, error)) (body T, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	slots := &c.requestSlots
	if c.Stream {
		slots = &c.streamSlots
	}
	defer func() {
		// An attempt that the deadline has cut short may report anything.
		if err != nil && ctx.Err() != nil && isTransient(err) && slots.isRecent(c.options.Timeout) {
			err = Overloaded(errors.Is(err, client.ErrOutcomeUnknown))
		}
	}()
	a, err := admin.New(admin.Options{Token: c.Token, Transport: inProcess{c.options.Admin, c.from()}, RetryTimeout: time.Nanosecond})
	if err != nil {
		return body, err
	}
	for {
		select {
		case slots.taken <- struct{}{}:
		case <-ctx.Done():
			return body, context.Cause(ctx)
		}
		body, err = call(ctx, a)
		<-slots.taken

		if err == nil {
			slots.note() // a refusal proves no quorum: this node may have given it
		}
		if err == nil || !isTransient(err) {
			return body, err
		}
		if !repeat && errors.Is(err, client.ErrOutcomeUnknown) {
			return body, err
		}
		if !Sleep(ctx, adminPause) {
			return body, err
		}
	}
}

// isTransient reports whether a request that failed may succeed in a moment.
func isTransient(err error) bool {
	code, refused := client.CodeOf(err)
	if !refused {
		return true
	}
	info, _ := code.Info()
	return info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader
}

// inProcess is an http.RoundTripper that calls a handler.
type inProcess struct {
	handler http.Handler
	caller  string
}

func (p inProcess) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	defer func() {
		if v := recover(); v == http.ErrAbortHandler {
			err = errors.New("the relay to the leader broke")
		} else if v != nil {
			panic(v)
		}
	}()
	in := r.Clone(r.Context())
	in.RequestURI = r.URL.RequestURI()
	in.RemoteAddr = p.caller
	if in.Body == nil {
		in.Body = http.NoBody
	}
	defer in.Body.Close()

	a := answer{header: http.Header{}, status: http.StatusOK}
	p.handler.ServeHTTP(&a, in)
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

package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/endpoint"
	"github.com/mortarmq/mortarmq/wire/reason"
	"github.com/mortarmq/mortarmq/wire/workflow"
)

// These bound the exponential backoff between retries of a call.
const (
	callPauseMin = 20 * time.Millisecond
	callPauseMax = time.Second
)

// Call sends a request of the admin API to the leader, over the client's own
// connection and as its user. target is the escaped path with its query, such
// as "/v1/queues/mail". body, unless it is nil, is sent as JSON, and the
// response is decoded into answer. The paths for topics and groups are
// available, but not those for probes, metrics, backups or a leadership
// transfer. For typed methods, use Through in package client/admin.
//
// While the broker is busy or there is no leader, Call retries the request
// until ctx ends. A change whose response is lost fails with ErrOutcomeUnknown.
func (c *Client) Call(ctx context.Context, method, target string, body, answer any) error {
	return c.callInto(ctx, endpoint.Request{Method: method, Path: target, Body: body}, answer, nil)
}

// call sends a request, and returns the body of the answer.
func call[T any](ctx context.Context, c *Client, e endpoint.Of[T], args endpoint.Args) (T, error) {
	return endpoint.Call(ctx, clientInternals{c}, e, args)
}

// allPages returns all items of a queue's list. split returns a page's items
// and the cursor of the next page.
func allPages[Page, Item any](ctx context.Context, c *Client, e endpoint.Of[Page], queue string, split func(Page) ([]Item, string)) (all []Item, _ error) {
	for after := ""; ; {
		page, err := call(ctx, c, e, endpoint.At(queue).Page(after, 0))
		if err != nil {
			return nil, err
		}
		items, next := split(page)
		if all, after = append(all, items...), next; after == "" {
			return all, nil
		}
	}
}

// callInto sends r over the client port, and decodes the response into answer.
// If the broker responds with BACKPRESSURE and whenBusy is not nil, callInto
// returns whenBusy instead of retrying.
func (c *Client) callInto(ctx context.Context, r endpoint.Request, answer any, whenBusy error) error {
	m := wire.Call{Method: []byte(r.Method), Target: []byte(r.Target())}
	if r.Body != nil {
		var b strings.Builder
		enc := json.NewEncoder(&b)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(r.Body); err != nil {
			return fmt.Errorf("mortarmq: %w", err)
		}
		m.Body = []byte(b.String())
	}
	return c.repeatCall(ctx, &m, r.Repeatable, answer, whenBusy)
}

// repeatCall sends m until it succeeds or fails with a permanent error. After
// an unknown outcome it retries only if repeatable is set. A call that a worker
// makes itself (see workflow.WaitKey) is always repeatable, and is retried
// after more kinds of errors.
func (c *Client) repeatCall(ctx context.Context, m *wire.Call, repeatable bool, answer any, whenBusy error) error {
	return c.finishCall(ctx, m, c.startCall(ctx, m), repeatable, answer, whenBusy)
}

// finishCall is repeatCall for a call whose first try has been started.
func (c *Client) finishCall(ctx context.Context, m *wire.Call, try func() core.Called, repeatable bool, answer any, whenBusy error) error {
	onWait, isOfWorker := ctx.Value(workflow.WaitKey{}).(func(error))
	repeatable = repeatable || isOfWorker
	unknown := false
	isChange := string(m.Method) != http.MethodGet && string(m.Method) != wire.MethodStream
	for pause := callPauseMin; ; pause, try = min(2*pause, callPauseMax), c.startCall(ctx, m) {
		outcome := try()
		if outcome.Status == http.StatusOK {
			return decodeAnswer(outcome.Body, answer)
		}
		e := callError(&outcome)
		unknown = isChange && (unknown || e.Unknown)
		e.Unknown = unknown
		if outcome.Err.Reason == core.ReasonCanceled {
			return withContext(ctx, e)
		}
		if e.Code == wire.CodeBackpressure && whenBusy != nil {
			return whenBusy
		}
		transient := outcome.Err.Reason == core.ReasonDisconnected || isPassing(e)
		if !transient && isOfWorker && workerWaitsFor(m, e) {
			transient = true
			if pause == callPauseMax {
				onWait(e)
			}
		}
		if !transient || unknown && !repeatable {
			return e
		}
		select {
		case <-time.After(pause/2 + rand.N(pause/2)):
		case <-ctx.Done():
			return withContext(ctx, e)
		}
	}
}

func decodeAnswer(body []byte, answer any) error {
	if answer == nil {
		return nil
	}
	if raw, ok := answer.(*endpoint.RawAnswer); ok {
		*raw = body
		return nil
	}
	if err := json.Unmarshal(body, answer); err != nil {
		return fmt.Errorf("mortarmq: the broker's answer cannot be read: %w", err)
	}
	return nil
}

// startCall sends a call after those that were started before it, and returns a
// function that waits for its outcome.
func (c *Client) startCall(ctx context.Context, m *wire.Call) func() core.Called {
	if ctx.Err() != nil {
		return func() core.Called { return core.Called{Err: core.Err{Reason: core.ReasonCanceled}} }
	}
	outcome := make(chan core.Called, 1)
	c.mu.Lock()
	c.lastRef++
	ref := c.lastRef
	c.calls[ref] = outcome
	c.mu.Unlock()
	if !c.inbox.post(&core.Input{Kind: core.InputCall, Ref: ref, Call: m}) {
		c.deliverCalled(core.Called{Ref: ref, Err: core.Err{Reason: core.ReasonClosed}})
	}
	return func() core.Called {
		select {
		case o := <-outcome:
			return o
		case <-ctx.Done():
			c.inbox.post(&core.Input{Kind: core.InputCancelCall, Ref: ref})
			return <-outcome // the cancel, or the end of the loop, guarantees an outcome
		}
	}
}

func (c *Client) deliverCalled(o core.Called) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls[o.Ref] <- o
	delete(c.calls, o.Ref)
}

// callError returns the error of a call that has failed.
func callError(o *core.Called) *Error {
	if e, ok := errors.AsType[*Error](fromCore(&o.Err)); ok {
		return e
	}
	e, ok := endpoint.ParseRefusal(o.Body)
	if !ok {
		return &Error{Code: wire.CodeUnknownOp, Message: "the broker has no such path: " + http.StatusText(int(o.Status))}
	}
	return &Error{Code: e.Code, Message: e.Message, Reason: e.Reason, Unknown: e.Unknown}
}

// isPassing reports whether e is transient, which means that its cause goes
// away without action by an operator.
func isPassing(e *Error) bool {
	if e.Code == wire.CodeMetadataReadOnly {
		return e.Reason != reason.FormatVersion
	}
	if e.Code == wire.CodeBackpressure {
		return e.Reason != reason.AnswerTooLarge
	}
	info, _ := e.Code.Info()
	return info.Retry == wire.RetryLeader
}

// workerWaitsFor reports whether a worker retries its call m after the error e,
// although isPassing does not consider e transient. An example is the error of
// a leader that lacks followers.
func workerWaitsFor(m *wire.Call, e *Error) bool {
	switch {
	case e.Reason == reason.FormatVersion, e.Reason == reason.AnswerTooLarge:
		return false
	case string(m.Method) == wire.MethodWorkflow && errors.Is(e, ErrQuota):
		// Package task retries this error itself, for a limited time, because
		// other jobs may need the worker's slot in order to free up quota.
		return false
	case e.Code == wire.CodeQuotaExceeded:
		// Only an operator lifts a limit on queues or schedules.
		return e.Reason == reason.GroupsMemory
	}
	info, _ := e.Code.Info()
	return info.Retry == wire.RetryBackoff
}

// groupOf returns group, or for "" the name of the queue's default group.
func groupOf(queue, group string) string { return cmp.Or(group, wire.DefaultGroupName(queue)) }

// warnOnce logs a warning about a queue, unless it is empty or this client has
// logged it before.
func (c *Client) warnOnce(queue, warning string) {
	if warning == "" {
		return
	}
	if _, isTold := c.warned.LoadOrStore([2]string{queue, warning}, true); !isTold {
		slog.Warn(warning, "queue", queue)
	}
}

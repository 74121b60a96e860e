package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Pauses before a call is repeated.
const (
	callPauseMin = 20 * time.Millisecond
	callPauseMax = time.Second
)

// adminRequest is a request of the admin API, sent over the client port.
type adminRequest struct {
	method, path string // names in the path are escaped
	query        url.Values
	body         any // is sent as JSON, unless it is nil
	// idempotent lets a change be repeated when its outcome is unknown.
	idempotent bool
	// whenBusy, if set, is returned for BACKPRESSURE, in place of a repeat.
	whenBusy error
}

// Call sends a request of the admin API to the leader, over the client's own
// connection and as its user. target is the escaped path with its query, such
// as "/v1/queues/mail". body, unless it is nil, is sent as JSON, and the answer
// is decoded into answer. The paths about topics and groups are served, but not
// probes, metrics, backups or the transfer of the lead. Through in package
// client/admin has a method for each.
//
// The request is repeated, until ctx ends, while the broker is busy or there is
// no leader. A change whose answer is lost fails with ErrOutcomeUnknown.
func (c *Client) Call(ctx context.Context, method, target string, body, answer any) error {
	return c.callInto(ctx, adminRequest{method: method, path: target, body: body}, answer)
}

// call sends r, and returns the body of the answer.
func call[T any](ctx context.Context, c *Client, r adminRequest) (answer T, err error) {
	err = c.callInto(ctx, r, &answer)
	return answer, err
}

func (c *Client) callInto(ctx context.Context, r adminRequest, answer any) error {
	m := wire.Call{Method: []byte(r.method), Target: []byte(r.path)}
	if len(r.query) > 0 {
		m.Target = append(m.Target, "?"+r.query.Encode()...)
	}
	if r.body != nil {
		var b strings.Builder
		enc := json.NewEncoder(&b)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(r.body); err != nil {
			return fmt.Errorf("mortarmq: %w", err)
		}
		m.Body = []byte(b.String())
	}

	unknown := false
	for pause := callPauseMin; ; pause = min(2*pause, callPauseMax) {
		outcome := c.callOnce(ctx, &m)
		if outcome.Status == http.StatusOK {
			return decodeAnswer(outcome.Body, answer)
		}
		e := callError(&outcome)
		unknown = r.method != http.MethodGet && (unknown || e.Unknown)
		e.Unknown = unknown
		if outcome.Err.Reason == core.ReasonCanceled {
			return withContext(ctx, e)
		}
		if e.Code == wire.CodeBackpressure && r.whenBusy != nil {
			return r.whenBusy
		}
		transient := outcome.Err.Reason == core.ReasonDisconnected || isPassing(e)
		if !transient || unknown && !r.idempotent {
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
	if err := json.Unmarshal(body, answer); err != nil {
		return fmt.Errorf("mortarmq: the broker's answer cannot be read: %w", err)
	}
	return nil
}

// callOnce sends a call and waits for its outcome.
func (c *Client) callOnce(ctx context.Context, m *wire.Call) core.Called {
	if ctx.Err() != nil {
		return core.Called{Err: core.Err{Reason: core.ReasonCanceled}}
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
	select {
	case o := <-outcome:
		return o
	case <-ctx.Done():
		c.inbox.post(&core.Input{Kind: core.InputCancelCall, Ref: ref})
		return <-outcome // caused by the cancel, or by the end of the loop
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
	var body api.Error
	_ = json.Unmarshal(o.Body, &body) // then there is no code
	code, err := strconv.ParseUint(body.Code, 16, 16)
	if err != nil {
		return &Error{Code: wire.CodeUnknownOp, Message: "the broker has no such path: " + http.StatusText(int(o.Status))}
	}
	info, _ := wire.Code(code).Info()
	return &Error{Code: wire.Code(code), Message: body.Message, Unknown: body.Partial || info.Outcome == wire.OutcomeUnknown}
}

// isPassing reports whether the cause of a refusal ends without an operator.
func isPassing(e *Error) bool {
	if e.Code == wire.CodeMetadataReadOnly {
		return !strings.Contains(e.Message, "format version")
	}
	if e.Code == wire.CodeBackpressure {
		return !strings.HasPrefix(e.Message, "the answer is larger")
	}
	info, _ := e.Code.Info()
	return info.Retry == wire.RetryLeader
}

func topicPath(name string) string { return "/v1/topics/" + escapeSegment(name) }
func queuePath(name string) string { return "/v1/queues/" + escapeSegment(name) }

// groupPath returns the path of a group, or for "" that of the topic's default
// group.
func groupPath(topic, group string) string {
	if group == "" {
		return queuePath(topic) + "/group"
	}
	return "/v1/groups/" + escapeSegment(group)
}

// escapeSegment returns any name as one segment of a path. A "." or ".." must
// not be taken for this segment or the one before.
func escapeSegment(name string) string {
	return strings.ReplaceAll(url.PathEscape(name), ".", "%2E")
}

package admin

import (
	"context"
	"net/http"

	"github.com/mortarmq/mortarmq/wire/api"
)

func queuePath(name string) string { return "/v1/queues/" + escapeSegment(name) }

// CreateTopic makes a topic or queue with all that spec has, in one step. A
// topic that exists keeps its configuration, and only gets its default group if
// spec asks for a queue.
func (c *Client) CreateTopic(ctx context.Context, name string, spec api.TopicSpec) (api.Declared, error) {
	return changeWith[api.Declared](ctx, c, request{method: http.MethodPut, path: topicPath(name), body: spec})
}

// ChangeTopic changes settings, attributes and dead-letter topic: all of them,
// or none.
func (c *Client) ChangeTopic(ctx context.Context, name string, change api.TopicChange) (api.Queue, error) {
	return changeWith[api.Queue](ctx, c, request{method: http.MethodPatch, path: topicPath(name), body: change})
}

// Queue describes a topic and its default group. It reads no message, and sees
// every change that was acknowledged before the call.
func (c *Client) Queue(ctx context.Context, name string) (api.Queue, error) {
	return get[api.Queue](ctx, c, queuePath(name), nil)
}

// QueuesOptions say which queues are listed.
type QueuesOptions struct {
	// Prefix begins their names.
	Prefix string
	// DeadLetterTopic, if set, is where their dead letters go.
	DeadLetterTopic string
	// After is Next of the page before.
	After string
	// Max limits the queues of the page. Default and limit 1000.
	Max int
}

// Queues reads one page of the queues on which the caller has a right.
func (c *Client) Queues(ctx context.Context, o QueuesOptions) (api.Queues, error) {
	query := params("prefix", o.Prefix, "dead_letter_topic", o.DeadLetterTopic, "after", o.After, "max", unlessZero(o.Max))
	return get[api.Queues](ctx, c, "/v1/queues", query)
}

// MoveOptions say which messages RedriveQueue moves, and where to.
type MoveOptions struct {
	// To is the topic that gets them. By default each goes back to the topic in
	// which it became a dead letter.
	To string
	// Limit moves so many at most. Default all.
	Limit uint64
	// From and Until are Next and Until of the call before. With them a series
	// of calls ends at the last message that its first call saw.
	From, Until []api.Uint64
}

// RedriveQueue moves messages out of a named dead-letter topic: those that its
// default group has neither settled nor in flight. Each is published and
// settled in one step. Only ctx limits the time.
func (c *Client) RedriveQueue(ctx context.Context, name string, o MoveOptions) (m api.Moved, err error) {
	query := params("to", o.To, "limit", unlessZero(o.Limit), "from", commaList(o.From), "until", commaList(o.Until))
	err = c.do(ctx, request{method: http.MethodPost, path: queuePath(name) + "/redrive", query: query}, &m)
	return m, err
}

package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// CreateTopic makes a topic or queue with all that spec has, in one step. A
// topic that exists keeps its configuration, and only gets its default group if
// spec asks for a queue.
func (c *Client) CreateTopic(ctx context.Context, name string, spec api.TopicSpec) (api.Declared, error) {
	return call(ctx, c, endpoint.CreateTopic, endpoint.At(name).WithBody(spec))
}

// ChangeTopic changes settings, attributes and dead-letter topic: all of them,
// or none.
func (c *Client) ChangeTopic(ctx context.Context, name string, change api.TopicChange) (api.Queue, error) {
	return call(ctx, c, endpoint.ChangeTopic, endpoint.At(name).WithBody(change))
}

// Queue describes a topic and its default group. It reads no message, and sees
// every change that was acknowledged before the call.
func (c *Client) Queue(ctx context.Context, name string) (api.Queue, error) {
	return call(ctx, c, endpoint.Queue, endpoint.At(name))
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
	return call(ctx, c, endpoint.Queues, endpoint.At().
		With("prefix", o.Prefix, "dead_letter_topic", o.DeadLetterTopic, "after", o.After, "max", endpoint.UnlessZero(o.Max)))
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
	return call(ctx, c, endpoint.RedriveQueue, endpoint.At(name).
		With("to", o.To, "limit", endpoint.UnlessZero(o.Limit), "from", commaList(o.From), "until", commaList(o.Until)))
}

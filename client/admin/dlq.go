package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// DeadLetterOptions say which dead letters are listed.
type DeadLetterOptions struct {
	// State is "live", "redriven", "purged" or "all". Default "live".
	State string
	// Values adds keys and values.
	Values bool
	// From is the first sequence for each partition: Next of the page before.
	From []api.Uint64
	// Max limits the dead letters of the page. Default 100.
	Max int
	// Named lists the messages of the topic itself, which others name as their
	// dead-letter topic. Those that its default group has not settled are live.
	Named bool
}

// DeadLetters reads one page of a topic's dead letters. A page may be empty
// although it is not the last.
func (c *Client) DeadLetters(ctx context.Context, topic string, o DeadLetterOptions) (api.DeadLetters, error) {
	e, args := endpoint.DeadLetters, endpoint.At().With("topic", topic)
	if o.Named {
		e, args = endpoint.NamedDeadLetters, endpoint.At(topic)
	}
	return call(ctx, c, e, args.With("state", o.State, "values", endpoint.UnlessZero(o.Values), "from", commaList(o.From), "max", endpoint.UnlessZero(o.Max)))
}

// Selection says which live dead letters are meant: those that match every
// field that is set. The zero value means all.
type Selection struct {
	// Group is the group that gave them up.
	Group string
	// Partitions are those of the dead-letter topic.
	Partitions []uint16
	// First and Last bound their sequences in the dead-letter topic, and are
	// included. They need Partitions.
	First, Last uint64
	// Limit is the largest number to take, by partition and then by sequence.
	Limit uint64
}

// orSelected returns a change to all, or with any parameter to some only. An
// older broker does not know the second path, so it cannot ignore the selection
// and change all.
func orSelected[T any](all, some endpoint.Of[T], selection endpoint.Args) endpoint.Of[T] {
	if len(selection.Query) > 0 {
		return some
	}
	return all
}

func (s Selection) params(more ...string) []string {
	group, queue := splitGroup(s.Group)
	return append(more, "group", group, "queue", queue, "partition", commaList(s.Partitions),
		"first", endpoint.UnlessZero(s.First), "last", endpoint.UnlessZero(s.Last), "limit", endpoint.UnlessZero(s.Limit))
}

// Redrive publishes dead letters back to their topic, each once. Only ctx
// limits its time. After an error, the same call does the rest, but Limit
// counts anew.
func (c *Client) Redrive(ctx context.Context, topic string, s Selection) (api.Redriven, error) {
	return c.RedriveTo(ctx, topic, "", s)
}

// RedriveTo is like Redrive, but publishes to another topic, which must exist.
func (c *Client) RedriveTo(ctx context.Context, topic, to string, s Selection) (r api.Redriven, err error) {
	args := endpoint.At(topic).With(s.params("to", to)...)
	return call(ctx, c, orSelected(endpoint.Redrive, endpoint.RedriveSelected, args), args)
}

// RedriveToFailedGroup is like Redrive, but each message goes only to the group
// that gave it up. The other groups of the topic skip it.
func (c *Client) RedriveToFailedGroup(ctx context.Context, topic string, s Selection) (r api.Redriven, err error) {
	return call(ctx, c, endpoint.RedriveSelected, endpoint.At(topic).With(s.params("only_failed_group", "true")...))
}

// Purge discards dead letters. Time and errors are as for Redrive.
func (c *Client) Purge(ctx context.Context, topic string, s Selection) (p api.Purged, err error) {
	args := endpoint.At(topic).With(s.params()...)
	return call(ctx, c, orSelected(endpoint.Purge, endpoint.PurgeSelected, args), args)
}

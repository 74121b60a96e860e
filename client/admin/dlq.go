package admin

import (
	"context"
	"net/http"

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
	query := params("topic", topic, "state", o.State, "values", unlessZero(o.Values), "from", commaList(o.From), "max", unlessZero(o.Max))
	if o.Named {
		query.Del("topic")
		return get[api.DeadLetters](ctx, c, queuePath(topic)+"/letters", query)
	}
	return get[api.DeadLetters](ctx, c, "/v1/dlq", query)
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

// selected ends the path of a change to some dead letters only. An older broker
// does not know this path, so it cannot ignore the selection and change all.
const selected = "/selected"

func (s Selection) request(topic, verb, to string) request {
	r := request{method: http.MethodPost, path: "/v1/dlq/" + escapeSegment(topic) + "/" + verb}
	group, queue := splitGroup(s.Group)
	r.query = params("to", to, "group", group, "queue", queue,
		"partition", commaList(s.Partitions), "first", unlessZero(s.First), "last", unlessZero(s.Last), "limit", unlessZero(s.Limit))
	if len(r.query) > 0 {
		r.path += selected
	}
	return r
}

// Redrive publishes dead letters back to their topic, each once. Only ctx
// limits its time. After an error, the same call does the rest, but Limit
// counts anew.
func (c *Client) Redrive(ctx context.Context, topic string, s Selection) (api.Redriven, error) {
	return c.RedriveTo(ctx, topic, "", s)
}

// RedriveTo is like Redrive, but publishes to another topic, which must exist.
func (c *Client) RedriveTo(ctx context.Context, topic, to string, s Selection) (r api.Redriven, err error) {
	err = c.do(ctx, s.request(topic, "redrive", to), &r)
	return r, err
}

// RedriveToFailedGroup is like Redrive, but each message goes only to the group
// that gave it up. The other groups of the topic skip it.
func (c *Client) RedriveToFailedGroup(ctx context.Context, topic string, s Selection) (r api.Redriven, err error) {
	req := s.request(topic, "redrive", "")
	if len(req.query) == 0 {
		req.path += selected
	}
	req.query.Set("only_failed_group", "true")
	err = c.do(ctx, req, &r)
	return r, err
}

// Purge discards dead letters. Time and errors are as for Redrive.
func (c *Client) Purge(ctx context.Context, topic string, s Selection) (p api.Purged, err error) {
	err = c.do(ctx, s.request(topic, "purge", ""), &p)
	return p, err
}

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
}

// DeadLetters reads one page of a topic's dead letters. A page may be empty
// although it is not the last.
func (c *Client) DeadLetters(ctx context.Context, topic string, o DeadLetterOptions) (api.DeadLetters, error) {
	query := params("topic", topic, "state", o.State, "values", unlessZero(o.Values), "from", commaList(o.From), "max", unlessZero(o.Max))
	return get[api.DeadLetters](ctx, c, "/v1/dlq", query)
}

// Redrive publishes each live dead letter back to its topic, once.
func (c *Client) Redrive(ctx context.Context, topic string) (r api.Redriven, err error) {
	err = c.do(ctx, request{method: http.MethodPost, path: "/v1/dlq/" + escapeSegment(topic) + "/redrive"}, &r)
	return r, err
}

// Purge discards the live dead letters.
func (c *Client) Purge(ctx context.Context, topic string) (api.Purged, error) {
	return change[api.Purged](ctx, c, http.MethodPost, "/v1/dlq/"+escapeSegment(topic)+"/purge", nil)
}

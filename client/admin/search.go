package admin

import (
	"context"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// SearchOptions say which messages Search finds. All filters must match.
type SearchOptions struct {
	// From is the first sequence for each partition: Next of the page before.
	From []api.Uint64
	// Back, if set, begins so many messages before each partition's end.
	Back *uint64
	// Since, if set, begins with the messages of that time.
	Since time.Time
	// Key is the whole key.
	Key string
	// Headers are each NAME, or NAME=VALUE.
	Headers []string
	// Text is anywhere in key, headers or value. A to Z match in either case.
	Text string
	// Max limits the messages of the page. Default 100, at most 1000.
	Max int
}

// Search reads one page of the messages of a topic that match. Its work is
// bounded, so a page may be empty though it is not Done.
func (c *Client) Search(ctx context.Context, topic string, o SearchOptions) (api.Search, error) {
	args := endpoint.At().With("topic", topic, "from", commaList(o.From), "key", o.Key, "text", o.Text, "max", endpoint.UnlessZero(o.Max))
	if o.Back != nil {
		args.Query.Set("back", strconv.FormatUint(*o.Back, 10))
	}
	if !o.Since.IsZero() {
		args.Query.Set("time", api.FormatTime(o.Since))
	}
	for _, h := range o.Headers {
		args.Query.Add("header", h)
	}
	return call(ctx, c, endpoint.Search, args)
}

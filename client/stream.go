package client

import (
	"context"
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// StreamOptions configure Client.Stream. The zero value works.
type StreamOptions struct {
	// After is the Cursor of the last event that the caller has got. Default
	// "": the stream is read from its start.
	After string

	_ struct{}
}

// Stream yields the events of a job's stream while they happen, each once and
// in order, also across a failover. The last one is the job's end, or an error.
// The job need not have started, and may have ended. It needs the right to read
// the job's result.
//
// A retry takes back chunks with a reset: see api.StreamEvent.Apply.
func (c *Client) Stream(ctx context.Context, queue, id string, opt StreamOptions) iter.Seq2[api.StreamEvent, error] {
	return func(yield func(api.StreamEvent, error) bool) {
		page := api.StreamPage{Cursor: opt.After}
		for !page.Ended {
			var err error
			if page, err = c.ReadStream(ctx, queue, id, page.Cursor, true); err != nil {
				yield(api.StreamEvent{}, err)
				return
			}
			for _, event := range page.Events {
				if !yield(event, nil) {
					return
				}
			}
		}
	}
}

// StreamURLOptions configure Client.StreamURL. The zero value works.
type StreamURLOptions struct {
	// Expires is how long the address lasts, at most 7 days. Default 1 hour.
	Expires time.Duration
	// Status has the keys of the job's status that it shows. Default: none.
	Status []string
	// BaseURL is where browsers reach the HTTP port, such as
	// "https://mq.example.com", or "/mq" behind the page's own proxy. The
	// default is the leader's listen_http, which suits only development.
	BaseURL string

	_ struct{}
}

// StreamURL returns a signed address from which a browser's EventSource reads
// one job's stream without a token. The address ends early if this client's
// token is removed, or loses its right to read the job's result.
func (c *Client) StreamURL(ctx context.Context, queue, id string, opt StreamURLOptions) (string, error) {
	args, err := endpoint.AtJob(queue, "", id, "")
	if err != nil {
		return "", badJob(err)
	}
	spec := api.StreamURLSpec{Expires: endpoint.UnlessZero(opt.Expires), Status: opt.Status, BaseURL: opt.BaseURL}
	signed, err := call(ctx, c, endpoint.StreamURL, args.WithBody(spec))
	return signed.URL, err
}

package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/wire/api"
)

func topicPath(name string) string { return "/v1/topics/" + escapeSegment(name) }

// Topics lists the topics.
func (c *Client) Topics(ctx context.Context) ([]api.Topic, error) {
	list, err := get[api.List[api.Topic]](ctx, c, "/v1/topics", nil)
	return list.Items, err
}

// Topic describes one topic.
func (c *Client) Topic(ctx context.Context, name string) (api.Topic, error) {
	return get[api.Topic](ctx, c, topicPath(name), nil)
}

// TailOptions say which messages Tail reads.
type TailOptions struct {
	// From is the first sequence for each partition: Next of the page before.
	From []api.Uint64
	// Back, without From, begins so many messages before each partition's end.
	Back uint64
	// Max limits the messages of the page. Default 100.
	Max int
}

// Tail reads one page of a topic. It needs no group and settles nothing.
func (c *Client) Tail(ctx context.Context, topic string, o TailOptions) (api.Tail, error) {
	return get[api.Tail](ctx, c, "/v1/tail", params("topic", topic, "from", commaList(o.From), "back", unlessZero(o.Back), "max", unlessZero(o.Max)))
}

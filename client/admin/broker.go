package admin

import (
	"context"
	"net/http"

	"github.com/mortarmq/mortarmq/wire/api"
)

const brokerPath = "/v1/broker"

// Broker returns the state of the broker and of its peers. With one address it
// asks the node at that address, even if that is a follower.
func (c *Client) Broker(ctx context.Context) (api.Broker, error) {
	return get[api.Broker](ctx, c, brokerPath, nil)
}

// Leader returns the current leader.
func (c *Client) Leader(ctx context.Context) (api.Leader, error) {
	return get[api.Leader](ctx, c, "/v1/leader", nil)
}

// TransferLeader hands the lead over to a node, or for 0 to any follower that
// has every entry.
func (c *Client) TransferLeader(ctx context.Context, node uint16) (api.Leader, error) {
	defer c.leader.Store(nil)
	return change[api.Leader](ctx, c, http.MethodPost, "/v1/leader/transfer", params("to", unlessZero(node)))
}

package admin

import (
	"context"
	"strconv"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Nodes returns the membership as the leader knows it. A node that reaches no
// leader answers with its own view.
func (c *Client) Nodes(ctx context.Context) (api.Nodes, error) {
	return call(ctx, c, endpoint.Nodes, endpoint.At())
}

// AddNodeOptions are the options of AddNode. The zero value works.
type AddNodeOptions struct {
	_ struct{}
	// Force adds the node although restart_wait_ms is never. While that standby
	// is down, no restarted node can take part in the cluster.
	Force bool
	// Revision, unless it is 0, has the change refused if the membership is no
	// longer the one that Nodes returned with this revision.
	Revision uint64
}

// AddNode permits a node to join as a standby, and returns the new membership.
// It does not wait for the node. Adding a member changes nothing.
func (c *Client) AddNode(ctx context.Context, node uint16, o AddNodeOptions) (api.Nodes, error) {
	return call(ctx, c, endpoint.AddNode, atNode(node, o.Revision).With("force", endpoint.UnlessZero(o.Force)))
}

// RemoveNodeOptions are the options of RemoveNode. The zero value works.
type RemoveNodeOptions struct {
	_ struct{}
	// Revision is as in AddNodeOptions.
	Revision uint64
}

// RemoveNode removes a standby, or withdraws a node's permission to join, and
// returns the new membership. The node keeps running, and keeps its data.
func (c *Client) RemoveNode(ctx context.Context, node uint16, o RemoveNodeOptions) (api.Nodes, error) {
	return call(ctx, c, endpoint.RemoveNode, atNode(node, o.Revision))
}

func atNode(node uint16, revision uint64) endpoint.Args {
	return endpoint.At(strconv.Itoa(int(node))).With("revision", endpoint.UnlessZero(revision))
}

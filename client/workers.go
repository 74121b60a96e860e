package client

import (
	"context"
	"net/http"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Workers lists the workers of a queue as the leader knows them, those on
// probation first. group is a shared group, or "" for the default group.
func (c *Client) Workers(ctx context.Context, queue, group string) (api.Workers, error) {
	return call[api.Workers](ctx, c, adminRequest{method: http.MethodGet, path: groupPath(queue, group) + "/workers"})
}

package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// LimitRef names a key of a queue, or with Group a key of another shared group
// of that topic. An empty Key stands for the queue or the group itself.
type LimitRef struct{ Queue, Group, Key string }

func (r LimitRef) args(limits Changes) endpoint.Args {
	return endpoint.At(r.Queue).WithSettings(limits).With("group", r.Group, "key", r.Key)
}

// Limit returns the limits in force, and the balance.
func (c *Client) Limit(ctx context.Context, of LimitRef) (api.Limit, error) {
	return call(ctx, c, endpoint.Limit, of.args(nil))
}

// SetLimit gives a key its own "max_rate", "max_burst" and "max_running", in
// place of all that it had.
func (c *Client) SetLimit(ctx context.Context, of LimitRef, limits Changes) (api.Limit, error) {
	return call(ctx, c, endpoint.SetLimit, of.args(limits))
}

// RemoveLimit puts a key back under its queue's limits per key.
func (c *Client) RemoveLimit(ctx context.Context, of LimitRef) (api.Limit, error) {
	return call(ctx, c, endpoint.RemoveLimit, of.args(nil))
}

// PauseKey starts no further job of a key until ResumeKey.
func (c *Client) PauseKey(ctx context.Context, of LimitRef) (api.Limit, error) {
	return call(ctx, c, endpoint.PauseKey, of.args(nil))
}

// ResumeKey ends the pause of a key.
func (c *Client) ResumeKey(ctx context.Context, of LimitRef) (api.Limit, error) {
	return call(ctx, c, endpoint.ResumeKey, of.args(nil))
}

// ClearDebt forgives a debt, which leaves the bucket empty. Without a key it
// also forgives that of the jobs without one.
func (c *Client) ClearDebt(ctx context.Context, of LimitRef) (api.Limit, error) {
	return call(ctx, c, endpoint.ClearDebt, of.args(nil))
}

// Limits returns a page of the keys that have limits of their own. group is ""
// for the queue's own, and after is "" or the Next of the page before.
func (c *Client) Limits(ctx context.Context, queue, group, after string) (api.Limits, error) {
	return call(ctx, c, endpoint.Limits, endpoint.At(queue).With("group", group, "after", after))
}

// Balances returns up to 500 keys whose buckets are not full, beginning with
// the one that takes longest to refill. An empty key stands for the jobs
// without a key.
func (c *Client) Balances(ctx context.Context, queue, group string) (api.Limits, error) {
	return call(ctx, c, endpoint.Balances, endpoint.At(queue).With("group", group))
}

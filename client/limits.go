package client

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// SetLimit gives a key of a queue its own "max_rate", "max_burst" and
// "max_running", in place of all that it had. For one that is left out, the
// queue's limit per key applies, and "unlimited" lifts it. So does "0", with a
// warning: PauseKey stops a key. Like RemoveLimit and ClearDebt, it needs the
// right limit or operate, and a broker with format version 8.
func (c *Client) SetLimit(ctx context.Context, queue, key string, limits Settings) (api.Limit, error) {
	limit, err := call(ctx, c, endpoint.SetLimit, endpoint.At(queue).WithSettings(limits).With("key", key))
	c.warnOnce(queue, limit.Warning)
	return limit, err
}

// PauseKey starts no further job of a key until ResumeKey. Its running jobs
// finish, and publishing continues. SetLimit and RemoveLimit do not end the
// pause. It needs the right limit or operate, and format version 9.
func (c *Client) PauseKey(ctx context.Context, queue, key string) (api.Limit, error) {
	return call(ctx, c, endpoint.PauseKey, endpoint.At(queue).With("key", key))
}

// ResumeKey ends the pause of a key.
func (c *Client) ResumeKey(ctx context.Context, queue, key string) (api.Limit, error) {
	return call(ctx, c, endpoint.ResumeKey, endpoint.At(queue).With("key", key))
}

// RemoveLimit puts a key back under its queue's limits per key.
func (c *Client) RemoveLimit(ctx context.Context, queue, key string) (api.Limit, error) {
	return call(ctx, c, endpoint.RemoveLimit, endpoint.At(queue).With("key", key))
}

// ClearDebt forgives the debt of a key, which leaves its bucket empty. An empty
// key stands for the queue itself and for its jobs without a key.
func (c *Client) ClearDebt(ctx context.Context, queue, key string) (api.Limit, error) {
	return call(ctx, c, endpoint.ClearDebt, endpoint.At(queue).With("key", key))
}

// Limit returns the limits in force for a key, and its balance. An empty key
// stands for the queue itself.
func (c *Client) Limit(ctx context.Context, queue, key string) (api.Limit, error) {
	return call(ctx, c, endpoint.Limit, endpoint.At(queue).With("key", key))
}

// Limits returns all keys of a queue that have limits of their own or are
// paused, in no order.
func (c *Client) Limits(ctx context.Context, queue string) (all []api.Limit, err error) {
	for after := ""; ; {
		page, err := call(ctx, c, endpoint.Limits, endpoint.At(queue).With("after", after))
		if err != nil {
			return nil, err
		}
		all, after = append(all, page.Items...), page.Next
		if after == "" {
			return all, nil
		}
	}
}

// ReportCost says what the delivery of a receipt has really cost so far. The
// rates of its queue and its key settle the difference to what it was charged.
// After the first report only a higher total has an effect, so a repeat is
// harmless. It needs a broker with format version 8.
func (c *Client) ReportCost(ctx context.Context, receipt Receipt, total int) error {
	if total < 0 {
		return &Error{Code: wire.CodeMalformedPayload, Message: fmt.Sprintf("a cost cannot be negative, as %d is", total)}
	}
	report := workflow.Request[Message]{Action: wire.WorkflowCost, Receipt: string(receipt), Cost: uint64(total)}
	return clientInternals{c}.ChangeWorkflows(ctx, []workflow.Request[Message]{report})[0].Err
}

// RefundEstimate returns the cost that a delivery was charged to its key's
// bucket, except for 1. Call it before you fail a job that has used nothing,
// for example because a connection was refused. The queue's bucket gets nothing
// back. It has no effect after ReportCost, is safe to repeat, and needs a
// broker with format version 9.
func (c *Client) RefundEstimate(ctx context.Context, receipt Receipt) error {
	refund := workflow.Request[Message]{Action: wire.WorkflowRefund, Receipt: string(receipt)}
	return clientInternals{c}.ChangeWorkflows(ctx, []workflow.Request[Message]{refund})[0].Err
}

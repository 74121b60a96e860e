package admin

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// SearchJobs is [client.Client.SearchJobs].
func (c *Client) SearchJobs(ctx context.Context, queue string, s client.JobSelection, after string, most int) (api.JobSearch, error) {
	e := endpoint.SearchOf(queue)
	return call(ctx, c, e, endpoint.JobSelection(s).Args(e, queue, after, most))
}

// JobHistory is [client.Client.JobHistory].
func (c *Client) JobHistory(ctx context.Context, queue, id string) (api.Job, error) {
	return c.callJob(ctx, endpoint.JobHistory, queue, id, client.JobOptions{})
}

// RerunJob is [client.Client.RerunJob].
func (c *Client) RerunJob(ctx context.Context, queue, id string) (api.Job, error) {
	return c.callJob(ctx, endpoint.RerunJob, queue, id, client.JobOptions{})
}

// TaskHistoryOptions say which figures TaskHistory returns.
type TaskHistoryOptions struct {
	// Task is one task. Default "": all.
	Task string
	// Since is when the figures begin. Default: a day ago.
	Since time.Time
	// Step is "minute" or "hour". Default: minute, if Since is within a day.
	Step string
}

// TaskHistory returns the figures of a queue's tasks by time and by version.
// Repeat the call until the answer is Complete.
func (c *Client) TaskHistory(ctx context.Context, queue string, o TaskHistoryOptions) (api.TaskHistory, error) {
	return call(ctx, c, endpoint.TaskHistory, endpoint.At(queue).With("task", o.Task, "since", endpoint.TimeParam(o.Since), "step", o.Step))
}

// RerunJobs is one step of [client.Client.RerunJobs], as CancelJobs is.
func (c *Client) RerunJobs(ctx context.Context, queue string, s client.JobSelection, after string) (api.JobsChanged, error) {
	return call(ctx, c, endpoint.RerunJobs, endpoint.JobSelection(s).Args(endpoint.RerunJobs, queue, after, 0))
}

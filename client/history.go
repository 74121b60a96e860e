package client

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// SearchJobs returns a page of the living and finished jobs that a selection
// has, the newest first. The queue "" stands for all that the caller may read.
// after and most are as for Jobs. A job that changes during the search may be
// on two pages. Done jobs are found only in queues with the setting history_ms.
func (c *Client) SearchJobs(ctx context.Context, queue string, s JobSelection, after string, most int) (api.JobSearch, error) {
	e := endpoint.SearchOf(queue)
	return call(ctx, c, e, endpoint.JobSelection(s).Args(e, queue, after, most))
}

// JobHistory is Job with what the queue's history adds: arguments, runs and
// logs, also long after the job has ended. It needs the right consume or
// operate.
func (c *Client) JobHistory(ctx context.Context, queue, id string) (api.Job, error) {
	return c.callJob(ctx, endpoint.JobHistory, queue, id, JobOptions{})
}

// RerunJob publishes the arguments of a finished job again, and returns the new
// job. It fails unless they are still stored whole.
func (c *Client) RerunJob(ctx context.Context, queue, id string) (api.Job, error) {
	return c.callJob(ctx, endpoint.RerunJob, queue, id, JobOptions{})
}

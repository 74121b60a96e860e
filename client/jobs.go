package client

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"strconv"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// JobOptions say in which group a job is meant. The zero value works.
type JobOptions struct {
	// Group is a shared group. Default "": the default group of the queue.
	Group string
	// Name stands for the id, which must then be "". It means the jobs that
	// have this Message.Name and have not ended: without one the call fails
	// with ErrNotFound. If there are two, the answer is the newer one, and a
	// cancel or a retry acts on both.
	Name string
}

// JobSelection selects the jobs that match all fields that are set.
type JobSelection struct {
	// Group is a shared group. Default "": the default group of the queue.
	Group string
	// State is one of the constants from api.JobDelayed on, except api.JobDone
	// and api.JobForgotten. Default "": all jobs that have not ended.
	State string
	// Key is their key.
	Key string
}

func (s JobSelection) query(after string) url.Values {
	query := url.Values{}
	for name, value := range map[string]string{"group": s.Group, "state": s.State, "key": s.Key, "after": after} {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// Job looks a job up by the id of Result.JobID or Delivery.JobID. The answer is
// as new as every change that was acknowledged before the call. It fails with
// ErrNotFound if the id is of another topic, and with wire.ErrJobID if it is
// malformed.
func (c *Client) Job(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, adminRequest{method: http.MethodGet}, queue, id, opt)
}

// CancelJob cancels a job, and returns its state. A job that is not running
// ends at once. A running one is marked as Cancelling, and the context of its
// handler ends with ErrCancelled. It is done if the handler succeeds all the
// same, and otherwise cancelled. A job that has ended stays as it is.
func (c *Client) CancelJob(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, adminRequest{method: http.MethodDelete, idempotent: opt.Name == ""}, queue, id, opt)
}

// RetryJob makes a delayed or retrying job due now, and returns its state. A
// dead job is published again, once, and names the new job as its Successor.
// Any other job stays as it is.
func (c *Client) RetryJob(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, adminRequest{method: http.MethodPost, path: "/retry"}, queue, id, opt)
}

// callJob sends r, whose path is below that of a job.
func (c *Client) callJob(ctx context.Context, r adminRequest, queue, id string, opt JobOptions) (api.Job, error) {
	query := JobSelection{Group: opt.Group}.query("")
	maps.Copy(query, r.query)
	r.query = query
	if id == "" && opt.Name != "" {
		r.path = queuePath(queue) + "/jobs" + r.path
		r.query.Set("name", opt.Name)
		return call[api.Job](ctx, c, r)
	}
	if opt.Name != "" {
		return api.Job{}, &Error{Code: wire.CodeMalformedPayload, Message: "a job is meant by its id or by its name, not by both"}
	}
	if _, err := wire.ParseJobID(id); err != nil {
		return api.Job{}, &Error{Code: wire.CodeMalformedPayload, Message: "bad job id", cause: err}
	}
	r.path = queuePath(queue) + "/jobs/" + id + r.path
	return call[api.Job](ctx, c, r)
}

// Jobs returns a page of up to most jobs, without their values and headers.
// most is 100 if it is 0, and at most 1000. after is "" for the first page, and
// then Next of the page before, until that is "". A page takes a bounded time,
// so it may be short or empty and not be the last.
func (c *Client) Jobs(ctx context.Context, queue string, s JobSelection, after string, most int) (api.Jobs, error) {
	query := s.query(after)
	if most != 0 {
		query.Set("max", strconv.Itoa(most))
	}
	return call[api.Jobs](ctx, c, adminRequest{method: http.MethodGet, path: queuePath(queue) + "/jobs", query: query})
}

// CancelJobs is CancelJob for all jobs of a selection, which must have a State
// or a Key. It works in steps, and returns how many jobs it has cancelled, also
// after an error. The same call then does the rest.
func (c *Client) CancelJobs(ctx context.Context, queue string, s JobSelection) (uint64, error) {
	return c.changeJobs(ctx, adminRequest{method: http.MethodDelete, path: queuePath(queue) + "/jobs", idempotent: true}, s)
}

// RetryJobs is RetryJob for many jobs, as CancelJobs is. It retries dead jobs
// only if that is the State. Those of one name or schedule can then run at
// once, unless the queue has the setting retry_keeps_name.
func (c *Client) RetryJobs(ctx context.Context, queue string, s JobSelection) (uint64, error) {
	return c.changeJobs(ctx, adminRequest{method: http.MethodPost, path: queuePath(queue) + "/jobs/retry"}, s)
}

func (c *Client) changeJobs(ctx context.Context, r adminRequest, s JobSelection) (changed uint64, err error) {
	for step := (api.JobsChanged{}); ; {
		r.query = s.query(step.Next)
		step, err = call[api.JobsChanged](ctx, c, r)
		changed += step.Changed
		if err != nil || step.Next == "" {
			return changed, err
		}
	}
}

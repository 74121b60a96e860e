package admin

import (
	"context"
	"net/http"
	"net/url"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// jobPath returns the path of a job. It refuses a malformed id, because an
// empty one would name all jobs.
func jobPath(queue, id, name string) (string, error) {
	if name != "" && id != "" {
		return "", &client.Error{Code: wire.CodeMalformedPayload, Message: "a job is meant by its id or by its name, not by both"}
	}
	if name != "" {
		return queuePath(queue) + "/jobs", nil
	}
	if _, err := wire.ParseJobID(id); err != nil {
		return "", &client.Error{Code: wire.CodeMalformedPayload, Message: err.Error()}
	}
	return queuePath(queue) + "/jobs/" + id, nil
}

// Job is [client.Client.Job].
func (c *Client) Job(ctx context.Context, queue, id string, o client.JobOptions) (api.Job, error) {
	path, err := jobPath(queue, id, o.Name)
	if err != nil {
		return api.Job{}, err
	}
	return get[api.Job](ctx, c, path, params("group", o.Group, "name", o.Name))
}

// CancelJob is [client.Client.CancelJob].
func (c *Client) CancelJob(ctx context.Context, queue, id string, o client.JobOptions) (api.Job, error) {
	path, err := jobPath(queue, id, o.Name)
	if err != nil {
		return api.Job{}, err
	}
	return change[api.Job](ctx, c, http.MethodDelete, path, params("group", o.Group, "name", o.Name))
}

// RetryJob is [client.Client.RetryJob].
func (c *Client) RetryJob(ctx context.Context, queue, id string, o client.JobOptions) (api.Job, error) {
	path, err := jobPath(queue, id, o.Name)
	if err != nil {
		return api.Job{}, err
	}
	return change[api.Job](ctx, c, http.MethodPost, path+"/retry", params("group", o.Group, "name", o.Name))
}

func jobParams(s client.JobSelection, after string, most int) url.Values {
	return params("group", s.Group, "state", s.State, "key", s.Key, "after", after, "max", unlessZero(most))
}

// Jobs is [client.Client.Jobs].
func (c *Client) Jobs(ctx context.Context, queue string, s client.JobSelection, after string, most int) (api.Jobs, error) {
	return get[api.Jobs](ctx, c, queuePath(queue)+"/jobs", jobParams(s, after, most))
}

// CancelJobs is one step of [client.Client.CancelJobs]. after is "" for the
// first, and then Next of the step before, until that is "".
func (c *Client) CancelJobs(ctx context.Context, queue string, s client.JobSelection, after string) (api.JobsChanged, error) {
	return change[api.JobsChanged](ctx, c, http.MethodDelete, queuePath(queue)+"/jobs", jobParams(s, after, 0))
}

// RetryJobs is one step of [client.Client.RetryJobs], as CancelJobs is.
func (c *Client) RetryJobs(ctx context.Context, queue string, s client.JobSelection, after string) (api.JobsChanged, error) {
	return change[api.JobsChanged](ctx, c, http.MethodPost, queuePath(queue)+"/jobs/retry", jobParams(s, after, 0))
}

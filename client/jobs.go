package client

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/endpoint"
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
	// SkipFailed is for RetryJob. A dead workflow goes on without its failed
	// children, which are otherwise retried with it.
	SkipFailed bool
	// FromStep is for RetryJob. A dead workflow forgets this step and all later
	// ones, and runs them again.
	FromStep string
}

// JobSelection selects the jobs that match all fields that are set.
type JobSelection struct {
	// Group is a shared group. Default "": the default group of the queue.
	Group string
	// State is one of the constants from api.JobDelayed on, except api.JobDone
	// and api.JobForgotten. Default "": all jobs that have not ended.
	// SearchJobs also takes api.JobDone, and by default finds jobs in any
	// state.
	State string
	// Key is their key.
	Key string
	// Task is their Message.Task. A broker that is too old for it refuses.
	Task string
	// SkipFailed is for RetryJobs with the State api.JobDead, as in JobOptions.
	SkipFailed bool

	// Text is a part of their value, key, name, task or error, and Error a part
	// of their error. A to Z match in either case. SearchJobs looks at all runs
	// of a job, and at the status and the failed steps of a workflow. The other
	// calls look at its last run.
	Text, Error string
	// Name is their Message.Name. Worker and Version are those of a worker
	// that ran them, and Parent is the id of the workflow that spawned them.
	Name, Worker, Version, Parent string
	// Since and Until bound when they were published, or have ended. For
	// SearchJobs it is the time of the publish, run or end that matches.
	Since, Until time.Time

	// Count makes a cancel or a retry fail if it selects more jobs. One by Text
	// needs it. With DryRun the call only counts the selected jobs.
	Count  uint64
	DryRun bool
}

// Job looks a job up by the id of Result.JobID or Delivery.JobID. The answer is
// as new as every change that was acknowledged before the call. It fails with
// ErrNotFound if the id is of another topic, and with wire.ErrJobID if it is
// malformed.
func (c *Client) Job(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, endpoint.Job, queue, id, opt)
}

// CancelJob cancels a job, and returns its state. A job that is not running
// ends at once. A running one is marked as Cancelling, and the context of its
// handler ends with ErrCancelled. It is done if the handler succeeds all the
// same, and otherwise cancelled. A job that has ended stays as it is, except
// for a dead workflow. The id of a retried workflow stands for its current job,
// which is then the answer.
func (c *Client) CancelJob(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, endpoint.CancelJob, queue, id, opt)
}

// RetryJob makes a delayed or retrying job due now, and returns its state. A
// dead job is published again, once, and names the new job as its Successor.
// Any other job stays as it is. The id of a retried workflow stands for its
// current job.
func (c *Client) RetryJob(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, endpoint.RetryJob, queue, id, opt)
}

// ProceedJob lets a held workflow go on under the code that gets it next, and
// returns its state. It gives up its open waits, and steps that were renamed
// run again. A job that is not held refuses.
func (c *Client) ProceedJob(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, endpoint.ProceedJob, queue, id, opt)
}

// WakeJob has a sleeping or held workflow replayed now, and returns its state.
// Its waits go on, unless a worker finds that its code has changed and holds
// it. Any other job refuses.
func (c *Client) WakeJob(ctx context.Context, queue, id string, opt JobOptions) (api.Job, error) {
	return c.callJob(ctx, endpoint.WakeJob, queue, id, opt)
}

// DiscardJob removes the dead letter of a job, so that the job is no longer
// listed as dead and cannot be retried. It does nothing to any other job, and
// reports whether there was a dead letter.
func (c *Client) DiscardJob(ctx context.Context, queue, id string) (bool, error) {
	args, err := endpoint.AtJob(queue, "", id, "")
	if err != nil {
		return false, badJob(err)
	}
	answer, err := call(ctx, c, endpoint.DiscardJob, args)
	return answer.Purged > 0, err
}

func (c *Client) callJob(ctx context.Context, e endpoint.Of[api.Job], queue, id string, opt JobOptions) (api.Job, error) {
	args, err := endpoint.AtJob(queue, opt.Group, id, opt.Name)
	if err != nil {
		return api.Job{}, badJob(err)
	}
	return call(ctx, c, e, args.With("skip_failed", endpoint.UnlessZero(opt.SkipFailed), "from_step", opt.FromStep))
}

// SignalJob sends a signal to a workflow, and waits until it is stored. The
// signal is kept until the job waits for it. A done or cancelled job refuses.
func (c *Client) SignalJob(ctx context.Context, queue, id string, s api.Signal, opt JobOptions) (api.Signalled, error) {
	args, err := endpoint.SignalArgs(queue, opt.Group, id, opt.Name, s)
	if err != nil {
		return api.Signalled{}, badJob(err)
	}
	return call(ctx, c, endpoint.Signal, args)
}

// badJob returns the Error for a job that is named wrongly.
func badJob(err error) error {
	if !errors.Is(err, wire.ErrJobID) {
		return &Error{Code: wire.CodeMalformedPayload, Message: err.Error()}
	}
	return &Error{Code: wire.CodeMalformedPayload, Message: "bad job id", cause: err}
}

// Jobs returns a page of up to most jobs, without their values and headers.
// most is 100 if it is 0, and at most 1000. after is "" for the first page, and
// then Next of the page before, until that is "". A page takes a bounded time,
// so it may be short or empty and not be the last.
func (c *Client) Jobs(ctx context.Context, queue string, s JobSelection, after string, most int) (api.Jobs, error) {
	return call(ctx, c, endpoint.Jobs, endpoint.JobSelection(s).Args(endpoint.Jobs, queue, after, most))
}

// Workflows returns a page of the workflows that live or can be retried, each
// with its content and its first steps. after is as for Jobs. most is at most
// 1000, and that if it is 0.
func (c *Client) Workflows(ctx context.Context, queue, after string, most int) (api.Workflows, error) {
	return call(ctx, c, endpoint.Workflows, endpoint.At(queue).With("after", after, "max", endpoint.UnlessZero(most)))
}

// CancelJobs is CancelJob for all jobs of a selection, which must have a State
// or another filter. It works in steps, and returns how many jobs it has
// cancelled, also after an error. The same call then does the rest.
func (c *Client) CancelJobs(ctx context.Context, queue string, s JobSelection) (uint64, error) {
	return c.changeJobs(ctx, endpoint.CancelJobs, queue, s)
}

// RetryJobs is RetryJob for many jobs, as CancelJobs is. It retries dead jobs
// only if that is the State, or if an Error or a Text stands in its place.
// Those of one name or schedule can then run at
// once, unless the queue has the setting retry_keeps_name.
func (c *Client) RetryJobs(ctx context.Context, queue string, s JobSelection) (uint64, error) {
	return c.changeJobs(ctx, endpoint.RetryJobs, queue, s)
}

// ProceedJobs is ProceedJob for the held jobs of a selection, as CancelJobs is.
func (c *Client) ProceedJobs(ctx context.Context, queue string, s JobSelection) (uint64, error) {
	return c.changeJobs(ctx, endpoint.ProceedJobs, queue, s)
}

// WakeJobs is WakeJob for the suspended jobs of a selection, as CancelJobs is.
func (c *Client) WakeJobs(ctx context.Context, queue string, s JobSelection) (uint64, error) {
	return c.changeJobs(ctx, endpoint.WakeJobs, queue, s)
}

func (c *Client) changeJobs(ctx context.Context, e endpoint.Of[api.JobsChanged], queue string, s JobSelection) (changed uint64, err error) {
	for step := (api.JobsChanged{}); ; {
		step, err = call(ctx, c, e, endpoint.JobSelection(s).Args(e, queue, step.Next, 0).With("skip_failed", endpoint.UnlessZero(s.SkipFailed)))
		changed += step.Changed + step.Selected
		if err != nil || step.Next == "" {
			return changed, err
		}
	}
}

// FinishedJobs lists the last 100 jobs of a queue that have run and ended under
// its present leader. group is a shared group, or "" for the default group.
func (c *Client) FinishedJobs(ctx context.Context, queue, group string) (api.FinishedJobs, error) {
	return call(ctx, c, endpoint.FinishedJobs, endpoint.At(queue).With("group", group))
}

// Tasks returns the successes, failures and run times of a queue's tasks under
// its present leader. group is as for FinishedJobs.
func (c *Client) Tasks(ctx context.Context, queue, group string) (api.Tasks, error) {
	return call(ctx, c, endpoint.Tasks, endpoint.At(queue).With("group", group))
}

package service

import (
	"cmp"
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Job looks a job up.
func (c Caller) Job(ctx context.Context, topic, id string, o client.JobOptions) (api.Job, error) {
	return ask(ctx, c, repeatable, func(ctx context.Context, a *admin.Client) (api.Job, error) {
		return a.Job(ctx, topic, id, o)
	})
}

// CancelJob cancels a job. A repeat by name could cancel a later one.
func (c Caller) CancelJob(ctx context.Context, topic, id string, o client.JobOptions) (api.Job, error) {
	repeat := repeatable
	if o.Name != "" {
		repeat = onlyOnce
	}
	return ask(ctx, c, repeat, func(ctx context.Context, a *admin.Client) (api.Job, error) {
		return a.CancelJob(ctx, topic, id, o)
	})
}

// RetryJob retries a job. A repeat could skip the backoff of a later attempt.
func (c Caller) RetryJob(ctx context.Context, topic, id string, o client.JobOptions) (api.Job, error) {
	return ask(ctx, c, onlyOnce, func(ctx context.Context, a *admin.Client) (api.Job, error) {
		return a.RetryJob(ctx, topic, id, o)
	})
}

// Jobs returns a page of jobs.
func (c Caller) Jobs(ctx context.Context, topic string, s client.JobSelection, after string, most int) (api.Jobs, error) {
	return ask(ctx, c, repeatable, func(ctx context.Context, a *admin.Client) (api.Jobs, error) {
		return a.Jobs(ctx, topic, s, after, most)
	})
}

// CancelJobs cancels all jobs of a selection.
func (c Caller) CancelJobs(ctx context.Context, topic string, s client.JobSelection) (api.JobsChanged, error) {
	return c.inSteps(ctx, repeatable, func(ctx context.Context, a *admin.Client, after string) (api.JobsChanged, error) {
		return a.CancelJobs(ctx, topic, s, after)
	})
}

// RetryJobs retries all jobs of a selection.
func (c Caller) RetryJobs(ctx context.Context, topic string, s client.JobSelection) (api.JobsChanged, error) {
	return c.inSteps(ctx, onlyOnce, func(ctx context.Context, a *admin.Client, after string) (api.JobsChanged, error) {
		return a.RetryJobs(ctx, topic, s, after)
	})
}

// inSteps calls step until it is done. Each step has a slot and a timeout of
// its own.
func (c Caller) inSteps(ctx context.Context, repeat bool, step func(context.Context, *admin.Client, string) (api.JobsChanged, error)) (api.JobsChanged, error) {
	var sum api.JobsChanged
	for {
		done, err := ask(ctx, c, repeat, func(ctx context.Context, a *admin.Client) (api.JobsChanged, error) { return step(ctx, a, sum.Next) })
		if err != nil && sum.Changed > 0 {
			f := *FailureOf(err)
			f.Message += fmt.Sprintf("; at least %d jobs were changed before that", sum.Changed)
			return sum, &f
		}
		sum = api.JobsChanged{Changed: sum.Changed + done.Changed, Next: done.Next, Warning: cmp.Or(sum.Warning, done.Warning)}
		if err != nil || sum.Next == "" {
			return sum, err
		}
	}
}

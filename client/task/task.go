package task

import (
	"context"

	"github.com/mortarmq/mortarmq/wire/api"
)

const defaultQueue = "default"

// None is the type of the arguments or of the result, for a task that has none.
type None = struct{}

// Task is the definition of a task, without its function. It is immutable.
type Task[Args, Result any] struct{ def definition }

// Define returns a task, usually for a package-level variable. Each job carries
// name, by which a worker in any language finds the function. Define panics if
// the name or an option is invalid.
//
// Args is a struct or a map. An argument that a job lacks has its zero value.
// If Args has a method Validate() error, publisher and worker both call it.
func Define[Args, Result any](name string, opt Options) *Task[Args, Result] {
	t := new(Task[Args, Result])
	t.def.init(name, &opt, (*Args)(nil), (*Result)(nil))
	return t
}

// Name returns the task's name.
func (t *Task[Args, Result]) Name() string { return t.def.name }

// Publish publishes a job with args through app, and waits until it is stored.
// ctx limits only that wait, and not the job. Publish creates the queue if it
// is missing. It returns the same errors as client.Producer.Publish.
//
// Outside a workflow's steps, a replay skips a publish without an ID that an
// earlier run has sent with the same arguments, and returns the same Job. One
// whose arguments differ in each run needs an ID or a step, or else the job is
// held. After a suspension or a failure that will be retried, a publish or a
// signal outside steps is not sent, and returns that error as a step does. It
// is still sent while another step runs, because it may come from that step.
func (t *Task[Args, Result]) Publish(ctx context.Context, app *App, args Args, opt PublishOptions) (Job[Result], error) {
	job, err := t.def.publish(ctx, app, &args, &opt)
	return Job[Result](job), err
}

// Schedule creates or changes the named schedule, whose jobs have args and the
// task's options. It fails if another task of the queue has a schedule with
// that name. An unchanged schedule keeps its next time.
func (t *Task[Args, Result]) Schedule(ctx context.Context, app *App, name string, args Args, opt ScheduleOptions) (api.ScheduleSet, error) {
	return t.def.schedule(ctx, app, name, &args, &opt)
}

// Job returns a handle for an earlier job in the task's queue, given its id. It
// makes no request.
func (t *Task[Args, Result]) Job(app *App, id string) Job[Result] {
	return Job[Result]{ID: id, Queue: t.def.opt.Queue, strictness: t.def.strictness(app), task: &t.def}
}

// Handle makes app run f for the task's jobs. Call it before App.Work. It
// panics if the app already has a task of that name.
//
// If f returns an error or panics, the job is retried. The context of f ends at
// Options.Timeout, when the job is cancelled, and when a stopping worker's
// grace period is over. A mistake that every attempt would repeat, such as a
// wait inside a step, makes the job dead without retries.
//
// If f or a step succeeds after it has noticed a timeout or a worker's stop,
// its result is discarded, because it may be incomplete. The run counts as that
// timeout or stop. To notice is to receive from ctx.Done() or to get an error
// from ctx.Err(), which a derived context that is still in use does too. Steps
// without a Timeout of their own share one context, so if one notices, all that
// are running count as having noticed. A function that is merely late keeps its
// result. To return what is ready after some time, derive a context with a
// shorter timeout. For work that must be kept, use context.WithoutCancel.
//
// If f returns while a step is running in another goroutine, that step is
// finished, saved and logged. If it fails, the run fails, unless f has
// cancelled its context or has handled the failure of a concurrent step. A
// goroutine that has not reached its call is cut off, and the log names that
// call. A wait that is left in a goroutine suspends the job.
//
// f must return soon after its run has ended, as after the failure of a step. A
// second after the running steps have ended, its context is cancelled. After
// another second it is abandoned with a warning, which does not change the
// outcome of the run. If a goroutine gets a StepFailed and f then makes no
// workflow call, the worker warns after ten seconds. The run ends with that
// failure after the task's Timeout, or five minutes if it has none. If parallel
// steps fail, the longest of their client.RetryAfter applies.
func (t *Task[Args, Result]) Handle(app *App, f func(context.Context, Args) (Result, error)) {
	t.def.handle(app, func(ctx context.Context, args pointer) (pointer, error) {
		result, err := f(ctx, *args.(*Args))
		return &result, err
	})
}

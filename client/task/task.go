package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/joboption"
)

const defaultQueue = "default"

// Options configure a task. The zero value works.
type Options struct {
	// Queue gets its jobs. Default "default".
	Queue string
	// Timeout ends the context of one attempt. Default 0: no limit.
	Timeout time.Duration

	// These are as in client.Message. By default the queue decides on retries,
	// and a job does not expire.
	Attempts            int
	Backoff, BackoffMax time.Duration
	Expires             time.Duration
	Priority            client.Priority

	// With Cron or Every, the broker publishes jobs without arguments. They are
	// as in client.Schedule. The App that handles the task makes the schedule.
	Cron, TZ string
	Every    time.Duration

	// Strict, such as new(false), overrides AppOptions.Strict for this task.
	Strict *bool

	// The broker stores one job of OnDead when a job of this task dies, also of
	// a crash. It stores one of OnCancel when a job is cancelled or expires. A
	// dead job can be retried, so report in OnDead, and undo in OnCancel.
	OnDead, OnCancel Hook
	// RestartForSignals restarts a job that has taken a signal, and would end
	// with untaken ones.
	RestartForSignals bool
}

// Validate returns an error if Define would refuse the options.
func (o Options) Validate() error {
	switch {
	case o.Attempts < client.UnlimitedAttempts || o.Backoff < client.NoBackoff || min(o.Timeout, o.BackoffMax, o.Expires, o.Every) < 0:
		return errors.New("an option is negative")
	case o.Cron != "" && o.Every != 0:
		return errors.New("it has both Cron and Every")
	case o.Cron == "" && o.TZ != "":
		return errors.New("it has TZ without Cron")
	}
	return nil
}

// PublishOptions configure one job. The zero value works.
type PublishOptions struct {
	// Unique is client.Message.Name: of the jobs that have it, one waits and
	// one runs at most.
	Unique string
	// Outbox inserts the job in a transaction, for a relay to publish. Get it
	// from InTx. Such a Job has no ID.
	Outbox Outbox

	// These are as in client.Message.
	Replace bool
	Delay   time.Duration
	At      time.Time
	Key, ID string
	Headers client.Headers

	// Unless they are zero, these replace the task's Options.
	Queue               string
	Attempts            int
	Backoff, BackoffMax time.Duration
	Expires             time.Duration
	Priority            *client.Priority // such as new(client.PriorityHigh)

	// IfRunning says what happens while a job with this Unique lives. It is
	// client.IfRunningJoin, client.IfRunningCancel, or "" for a second job.
	IfRunning string
	// Signal is sent with SignalValue to the job that is stored or joined, in
	// one operation. It needs IfRunning. ID recognizes a repeat of both.
	Signal      string
	SignalValue any
}

// None is the arguments or the result of a task that has none.
type None = struct{}

// Task is the definition of a task, without its function. It is immutable.
type Task[Args, Result any] struct {
	name string
	opt  Options
}

// Define returns a task, usually for a package-level variable. It panics if the
// name or an option is invalid.
//
// Args is a struct or a map. An argument that a job lacks has its zero value.
// If Args has a method Validate() error, publisher and worker both call it.
func Define[Args, Result any](name string, opt Options) *Task[Args, Result] {
	_, err := joboption.Task.Parse(name)
	if args := reflect.TypeFor[Args](); args.Kind() != reflect.Struct && args.Kind() != reflect.Map {
		err = fmt.Errorf("its arguments must be a struct or a map, not %v", args)
	}
	if err := cmp.Or(err, opt.Validate()); err != nil {
		panic(fmt.Sprintf("mortarmq: task %q: %v", name, err))
	}
	opt.Queue = cmp.Or(opt.Queue, defaultQueue)
	return &Task[Args, Result]{name, opt}
}

// Name returns the task's name.
func (t *Task[Args, Result]) Name() string { return t.name }

// Publish publishes a job, and waits until it is stored. It creates the queue
// if need be. Its errors are as those of client.Producer.Publish.
func (t *Task[Args, Result]) Publish(ctx context.Context, app *App, args Args, opt PublishOptions) (Job[Result], error) {
	m, err := t.message(app, args, &opt)
	if err != nil {
		return Job[Result]{}, err
	}
	queue := cmp.Or(opt.Queue, t.opt.Queue)
	publish := app.publisher(queue)
	if opt.Outbox != nil {
		// An older broker would refuse the row for AppOptions.History, so that
		// is left to the queue's first worker.
		publish = opt.Outbox.publisher(t.strictness(app), queue, queueSpec(app.opt.Queues[queue]))
	}
	stored, err := app.wrapPublish(queue, publish)(ctx, m)
	if err != nil {
		return Job[Result]{}, err
	}
	return Job[Result]{ID: stored.JobID(), Queue: queue, Deduplicated: stored.Deduplicated, strictness: t.strictness(app)}, nil
}

func (t *Task[Args, Result]) strictness(app *App) strictness {
	return strictness{app, t.name, t.opt.Strict}
}

func (t *Task[Args, Result]) message(app *App, args Args, opt *PublishOptions) (client.Message, error) {
	value, err := encodeArgs(t.strictness(app), args)
	if err != nil {
		return client.Message{}, err
	}
	m := client.Message{
		Task: t.name, Value: value, Key: []byte(opt.Key), Headers: slices.Clone(opt.Headers),
		ID: opt.ID, Name: opt.Unique, Replace: opt.Replace, Delay: opt.Delay, At: opt.At,
		Priority:   *cmp.Or(opt.Priority, &t.opt.Priority),
		Attempts:   cmp.Or(opt.Attempts, t.opt.Attempts),
		Backoff:    cmp.Or(opt.Backoff, t.opt.Backoff),
		BackoffMax: cmp.Or(opt.BackoffMax, t.opt.BackoffMax),
		Expires:    cmp.Or(opt.Expires, t.opt.Expires),
		OnDead:     hookText(t.opt.OnDead), OnCancel: hookText(t.opt.OnCancel),
		IfRunning: opt.IfRunning, Signal: opt.Signal,
	}
	m.Headers.Set(contentType.Name, contentType.Value)
	if opt.SignalValue != nil {
		m.SignalValue, err = encodeAny(t.strictness(app), signalPlace(opt.Signal), opt.SignalValue)
	}
	return m, err
}

var contentType = client.Header{Name: "content-type", Value: "application/json"}

// Job returns the job with an id that was kept, in the task's queue.
func (t *Task[Args, Result]) Job(app *App, id string) Job[Result] {
	return Job[Result]{ID: id, Queue: t.opt.Queue, strictness: t.strictness(app)}
}

// Handle makes app run f for the task's jobs. Call it before the app works. It
// panics if the app already has a task of that name.
func (t *Task[Args, Result]) Handle(app *App, f func(context.Context, Args) (Result, error)) {
	if _, ok := app.routes[t.name]; ok {
		panic(fmt.Sprintf("mortarmq: two tasks are named %q", t.name))
	}
	finish := func(ctx context.Context, args Args) ([]byte, error) {
		result, err := f(ctx, args)
		if err != nil {
			return nil, err
		}
		return encodeResult(t.strictness(app), result)
	}
	if hook, ok := any(finish).(func(context.Context, Ended) ([]byte, error)); ok {
		app.routes[t.name] = app.hookRoute(t.opt, hook)
		return
	}
	app.routes[t.name] = route{t.opt, func(value []byte, hasBegun bool) (function, error) {
		args, err := decodeArgs[Args](t.strictness(app), value, hasBegun)
		if _, isUnknown := err.(unknownError); isUnknown {
			return nil, err
		}
		return func(ctx context.Context) ([]byte, error) {
			if err != nil { // only now, so that middleware sees the failure
				return nil, fmt.Errorf("wrong arguments: %w", err)
			}
			return finish(ctx, args)
		}, nil
	}}
}

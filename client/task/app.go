package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/internal/workflow"
)

// AppOptions configure an App. The zero value works.
type AppOptions struct {
	// Name marks the app's schedules, so that Sync can prune them. No other
	// application on the broker may have it.
	Name string
	// Queues declares settings by the name of their queue.
	Queues map[string]client.Settings
	// Middleware wraps publishes and runs. The first is the outermost.
	Middleware []Middleware
	// Logger gets failures and warnings. Default slog.Default().
	Logger *slog.Logger
	// Strict refuses an argument, a result, a step's value or a signal that
	// would not arrive equal. Without it, the app sends such a value and warns
	// once. New programs should set it. See docs/guide/values.md.
	Strict bool
}

// App publishes jobs, and routes them to the functions of their tasks. Its
// methods may be called from any goroutine. It ends with its client.
type App struct {
	c         *client.Client
	opt       AppOptions
	routes    map[string]route // by task
	producers sync.Map         // *client.Producer by queue
	warned    warnedPlaces
}

// route is a task that an App handles.
type route struct {
	Options
	// bind returns the call of the task's function with these arguments. It
	// fails only if one of them, or a field in one, is unknown.
	bind func(args []byte, hasBegun func() bool) (function, error)
}

// function is that of a task, with its arguments. It returns JSON or nil.
type function func(context.Context) ([]byte, error)

// NewApp returns an App that uses c. That may be nil if the app only publishes
// through an Outbox, or is for Task.Test.
func NewApp(c *client.Client, opt AppOptions) *App {
	return &App{c: c, opt: opt, routes: map[string]route{}, warned: warnedPlaces{byTask: map[string]map[string]bool{}}}
}

func (a *App) log() *slog.Logger { return cmp.Or(a.opt.Logger, slog.Default()) }

// strictness returns that of a task that the app handles.
func (a *App) strictness(task string) strictness { return strictness{a, task, a.routes[task].Strict} }

func (a *App) wrapPublish(queue string, p Publisher) Publisher {
	for _, m := range slices.Backward(a.opt.Middleware) {
		if m.Publish != nil {
			p = m.Publish(queue, p)
		}
	}
	return p
}

func (a *App) publisher(queue string) Publisher {
	return func(ctx context.Context, m client.Message) (client.Result, error) {
		for again := false; ; again = true {
			p, err := a.producer(ctx, queue)
			if err != nil {
				return client.Result{}, err
			}
			stored, err := p.Publish(ctx, m)
			gone := errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrClosed)
			if again || !gone || errors.Is(err, client.ErrOutcomeUnknown) {
				return stored, err
			}
			// A deleted queue must come back with the settings of the app.
			if a.producers.CompareAndDelete(queue, p) {
				_ = p.Close(ctx) // its other publishes get their own errors
			}
		}
	}
}

func (a *App) producer(ctx context.Context, queue string) (*client.Producer, error) {
	if a.c == nil {
		return nil, errors.New("mortarmq: the app has no client, so a publish needs an Outbox")
	}
	if p, ok := a.producers.Load(queue); ok {
		return p.(*client.Producer), nil
	}
	p, err := a.c.Producer(ctx, queue, client.ProducerOptions{MustExist: true})
	if errors.Is(err, client.ErrNotFound) {
		if _, err := a.create(ctx, queue); err != nil {
			return nil, err
		}
		p, err = a.c.Producer(ctx, queue, client.ProducerOptions{MustExist: true})
	}
	if err != nil {
		return nil, err
	}
	first, lost := a.producers.LoadOrStore(queue, p)
	if lost {
		_ = p.Close(ctx) // it has published nothing
	}
	return first.(*client.Producer), nil
}

// Work runs a client.Worker for each of the queues, by default those of the
// tasks that the app handles. Each has opt.Slots slots. When ctx ends or one
// worker fails, all stop as in client.Worker.Run.
//
// First it adds the declared queues, settings and schedules that are missing.
// It only warns of those that differ, and of a right that it lacks: see Sync.
// It also warns of a schedule that is no longer declared, and of a queue that
// lacks the retries that an app would have given it.
func (a *App) Work(ctx context.Context, opt client.WorkerOptions, queues ...string) error {
	if len(a.routes) == 0 {
		return errors.New("mortarmq: the app handles no task: call Handle of a task first")
	}
	if len(queues) == 0 {
		queues = a.taskQueues()
	}
	for _, queue := range queues {
		if err := a.declare(ctx, queue, false); err != nil {
			return err
		}
	}
	a.warnOfLeftovers(ctx, queues)

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error)
	for _, queue := range queues {
		go func() {
			w, err := a.c.Worker(ctx, queue, opt)
			if err == nil {
				err = w.Run(ctx, a.Handler(queue))
			}
			ended <- err
		}()
	}
	err := <-ended
	stop()
	for range queues[1:] {
		if other := <-ended; errors.Is(other, client.ErrOutcomeUnknown) {
			err = errors.Join(err, other)
		}
	}
	return err
}

func (a *App) taskQueues() (queues []string) {
	for _, r := range a.routes {
		queues = append(queues, r.Queue)
	}
	slices.Sort(queues)
	return slices.Compact(queues)
}

// knownQueues returns those of the app's tasks and settings.
func (a *App) knownQueues() []string {
	queues := slices.AppendSeq(a.taskQueues(), maps.Keys(a.opt.Queues))
	slices.Sort(queues)
	return slices.Compact(queues)
}

// Handler returns the mux of all the app's tasks, for a client.Worker of that
// queue. Unlike Work, it declares nothing.
func (a *App) Handler(queue string) client.Handler {
	return func(ctx context.Context, d *client.Delivery) error {
		store := brokerStore{a, queue, d}
		call, err := a.route(d.Task(), d.Value, func() bool {
			// An early signal gives a job its workflow id too, so only a step
			// tells. If none can be read, it is safer not to run the job.
			steps, _ := store.steps(ctx)
			return len(steps) > 0
		})
		if err != nil {
			a.log().WarnContext(ctx, "a job waits for a newer worker", "queue", queue, "task", d.Task(), "job", d.JobID(), "error", err)
			return client.Decline(err)
		}
		r := &run{strictness: a.strictness(d.Task()), id: cmp.Or(d.Workflow(), d.JobID()), delivery: d, store: store}
		handle := r.handler(call)
		for _, m := range slices.Backward(a.opt.Middleware) {
			if m.Run != nil {
				handle = m.Run(queue, handle)
			}
		}
		err = handle(context.WithValue(ctx, runKey{}, r), d)
		if errors.Is(r.endWith(nil), ErrSuspended) {
			return workflow.ErrSuspended
		}
		if err != nil {
			a.logFailure(ctx, queue, d, err)
		}
		return err
	}
}

func (a *App) route(task string, args []byte, hasBegun func() bool) (function, error) {
	r, ok := a.routes[task]
	if !ok {
		return nil, fmt.Errorf("unknown task %q", task)
	}
	call, err := r.bind(args, hasBegun)
	return guard(call, r.Timeout), err
}

// guard turns a panic and a timeout into errors, which middleware can see.
func guard(call function, timeout time.Duration) function {
	return func(ctx context.Context) (result []byte, err error) {
		defer func() {
			if v := recover(); v != nil {
				p := &client.PanicError{Value: v, Stack: debug.Stack()}
				err = fmt.Errorf("%w\n%s", p, p.Stack)
			}
		}()
		if timeout == 0 {
			return call(ctx)
		}
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		result, err = call(limited)
		if err != nil && limited.Err() == context.DeadlineExceeded {
			return nil, fmt.Errorf("timed out after %v: %w", timeout, err)
		}
		return result, err
	}
}

// logFailure logs an error if the job becomes a dead letter, and otherwise at
// most a warning.
func (a *App) logFailure(ctx context.Context, queue string, d *client.Delivery, err error) {
	how := core.SettleRetry
	var chosen interface{ Settlement() core.Settle }
	if errors.As(err, &chosen) {
		how = chosen.Settlement()
	}
	level, text := slog.LevelWarn, "a job has failed"
	switch {
	case how != core.SettleReject && (how != core.SettleRetry || ctx.Err() != nil):
		level, text = slog.LevelDebug, "a job was stopped or given back"
	case how == core.SettleReject || d.MaxAttempts > 0 && d.Failures()+1 >= d.MaxAttempts:
		level, text = slog.LevelError, "a job has failed for the last time"
	}
	a.log().Log(ctx, level, text, "queue", queue, "task", d.Task(), "job", d.JobID(), "attempt", d.Attempt, "error", err)
}

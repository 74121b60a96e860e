package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/client/task/internal/lru"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire/api"
)

// AppOptions configure an App. The zero value works.
type AppOptions struct {
	// Name marks the app's schedules and subscribers. Sync can then prune the
	// schedules, and warns if another app has a subscriber of the same name.
	// No other application on the broker may have it.
	Name string
	// Queues declares settings by the name of their queue.
	Queues map[string]client.Settings
	// Middleware wraps publishes and runs. The first is the outermost.
	Middleware []Middleware
	// Logger gets failures and warnings. Default slog.Default().
	Logger *slog.Logger
	// Strict refuses an argument, a result, a step's value or a signal that
	// would not arrive equal. Without it, the app sends such a value and warns
	// once. It also makes a step's failure safe to handle: see StepWith. An
	// Edition turns it on. See docs/guide/values.md.
	Strict bool
	// CheckReplay holds a workflow whose code no longer leads to where its last
	// run stopped, until a rollback or a deploy with Patched heals it. Without
	// it such a run takes the new path, and only warns. It needs Strict, and a
	// broker with format version 8. An Edition turns it on.
	CheckReplay bool
	// History declares history_ms for the app's queues: how long the broker
	// keeps each job's arguments, attempts and Log. Default 0: not declared.
	History time.Duration
	// HistorySteps declares history_steps, which keeps the steps, signals,
	// status and result of a finished workflow for that time too. It needs a
	// broker with format version 8.
	HistorySteps bool
	// Version is the default of client.WorkerOptions.Version in Work.
	Version string
	// Defaults apply to each task that this app publishes or handles, unless
	// the task has a value of its own. They may have Timeout, RejectOn,
	// RetryOn, AtMostOnce and IgnoreResult, which a worker applies, and
	// Attempts, Backoff, BackoffMax and Expires, which a publisher applies. So
	// give both the same. A subscriber takes those that it has as options.
	Defaults Options

	// Edition, such as "0.9", turns on all that is recommended as of that
	// release: see Rule. New programs should set it, in publishers and workers.
	// An edition never changes, and an option that is set wins over it.
	// Adopting one is an ordinary deploy, so run App.Check first. An edition
	// needs a broker with at least format version 9. Default "": none.
	Edition string
	// Without turns rules of the edition off, such as RuleInheritKey.
	Without Rule

	// ReplayCacheBytes bounds the memory in which a worker keeps the saved
	// calls of recent workflows, so that a wake fetches only the new ones. A
	// workflow stays for five minutes after the start of its last run. Default
	// 0: 64 MiB. A negative number turns the cache off.
	ReplayCacheBytes int

	// OnSettled is called when the broker has stored the success or failure of
	// an attempt. Unlike middleware, it can therefore publish a job with the
	// same Unique. Each call has its own goroutine. While more of them run than
	// a worker has slots, it starts no jobs. Work waits five seconds for them
	// before it returns. A crash loses the call, so use Options.OnDead for what
	// must happen. Task.Test and simulations do not call it.
	OnSettled func(context.Context, Settled)

	// FormerNames are earlier values of Name. The app takes over the schedules
	// and subscribers that are marked with one of them. They need a Name.
	FormerNames []string
}

// App publishes jobs, and routes them to the functions of their tasks. Its
// methods may be called from any goroutine. It ends with its client.
type App struct {
	appAccess
	c         *client.Client
	opt       AppOptions
	routes    map[string]route  // by task
	renamed   map[string]string // the name of a task by its former names
	rules     Rule              // of a task without options
	format    atomic.Int64      // the highest format version that the broker has shown
	producers sync.Map          // *client.Producer by producerKey
	cache     *lru.Cache[workflowKey, *cachedWorkflow]
	warned    *warnedPlaces
	reported  reportedKinds
	working   workCalls
	callbacks runningCallbacks
	checks    atomic.Int32 // calls of Check under way
	stuck     atomic.Int32 // see Health.Stuck

	waitReported atomic.Pointer[time.Time] // see reportWait

	topics        map[string]client.Settings // the declared ones, by name
	subscriptions map[string]*subscription   // by the name of their group
	firstSends    sync.Map                   // *firstSend by *topicDefinition

	beforeChange func(context.Context, request) error // nil outside a simulation
}

// route is a task or a subscriber that an App handles.
type route struct {
	Options
	rules   Rule
	retired retiredCalls
	// bind returns the call of the task's function with these arguments. It
	// fails only if one of them, or a field in one, is unknown.
	bind func(args []byte, hasBegun bool) (function, error)
	// checkArgs returns the error of a first run that could not take these
	// arguments. It is nil for a hook.
	checkArgs func(args []byte) error
}

// function is that of a task, with its arguments. It returns JSON or nil.
type function func(context.Context) ([]byte, error)

// NewApp returns an App that uses c. That may be nil if the app only publishes
// through an Outbox, or is for Task.Test. It panics if opt.Defaults is invalid,
// opt.Edition is unknown, or opt has CheckReplay without Strict or FormerNames
// without a Name.
func NewApp(c *client.Client, opt AppOptions) *App {
	if err := opt.Defaults.validateAsDefaults(); err != nil {
		panic(fmt.Sprintf("mortarmq: AppOptions.Defaults: %v", err))
	}
	if err := checkEdition(opt.Edition, opt.Without); err != nil {
		panic(fmt.Sprintf("mortarmq: AppOptions: %v", err))
	}
	rules := resolveRules(&opt, &Options{})
	if opt.CheckReplay && !rules.has(RuleStrict) {
		panic(`mortarmq: AppOptions.CheckReplay needs Strict; Edition: "0.9" has both`)
	}
	if len(opt.FormerNames) > 0 && (opt.Name == "" || slices.Contains(opt.FormerNames, "")) {
		panic("mortarmq: AppOptions.FormerNames needs a Name, and none of them may be empty")
	}
	if c != nil && rules.has(RuleRejectRetired) {
		unexported.Of(c).RejectRetired()
	}
	a := &App{c: c, opt: opt, rules: rules, routes: map[string]route{}, renamed: map[string]string{}, warned: newWarnedPlaces(warnedPlacesMax)}
	a.topics, a.subscriptions = map[string]client.Settings{}, map[string]*subscription{}
	a.cache = lru.New[workflowKey, *cachedWorkflow](cmp.Or(opt.ReplayCacheBytes, defaultCacheBytes), cacheLifetime)
	a.appAccess = unexported.Grant(appInternals{a})
	return a
}

func (a *App) log() *slog.Logger { return cmp.Or(a.opt.Logger, slog.Default()) }

// isCalled reports whether name is the app's present name, or a former one.
func (a *App) isCalled(name string) bool {
	return name == a.opt.Name || slices.Contains(a.opt.FormerNames, name)
}

// strictness returns that of a task that the app handles.
func (a *App) strictness(task string) strictness {
	return strictness{a, kindTask, task, a.routes[task].rules}
}

// currentName returns the task that runs the jobs of a name.
func (a *App) currentName(task string) string { return cmp.Or(a.renamed[task], task) }

func (a *App) wrapPublish(queue string, p Publisher) Publisher {
	for _, m := range slices.Backward(a.opt.Middleware) {
		if m.Publish != nil {
			p = m.Publish(queue, p)
		}
	}
	return p
}

func (a *App) publisher(to destination) Publisher {
	return func(ctx context.Context, m client.Message) (client.Result, error) {
		for again := false; ; again = true {
			p, err := a.producer(ctx, to)
			if err != nil {
				return client.Result{}, err
			}
			stored, err := p.Publish(ctx, m)
			gone := errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrClosed)
			if again || !gone || errors.Is(err, client.ErrOutcomeUnknown) {
				return stored, err
			}
			// A deleted queue must come back with the settings of the app.
			if a.producers.CompareAndDelete(to.producerKey(), p) {
				_ = p.Close(ctx) // its other publishes get their own errors
			}
		}
	}
}

func (a *App) producer(ctx context.Context, to destination) (*client.Producer, error) {
	if a.c == nil {
		if r := runOf(ctx); r != nil && r.delivery == nil {
			return nil, errors.New("mortarmq: the app has no client, and Test stores no publish: " +
				"test this handler with tasktest.Simulate, or give the app a client of package brokertest")
		}
		return nil, errors.New("mortarmq: the app has no client, so a publish needs an Outbox")
	}
	if p, ok := a.producers.Load(to.producerKey()); ok {
		return p.(*client.Producer), nil
	}
	var p *client.Producer
	err := a.withDestination(ctx, to, func() (err error) {
		p, err = a.c.Producer(ctx, to.name, client.ProducerOptions{MustExist: true})
		return err
	})
	if err != nil {
		return nil, err
	}
	first, lost := a.producers.LoadOrStore(to.producerKey(), p)
	if lost {
		_ = p.Close(ctx) // it has published nothing
	}
	return first.(*client.Producer), nil
}

var errNoClient = errors.New("mortarmq: the app has no client: give NewApp one")

func (a *App) withQueue(ctx context.Context, queue string, use func() error) error {
	return a.withDestination(ctx, destination{name: queue}, use)
}

// withDestination calls use. If the queue or topic is missing, it creates that
// as declared and calls use again.
func (a *App) withDestination(ctx context.Context, to destination, use func() error) error {
	if a.c == nil {
		return errNoClient
	}
	if err := use(); !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if _, err := a.create(ctx, to); err != nil {
		return err
	}
	return use()
}

// Queue returns the counts and settings of a queue. If that has had no job yet,
// Queue creates it with the app's settings, as a publish would.
func (a *App) Queue(ctx context.Context, queue string) (info api.Queue, err error) {
	err = a.withQueue(ctx, queue, func() (err error) {
		info, err = a.c.Queue(ctx, queue)
		return err
	})
	return info, err
}

// Pause lets no further job of a queue start, in any worker, until Resume. It
// creates a missing queue as Queue does, and needs the right operate.
func (a *App) Pause(ctx context.Context, queue string) error {
	return a.withQueue(ctx, queue, func() error { return a.c.Pause(ctx, queue) })
}

// Resume lets the jobs of a paused queue start again.
func (a *App) Resume(ctx context.Context, queue string) error {
	return a.withQueue(ctx, queue, func() error {
		_, err := a.c.Resume(ctx, queue)
		return err
	})
}

// asWorker returns the context for a call that a worker makes on its own, which
// waits through an outage. The application's code must never get that context.
func (a *App) asWorker(ctx context.Context) context.Context {
	return context.WithValue(ctx, workflow.WaitKey{}, a.reportWait)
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
	return a.handlerOf(func(d *client.Delivery) *run {
		return a.newRun(queue, d.Task(), cmp.Or(d.Workflow(), d.JobID()), brokerStore{a.readerOf(queue, d), d})
	})
}

// handlerOf returns a handler that gives each delivery a run from newRun.
func (a *App) handlerOf(newRun func(*client.Delivery) *run) client.Handler {
	return func(ctx context.Context, d *client.Delivery) error {
		if a.opt.OnSettled != nil && !a.callbacks.awaitAtMost(ctx, unexported.Of(d).WorkerSlots()) {
			return client.Unseen(context.Cause(ctx))
		}
		var log *logBuffer
		if d.KeepsHistory() {
			log = &logBuffer{delivery: d}
			defer log.flush()
		}
		chunks, spent, start := &chunkWriter{ctx: ctx}, new(usage), new(recordedStart)
		for rerun := replay.Rerun(nil); ; {
			r := newRun(d)
			r.delivery, r.log, r.keepsPlace = d, log, d.KeepsPlace()
			r.chunks, r.usage, r.start = chunks, spent, start
			if err := r.work(ctx, rerun); !r.runsAgain {
				r.watchSettlement(ctx, err)
				unexported.Of(d).MarkReported()
				return err
			}
			rerun = r.rerun
		}
	}
}

// work runs a delivered job, and returns how to settle it.
func (r *run) work(ctx context.Context, rerun replay.Rerun) error {
	f, err := r.prepare(ctx)
	if err != nil {
		r.app.log().WarnContext(ctx, "a job waits for a newer worker", "queue", r.queue, "task", r.task, "job", r.delivery.JobID(), "error", err)
		return client.Decline(err)
	}
	r.beginReplay(rerun)
	if err := r.requireFormat(ctx); err != nil {
		// A decline would count as a failure after an hour.
		r.reportOnce(ctx, "a job waits for a newer broker", err)
		return client.ReleaseAfter(formatPause, err)
	}
	r.warnOfMissingHooks()
	r.reportExtraAttempt(ctx)
	if err := r.recordStart(ctx); err != nil {
		r.reportFailure(ctx, err)
		return err
	}

	r.report(ctx, slog.LevelDebug, "a job starts")
	err = r.app.wrapRun(r.queue, r.handler(f))(context.WithValue(ctx, runKey{}, r), r.delivery)
	err = cmp.Or(r.finishStream(), err) // here, because middleware may write too
	end := r.endWith(nil)
	err = r.endStart(ctx, r.rejectIfFinal(ctx, err))
	switch {
	case r.runsAgain:
	case errors.Is(end, ErrSuspended):
		r.report(ctx, slog.LevelDebug, "a job is suspended")
		return workflow.ErrSuspended
	case divergenceIn(end) != nil: // whatever middleware has made of it
		r.reportOnce(ctx, "a job is held", end)
		return end
	case errors.Is(context.Cause(ctx), client.ErrReceiptGone), errors.Is(end, client.ErrReceiptGone):
		r.report(ctx, slog.LevelWarn, "a job has lost its lease, and may run again")
	case err != nil:
		r.reportFailure(ctx, err)
		r.warnOfLongDelay(err)
		r.refundEstimate(ctx, err)
	default:
		r.report(ctx, slog.LevelDebug, "a job is done")
	}
	if r.cached != nil && !r.runsAgain && r.endsJob(ctx, err) {
		r.app.cache.Remove(r.cacheKey())
	}
	return err
}

// endsJob reports whether no run follows one that returns err.
func (r *run) endsJob(ctx context.Context, err error) bool {
	isCancelled := errors.Is(err, client.ErrCancelled) || errors.Is(context.Cause(ctx), client.ErrCancelled)
	return err == nil || isCancelled || settlementOf(err) == core.SettleReject || r.isLastAttempt()
}

func (r *run) isLastAttempt() bool {
	d := r.delivery
	if d == nil { // in Task.Test, only steps are retried
		return !r.hasFailedStep.Load()
	}
	return d.MaxAttempts > 0 && d.Failures()+1 >= d.MaxAttempts && !r.hasFailedStep.Load()
}

func (a *App) wrapRun(queue string, handle client.Handler) client.Handler {
	for _, m := range slices.Backward(a.opt.Middleware) {
		if m.Run != nil {
			handle = m.Run(queue, handle)
		}
	}
	return handle
}

// prepare reads what a delivered job has saved, and returns its function. It
// fails only if a newer worker may do better.
func (r *run) prepare(ctx context.Context) (function, error) {
	a, d := r.app, r.delivery
	r.args = d.Value
	if r.kind == kindSubscriber {
		return r.route.bind(d.Value, false)
	}
	if _, isKnown := a.routes[r.task]; !isKnown || d.Workflow() == "" {
		return a.route(r.task, d.Value, false)
	}
	saved, err := r.fetch(ctx)
	if err == nil {
		d.Value, err = currentArguments(saved, d.Value)
	}
	if err != nil {
		r.lacksSteps = true
		return func(context.Context) ([]byte, error) { return nil, fmt.Errorf("reading the job's steps: %w", err) }, nil
	}
	r.args = d.Value
	r.load(saved)
	if d.Failures() == 0 {
		r.lastWait.Store(lastWait(saved))
	}
	// An early signal gives a job its workflow id too, so only a step tells.
	return a.route(r.task, d.Value, len(saved.Items) > 0)
}

func (a *App) route(task string, args []byte, hasBegun bool) (function, error) {
	r, ok := a.routes[task]
	if !ok {
		return nil, fmt.Errorf("unknown task %q", task)
	}
	return r.bind(args, hasBegun)
}

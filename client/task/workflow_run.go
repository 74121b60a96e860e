package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// A run waits so long for room at the broker. Then it frees its slot, which
	// the jobs that make room may need, and comes back as much later.
	roomPatience = 10 * time.Second
	roomPause    = time.Second
)

// run is one call of a task's function.
type run struct {
	strictness
	route        route // the zero value if the app lacks the task
	queue        string
	eventID      string // of a subscriber's single event
	id           string // of the workflow
	restarts     uint32
	delivery     *client.Delivery   // nil in Task.Test
	testEvent    *client.Delivery   // what Current returns in Topic.Test
	batchSize    int                // counts the events in the call of a batch, and is otherwise 0
	batch        []*client.Delivery // those events; delivery then only stands in for them
	store        store
	log          *logBuffer
	chunks       *chunkWriter // nil in Task.Test and in a dry run
	timeout      *runTimeout
	timeoutClock runClock
	ctx          context.Context          // as the function has got it
	lastWait     atomic.Pointer[api.Step] // it is over, and has no span yet
	status       statuses
	unread       *unreadJob // nil unless it is a hook that lacks its ended job

	args          []byte          // as the last restart has left them
	page          *api.Steps      // what earlier runs have saved
	cached        *cachedWorkflow // has page, or is nil
	replay        replay.Engine
	clock         *replay.Clock // nil unless the calls get stamps
	facts         factBook
	retired       retiredCalls
	unheard       atomic.Pointer[string] // see noteUnheardCases
	changed       changedCalls
	line          replay.Line
	runsAgain     bool         // see errRunAgain
	rerun         replay.Rerun // for that next run, or nil
	withheld      withheldLines
	keepsPlace    bool // the broker does
	isChecked     bool
	recordsStarts bool
	lacksSteps    bool // they could not be read, so the task's function is not called
	// A dry run only replays, and changes nothing. That of a probe goes on
	// after a new call has failed.
	isDry, isProbe, stopsAtPlace bool

	ending chan struct{} // see announceEnd
	usage  *usage
	start  *recordedStart // nil without a worker
	// These are for watchStranded. A call of the function's own goroutine
	// clears the failure.
	branchFailure atomic.Pointer[StepFailed]
	requests      atomic.Uint64

	hasGoneOn         atomic.Bool // with a call that is not only replayed
	hasSavedCall      atomic.Bool // a step has ended, or a child has started
	hasGuessed        atomic.Bool // see warnOfGuess
	hasFailedStep     atomic.Bool // so a nack costs the job no attempt
	mayHaveFailedStep atomic.Bool // the request for that has had an unknown outcome
	hasRestarted      atomic.Bool
	wasCalled         atomic.Bool // the function was
	hasReturned       atomic.Bool // the function has
	isAbandoned       atomic.Bool // see RuleEndHandler
	wasStopped        atomic.Bool // ctx had ended when the function returned
	hasTakenSignal    atomic.Bool
	expectsSignals    atomic.Bool
	saving            sync.Mutex // guards toldFailure.isSaved and the next two; it comes before mu
	deferredChunks    []byte     // see mayCatchMovePlace and chunkEnd
	deferredBytes     int

	mu        sync.Mutex
	idle      sync.Cond             // busy or open has fallen
	sets      map[string]*api.Step  // see remember
	numbers   map[string]stepNumber // by the name of numbered steps
	waits     map[string]int        // how many of each name have returned
	used      map[string]bool       // names in this run
	busy      int                   // calls under way
	waiting   bool                  // the one under way may suspend the job
	told      []*toldFailure
	unguarded map[string]bool // steps whose own error the function has got
	end       error           // replaces whatever the function returns
	result    any             // for ResultOf

	open        []*openCall
	isFinishing bool // the function has succeeded: see finishCalls
	lateFailure error
	newSteps    int // see replayInTest

	retryDelay time.Duration // the longest that a failed step has asked for

	parked       int // of busy: see awaitBudget
	isSuspending bool

	hasOverlap bool // two calls were under way at once
	fanOut     fanOut
	series     chunkSeries
}

// call describes one call of the workflow.
type call struct {
	name, kind string
	series     string // the name of a wait without its number
	// Any error of a guarded call ends the run, except for a told failure. So
	// no branch depends on an error that the next run may not get. All calls of
	// a strict task are guarded.
	isGuarded bool
	isRepeat  bool // it is about a child that this run has started
	// A call that cannot suspend the job may overlap others of its sort.
	neverWaits bool
	// isReplay says that a saved step answers the call, though it is not final.
	isReplay func(*api.Step) bool
	// role is api.CallStep or one of its kin. With startsSet the call is also
	// the start of the set that it waits for.
	role      string
	startsSet bool
	// verify fails if the call is not the one that was saved. It may be nil.
	verify func(*api.Step) error
	// read decodes the step that answers the call. It may be nil.
	read func(*api.Step) error

	facts       facts
	callee      string   // see input
	formerNames []string // of facts.Task
}

type (
	runKey     struct{}
	meteredKey struct{} // in the context of a metered step's function
	stepKey    struct{} // in the context of a step's function
)

func runOf(ctx context.Context) *run {
	r, _ := ctx.Value(runKey{}).(*run)
	return r
}

func errNoJob(name string) error {
	return fmt.Errorf("mortarmq: %q needs the context of a job: publish the task, or call its Test", name)
}

func (a *App) newRun(queue, task, id string, s store) *run {
	task = a.currentName(task)
	return a.strictness(task).newRun(a.routes[task], queue, id, s)
}

func (s strictness) newRun(route route, queue, id string, store store) *run {
	r := &run{strictness: s, route: route, queue: queue, id: id, store: store, page: new(api.Steps), ending: make(chan struct{}, 1)}
	r.idle.L, r.usage = &r.mu, new(usage)
	r.retired = route.retired
	return r
}

// load takes what earlier runs have saved.
func (r *run) load(saved *api.Steps) {
	r.page, r.restarts = saved, saved.Restarts
	r.expectsSignals.Store(len(saved.Signals) > 0)
	r.facts.load(saved, r.cached)
	r.status.load(saved.Status)
}

// keyPrefix differs after each restart.
func keyPrefix(workflow string, restarts uint32) string {
	if restarts == 0 {
		return workflow
	}
	return fmt.Sprint(workflow, ".", restarts)
}

// handler returns the call as middleware sees it. A suspension is no failure.
func (r *run) handler(f function) client.Handler {
	return func(ctx context.Context, d *client.Delivery) error {
		result, err := r.call(ctx, f)
		if errors.Is(r.endWith(nil), ErrSuspended) || errors.Is(err, errRunAgain) {
			return nil
		}
		if err != nil || result == nil {
			return err
		}
		return unexported.Of(d).SetTaskResult(result)
	}
}

// call turns a panic and a timeout into errors, which middleware can see.
func (r *run) call(ctx context.Context, f function) ([]byte, error) {
	r.ctx = ctx
	if r.route.Timeout != 0 {
		r.timeout = newRunTimeout(ctx, &r.timeoutClock, r.strictness, r.route.Options, len(r.facts.byStep) > 0)
		defer r.timeout.ctx.stop()
		r.ctx = r.timeout.ctx
	}
	r.ctx = context.WithValue(r.ctx, functionKey{}, true)
	if r.replay.Checks() {
		defer context.AfterFunc(ctx, func() { r.replay.Stop(context.Cause(ctx)) })()
	}
	invoke := r.invoke
	if r.rules.has(RuleEndHandler) {
		invoke = r.invokeUntilEnd
	}
	result, err := invoke(ctx, f)
	end := r.endWith(nil)
	r.replay.Stop(errRunOver) // for goroutines that the function has left behind
	if r.isDry {
		return nil, r.probe(ctx, cmp.Or(end, err))
	}
	r.warnOfUnchecked()
	if divergenceIn(end) == nil && !errors.Is(end, ErrSuspended) {
		r.traceLastWait(ctx)
	}
	if end = r.probe(ctx, end); divergenceIn(end) != nil || r.replay.IsReplaying() && end != errRunAgain {
		r.withheld.write()
	}
	switch {
	case errors.Is(end, context.Canceled): // the timeout may have ended a request
		return nil, r.withRetryDelay(r.withTimeout(end))
	case end != nil:
		return nil, r.withRetryDelay(end)
	case err == nil:
		return result, r.leaveSignals(ctx)
	}
	return nil, r.giveUp(ctx, r.withTimeout(err))
}

// waitForBroker keeps an outage from using up a timeout, until end is called.
func (r *run) waitForBroker() (end func()) {
	if r.app.beforeChange != nil { // a simulation lets time pass in a request
		return func() {}
	}
	return r.timeoutClock.beginWait()
}

// isUnwinding reports whether a checked run is suspended, and its function has
// not returned yet.
func (r *run) isUnwinding() bool {
	return r.isChecked && !r.hasReturned.Load() && errors.Is(r.endWith(nil), ErrSuspended)
}

var errRunOver = errors.New("mortarmq: the function of the task has returned")

func (r *run) setResult(result any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result = result
	r.usage.mayHaveSpent.Store(true)
}

// withTimeout names the timeout if that has passed.
func (r *run) withTimeout(err error) error {
	if timeout := r.route.Timeout; timeout != 0 && r.ctx.Err() == context.DeadlineExceeded {
		return fmt.Errorf("timed out after %v: %w", timeout, err)
	}
	return err
}

func recovering[T any](ctx context.Context, f func(context.Context) (T, error)) (_ T, err error) {
	defer func() {
		if v := recover(); v != nil {
			p := &client.PanicError{Value: v, Stack: debug.Stack()}
			err = fmt.Errorf("%w\n%s", p, p.Stack)
		}
	}()
	return f(ctx)
}

// step returns the step that answers a call. Unless an earlier run has left
// one, it calls take, with the unfinished step or nil.
func (r *run) step(ctx context.Context, c *call, take func(*api.Step) (*api.Step, error)) (step *api.Step, err error) {
	if r == nil {
		return nil, errNoJob(c.name)
	}
	if err := r.refuseInSubscriber(c.name); err != nil {
		return nil, err
	}
	if c.kind != api.StepValue {
		if err := r.admitWait(c.name); err != nil {
			return nil, err
		}
	}
	if c.kind != api.StepValue { // runStep keeps its call open until it has told a failure
		open, err := r.openCall(ctx, c)
		if err != nil {
			return nil, err
		}
		defer r.closeCall(open)
	}
	if err := r.refuseRetired(c); err != nil {
		return nil, err
	}
	inBranch := replay.InBranch()
	c.facts.Stamp = r.clock.Stamp(inBranch)
	if !inBranch {
		r.branchFailure.Store(nil)
	}
	if !r.admitCall(inBranch) {
		return nil, r.endWith(errParallelWrite)
	}
	c.isGuarded = c.isGuarded || r.isStrict()
	turn := replay.Call{Name: c.name, Kind: c.role}
	if err := r.awaitTurn(ctx, c, turn, inBranch); err != nil {
		return nil, r.guard(ctx, c, err)
	}
	defer r.replay.Pass(turn)
	saved, err := r.begin(ctx, c)
	if errors.Is(err, errOtherKind) {
		err = r.misfit(err)
	}
	if err != nil {
		return nil, r.guard(ctx, c, err)
	}
	isAnswered := saved != nil && (isFinal(saved) || c.isReplay != nil && c.isReplay(saved))
	defer func() { r.leave(c, isAnswered) }()
	if err := r.compareCall(c); err != nil {
		return nil, err
	}
	if saved != nil && c.verify != nil {
		if err := c.verify(saved); err != nil {
			return nil, err
		}
	}
	step = saved
	if !isAnswered {
		if step, err = r.goOn(ctx, c, saved, take); err != nil {
			return nil, err
		}
		isAnswered = step != nil
	}

	if c.read != nil {
		if err := c.read(step); err != nil {
			return nil, err
		}
	}
	if r.stopsAtPlace && r.replay.IsOpen() {
		return nil, r.endWith(replay.ErrNotRun)
	}
	return step, r.storeDeferredStatus(ctx, false)
}

// refuseInSubscriber ends the run of a subscriber that makes a call of a
// workflow, because the broker saves those only for the jobs of a queue.
func (r *run) refuseInSubscriber(call string) error {
	if r.kind != kindSubscriber {
		return nil
	}
	return r.endWith(client.Reject(fmt.Errorf("mortarmq: %q is refused, because a subscriber cannot have steps, waits, children, a status or a stream: "+
		"publish a task instead, with an ID that contains its purpose and the EventID", call)))
}

// awaitTurn waits for the replay, unless begin is going to refuse the call.
func (r *run) awaitTurn(ctx context.Context, c *call, turn replay.Call, inBranch bool) error {
	if ctx.Value(stepKey{}) != nil || r.endWith(nil) != nil {
		return nil
	}
	if err := r.replayInTest(); err != nil {
		return err
	}
	if c.startsSet {
		start := replay.Call{Name: c.name, Kind: api.CallStart}
		if err := r.request(ctx, start, inBranch); err != nil {
			return err
		}
		r.replay.Pass(start)
	}
	return r.request(ctx, turn, inBranch)
}

// goOn makes a call that no earlier run has answered.
func (r *run) goOn(ctx context.Context, c *call, saved *api.Step, take func(*api.Step) (*api.Step, error)) (*api.Step, error) {
	if err := context.Cause(ctx); err != nil {
		return nil, r.guard(ctx, c, r.withTimeout(err))
	}
	if r.isDry {
		return nil, r.guard(ctx, c, notRun(c))
	}
	if !c.neverWaits {
		if err := r.awaitSeries(); err != nil {
			return nil, err
		}
	}
	r.warnOfGuess()
	r.hasGoneOn.Store(true)
	if err := cmp.Or(r.storeDeferredStatus(ctx, r.isReordered()), r.saveDecisions(ctx)); err != nil {
		return nil, err
	}
	if r.delivery != nil {
		unexported.Of(r.delivery).StepBegan()
	}
	if saved == nil {
		r.traceLastWait(ctx)
	}
	step, err := take(saved)
	if err != nil {
		return nil, r.guard(ctx, c, err)
	}
	if c.role == api.CallStep || c.role == api.CallStart {
		r.hasSavedCall.Store(true)
	}
	if saved == nil && c.kind != api.StepValue {
		r.resetFailures()
	}
	switch {
	case c.neverWaits:
	case c.kind == api.StepSet: // only this call makes it final
		traceWait(ctx, step)
	default:
		r.lastWait.Store(step)
	}
	return step, nil
}

func isFinal(s *api.Step) bool {
	return s.State == api.StepDone || s.State == api.StepTimedOut || s.State == api.StepCaught
}

func (r *run) begin(ctx context.Context, c *call) (*api.Step, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.awaitSuspension()
	if err := cmp.Or(r.end, asMistake(wire.CheckStepName([]byte(c.name))), r.checkPlace(ctx, c)); err != nil {
		return nil, err
	}
	if r.used == nil {
		r.used, r.unguarded = make(map[string]bool, len(r.facts.byStep)+1), map[string]bool{}
	}
	saved := r.saved(c.name)
	switch {
	case ctx.Err() != nil && !c.isGuarded:
		// A guarded call replays all the same. After an errgroup has cancelled
		// ctx, the function must still learn what it has to undo.
		return nil, context.Cause(ctx)
	case r.used[c.name] && !c.isRepeat:
		return nil, mistakef("mortarmq: the name %q is used twice in one run: "+
			"in a loop, add a number to it or the id of its item, or set StepOptions.Numbered", c.name)
	case saved != nil && saved.Kind != c.kind:
		return nil, fmt.Errorf("mortarmq: %q was saved as a %s, and is now a %s: %w", c.name, saved.Kind, c.kind, errOtherKind)
	}

	delete(r.unguarded, c.name)
	if saved == nil {
		for name := range r.unguarded {
			r.warn("the failure of "+stepPlace(name), errCaught)
		}
	}
	if c.kind == api.StepSignal || c.kind == api.StepFirst {
		r.expectsSignals.Store(true)
	}
	r.used[c.name] = true
	r.busy++
	r.hasOverlap = r.hasOverlap || r.busy > 1
	r.waiting = !c.neverWaits
	return saved, nil
}

var errOtherKind = errors.New("give it a new name")

var errCaught = errors.New("it was caught but is not saved, so a later run repeats the step and may take another branch: " +
	"make the task strict, or use StepWith")

// checkPlace returns why a call cannot be made here. The caller holds mu.
func (r *run) checkPlace(ctx context.Context, c *call) error {
	switch {
	case ctx.Value(stepKey{}) != nil:
		return mistakef("mortarmq: %q is inside step %q, which a later run skips: move it out", c.name, ctx.Value(stepKey{}))
	case r.waiting || !c.neverWaits && r.busy > 0: // a suspension would void the receipt under the other one
		return fmt.Errorf("mortarmq: %q overlaps another call of this workflow, which only steps may do: use Start and First", c.name)
	}
	return nil
}

func (r *run) leave(c *call, isAnswered bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy--
	r.waiting = false
	r.idle.Broadcast()
	// The function may try a failed step again. A set may have grown.
	r.used[c.name] = isAnswered || c.kind == api.StepSet
	if !isAnswered && !c.isGuarded && c.kind == api.StepValue {
		r.unguarded[c.name] = true
	}
	if isAnswered && c.series != "" {
		r.waits = withEntry(r.waits, c.series, r.waits[c.series]+1)
	}
}

// numberWait applies RuleNumberWaits to the name of a wait. It counts only the
// waits that have returned, so two open ones still collide. r may be nil.
func (r *run) numberWait(c *call) {
	if r == nil || !r.rules.has(RuleNumberWaits) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c.series = c.name
	if earlier := r.waits[c.name]; earlier > 0 {
		c.name = fmt.Sprint(c.name, "#", earlier+1)
	}
}

// remember lets further calls about a child find its set as it is now.
func (r *run) remember(set *api.Step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sets = withEntry(r.sets, set.Name, set)
}

// saved returns the step of a name, or nil. The caller holds mu.
func (r *run) saved(name string) *api.Step { return cmp.Or(r.sets[name], r.facts.byStep[name].step) }

// resetFailures follows the broker, which does so for each new step.
func (r *run) resetFailures() {
	if r.delivery != nil {
		unexported.Of(r.delivery).ResetFailures()
	}
}

// guard returns the error of a call, and ends the run if the call is guarded.
func (r *run) guard(ctx context.Context, c *call, err error) error {
	if r.isProbe && errors.Is(err, replay.ErrNotRun) {
		r.announceEnd()
		return err
	}
	err = r.judge(err)
	if errors.Is(err, errOldBroker) || c.isGuarded && !r.isCancelledByFunction(ctx) {
		return r.endWith(err)
	}
	return err
}

// endIfStrict is guard for an error that follows a call. err may be nil.
func (r *run) endIfStrict(err error) error {
	if err != nil && r.isStrict() {
		return r.endWith(err)
	}
	return err
}

// endWith decides how the run ends, and returns that. The first call wins.
func (r *run) endWith(err error) error {
	r.mu.Lock()
	r.end = cmp.Or(r.end, err)
	end := r.end
	r.mu.Unlock()
	if err != nil {
		r.announceEnd()
		r.replay.Stop(end)
	}
	return end
}

// withRestartAdvice adds the cures to the refusal of a step too many.
func withRestartAdvice(limit error) error {
	if !strings.Contains(limit.Error(), fmt.Sprint(wire.MaxWorkflowSteps, " steps")) {
		return limit
	}
	return fmt.Errorf("%w; in a long loop call Task.Restart, since a restart begins without steps; "+
		"to run many children, use Task.Map, which counts as one step", limit)
}

// send is change for a request that is answered with a step.
func (r *run) send(ctx context.Context, req request) (*api.Step, error) {
	o, err := r.change(ctx, req)
	switch {
	case req.Action == wire.WorkflowFail, req.Action == wire.WorkflowStatus:
		r.clock.Advance(0) // the next call is not late, but a failure's order counts from its catch
	case o.Order == 0:
	case req.Action == wire.WorkflowCatch:
		r.clock.Catch(o.Order)
	default:
		r.clock.Advance(o.Order)
	}
	return o.Step, err
}

// change changes the workflow. An answer after which the function must not go
// on ends the run.
func (r *run) change(ctx context.Context, req request) (none workflow.Outcome, _ error) {
	if err := r.refuseInSubscriber(req.Name); err != nil {
		return none, err
	}
	if req.Action != wire.WorkflowWrite { // for which the function does not wait
		defer r.waitForBroker()()
	}
	// The broker decides by the order of requests which chunks are final.
	if r.chunks != nil && req.Action != wire.WorkflowWrite {
		if err := r.chunks.flush(); err != nil {
			return none, err
		}
	}
	r.requests.Add(1)
	req.Checked = r.isChecked
	if !r.keepsPlace {
		req.Duration = 0
	}
	switch req.Action {
	case wire.WorkflowWaitTime, wire.WorkflowWaitSignal, wire.WorkflowWaitSet, wire.WorkflowWaitFirst, wire.WorkflowRestart:
		req.Log = r.log.flush() // no ack follows a suspension
	case wire.WorkflowMeter:
		if !req.Hold {
			req.Log = r.log.flush()
		}
	default:
	}
	for waited := time.Duration(0); ; waited += roomPause {
		o := r.store.change(ctx, req)
		refusal, _ := errors.AsType[*client.Error](o.Err)
		switch {
		case o.Suspended:
			return none, r.endWith(ErrSuspended)
		case refusal != nil && refusal.Reason == reason.WorkflowLimit:
			return none, r.endWith(client.Reject(withRestartAdvice(o.Err)))
		case refusal != nil && refusal.Reason == reason.FormatVersion:
			return none, fmt.Errorf("%w: %w", errOldBroker, o.Err)
		case errors.Is(o.Err, client.ErrReceiptGone):
			// The worker may hold a later delivery, which has not failed.
			return none, r.endWith(client.Unseen(o.Err))
		case errors.Is(o.Err, client.ErrCancelled):
			return none, r.endWith(o.Err)
		case !errors.Is(o.Err, client.ErrQuota):
			return o, o.Err
		case waited >= roomPatience || ctx.Err() != nil:
			return none, r.endWith(client.ReleaseAfter(roomPatience, o.Err))
		}
		select {
		case <-time.After(roomPause):
		case <-ctx.Done():
		}
	}
}

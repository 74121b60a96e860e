package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/hooks"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// A run waits so long for room at the broker. Then it frees its slot, which
	// the jobs that make room may need, and comes back as much later.
	roomPatience = 10 * time.Second
	roomPause    = time.Second
	// sendGrace lets a step be saved that has ended while its job was stopped.
	sendGrace = 5 * time.Second
)

type request = workflow.Request[client.Message]

// store keeps the workflow of one job: at the broker, or in a test's memory.
type store interface {
	change(context.Context, request) workflow.Outcome
	steps(context.Context) ([]api.Step, error)
	children(ctx context.Context, set, state, after string) (api.Children, error)
	setProgress(text []byte) error
}

// run is one call of a task's function.
type run struct {
	strictness
	id       string           // of the workflow
	delivery *client.Delivery // nil in Task.Test
	store    store

	mu      sync.Mutex
	saved   map[string]*api.Step // by earlier runs; nil until the first step
	used    map[string]bool      // names in this run
	busy    int                  // steps under way
	waiting bool                 // the one under way may suspend the job
	end     error                // replaces whatever the function returns
}

type (
	runKey  struct{}
	stepKey struct{} // in the context of a step's function
)

func runOf(ctx context.Context) *run {
	r, _ := ctx.Value(runKey{}).(*run)
	return r
}

// handler returns the call as middleware sees it. A suspension is no failure.
func (r *run) handler(call function) client.Handler {
	return func(ctx context.Context, d *client.Delivery) error {
		result, err := call(ctx)
		end := r.endWith(nil)
		if errors.Is(end, ErrSuspended) {
			return nil
		}
		if err = cmp.Or(end, err); err != nil || result == nil {
			return err
		}
		return d.SetResult(result)
	}
}

// step returns the final step of a name. Unless an earlier run has left one, it
// calls take, with the unfinished step or nil.
func (r *run) step(ctx context.Context, name, kind string, take func(*run, *api.Step) (*api.Step, error)) (step *api.Step, err error) {
	if r == nil {
		return nil, fmt.Errorf("mortarmq: %q needs the context of a job: publish the task, or call its Test", name)
	}
	saved, err := r.begin(ctx, name, kind)
	if err != nil {
		return nil, err
	}
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.busy--
		r.waiting = false
		// The function may try a failed step again. A set may have grown.
		r.used[name] = err == nil && step != nil || kind == api.StepSet
	}()
	if saved != nil && (saved.State == api.StepDone || saved.State == api.StepTimedOut) {
		return saved, nil
	}
	if r.delivery != nil {
		hooks.StepBegan(r.delivery)
	}
	step, err = take(r, saved)
	if err == nil && saved == nil && r.delivery != nil {
		hooks.ResetFailures(r.delivery)
	}
	return step, err
}

func (r *run) begin(ctx context.Context, name, kind string) (*api.Step, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := cmp.Or(r.end, context.Cause(ctx), wire.CheckStepName([]byte(name))); err != nil {
		return nil, err
	}
	if r.saved == nil {
		steps, err := r.store.steps(ctx)
		if err != nil {
			return nil, err
		}
		r.saved, r.used = map[string]*api.Step{}, map[string]bool{}
		for _, s := range steps {
			r.saved[s.Name] = &s
		}
	}

	saved, waits := r.saved[name], kind != api.StepValue
	switch {
	case ctx.Value(stepKey{}) != nil:
		return nil, fmt.Errorf("mortarmq: %q is inside step %q, which a later run skips: move it out", name, ctx.Value(stepKey{}))
	case r.waiting || waits && r.busy > 0: // a suspension would void the receipt under the other one
		return nil, fmt.Errorf("mortarmq: %q overlaps another call of this workflow, which only steps may do", name)
	case r.used[name]:
		return nil, fmt.Errorf("mortarmq: the name %q is used twice in one run: in a loop, add a number to it", name)
	case saved != nil && saved.Kind != kind:
		return nil, fmt.Errorf("mortarmq: %q was saved as a %s, and is now a %s: give it a new name", name, saved.Kind, kind)
	}
	r.used[name] = true
	r.busy++
	r.waiting = waits
	return saved, nil
}

// endWith decides how the run ends, and returns that. The first call wins.
func (r *run) endWith(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.end = cmp.Or(r.end, err)
	return r.end
}

// send changes the workflow. An answer after which the function must not go on
// ends the run.
func (r *run) send(ctx context.Context, req request) (*api.Step, error) {
	for waited := time.Duration(0); ; waited += roomPause {
		o := r.store.change(ctx, req)
		refusal, _ := errors.AsType[*client.Error](o.Err)
		switch {
		case o.Suspended:
			return nil, r.endWith(ErrSuspended)
		case refusal != nil && refusal.Reason == reason.WorkflowLimit:
			return nil, r.endWith(client.Reject(o.Err))
		case errors.Is(o.Err, client.ErrReceiptGone):
			// The worker may hold a later delivery, which has not failed.
			return nil, r.endWith(client.Unseen(o.Err))
		case errors.Is(o.Err, client.ErrCancelled):
			return nil, r.endWith(o.Err)
		case !errors.Is(o.Err, client.ErrQuota):
			return o.Step, o.Err
		case waited >= roomPatience || ctx.Err() != nil:
			return nil, r.endWith(client.ReleaseAfter(roomPatience, o.Err))
		}
		select {
		case <-time.After(roomPause):
		case <-ctx.Done():
		}
	}
}

// brokerStore is the store of a delivered job.
type brokerStore struct {
	app   *App
	queue string
	job   *client.Delivery
}

func (b brokerStore) change(running context.Context, req request) workflow.Outcome {
	ctx, cancel := context.WithCancel(context.WithoutCancel(running))
	defer cancel()
	defer context.AfterFunc(running, func() { time.AfterFunc(sendGrace, cancel) })()

	req.Receipt = string(b.job.Receipt)
	o := hooks.ChangeWorkflows(ctx, b.app.c, []request{req})[0]
	if code, _ := client.CodeOf(o.Err); code != wire.CodeUnknownTopic || req.Action != wire.WorkflowSpawn {
		return o
	}
	if _, err := b.app.create(ctx, req.Queue); err != nil {
		return workflow.Outcome{Err: err}
	}
	return hooks.ChangeWorkflows(ctx, b.app.c, []request{req})[0]
}

func (b brokerStore) steps(ctx context.Context) (steps []api.Step, err error) {
	if b.job.Workflow() == "" {
		return nil, nil
	}
	for after := "0"; after != "" && err == nil; {
		var page api.Steps
		err = hooks.Send(ctx, b.app.c, endpoint.NewRequest(endpoint.Steps, endpoint.At(b.queue, b.job.JobID()).With("after", after)), &page)
		steps, after = append(steps, page.Items...), page.Next
	}
	return steps, err
}

func (b brokerStore) children(ctx context.Context, set, state, after string) (page api.Children, err error) {
	args := endpoint.At(b.queue, b.job.JobID()).With("set", set, "state", state, "after", after)
	err = hooks.Send(ctx, b.app.c, endpoint.NewRequest(endpoint.Children, args), &page)
	return page, err
}

func (b brokerStore) setProgress(text []byte) error { return b.job.SetProgress(text) }

package task

import (
	"context"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Child is a job that the current run has started with Task.Start.
type Child[Result any] struct {
	strictness
	name          string
	allowFailures bool
}

// Start runs the task as a child of the current job, and does not wait for it.
// A later run gets the same child by its name, which First also returns.
func (t *Task[Args, Result]) Start(ctx context.Context, name string, args Args, opt ChildOptions) (Child[Result], error) {
	r := runOf(ctx)
	list := func(_ string, spawn func(Args, string) error) error { return spawn(args, "") }
	c := call{name: name, kind: api.StepSet, role: api.CallStart, neverWaits: true, isReplay: isSealed}
	set, err := r.step(ctx, c, func(saved *api.Step) (*api.Step, error) {
		return &api.Step{Name: name, Kind: api.StepSet, State: api.StepWaiting}, t.spawn(ctx, name, saved, list, &opt)
	})
	if err != nil {
		return Child[Result]{}, err
	}
	r.remember(set)
	return Child[Result]{t.strictness(r.app), name, opt.AllowFailures}, nil
}

// Result suspends the job until the child has ended: see ErrSuspended. It
// returns what Task.Call would.
func (c Child[Result]) Result(ctx context.Context) (result Result, err error) {
	r := runOf(ctx)
	set, err := r.step(ctx, call{name: c.name, kind: api.StepSet, role: api.CallResult, isRepeat: true}, func(*api.Step) (*api.Step, error) {
		return r.send(ctx, request{Action: wire.WorkflowWaitSet, Name: c.name, AllowFailures: c.allowFailures})
	})
	if err != nil {
		return result, err
	}
	r.remember(set)
	if err := r.checkSet(ctx, set); err != nil {
		return result, err
	}
	return onlyResult(ctx, c.name, results[Result](ctx, c.strictness, c.name, c.allowFailures))
}

// Cancel ends the child and the jobs below it, unless it is done. It does not
// wait for a running child to stop.
func (c Child[Result]) Cancel(ctx context.Context) error {
	r := runOf(ctx)
	cancel := call{name: c.name, kind: api.StepSet, role: api.CallCancel, isRepeat: true, neverWaits: true}
	cancel.isReplay = func(set *api.Step) bool { return set.Cancelled }
	_, err := r.step(ctx, cancel, func(*api.Step) (*api.Step, error) {
		return r.send(ctx, request{Action: wire.WorkflowCancel, Name: c.name})
	})
	return err
}

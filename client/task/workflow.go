package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/roundtrip"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ErrSuspended is the error of a wait that has suspended its job. The task's
// function should return it, and is called again when the wait is over. If it
// goes on instead, its further steps fail and its result is dropped.
var ErrSuspended = errors.New("mortarmq: the job is suspended")

// WorkflowID returns an id that is the same for each run of the current job,
// also after it was dead and retried. It is "" without a job.
func WorkflowID(ctx context.Context) string {
	if r := runOf(ctx); r != nil {
		return r.id
	}
	return ""
}

// Step calls f until it has succeeded once, and saves its value as up to 64 KiB
// of JSON. Later runs of the job get that value without a call.
//
// f runs again if the worker dies before the value is saved. So give other
// systems WorkflowID and name as an idempotency key.
func Step[T any](ctx context.Context, name string, f func(context.Context) (T, error)) (value T, err error) {
	step, err := runOf(ctx).step(ctx, name, api.StepValue, func(r *run, _ *api.Step) (*api.Step, error) {
		made, err := f(context.WithValue(ctx, stepKey{}, name))
		if err != nil {
			return nil, err
		}
		text, err := encode(r.strictness, stepPlace(name), roundtrip.Marshal, &made)
		err = cmp.Or(err, checkSize(text, wire.MaxStepValue))
		if err != nil { // a retry would only repeat the step's effect
			return nil, r.endWith(client.Reject(fmt.Errorf("step %q has run, but its value cannot be saved: %w", name, err)))
		}
		earlier, err := r.send(ctx, request{Action: wire.WorkflowSave, Name: name, Value: text})
		return cmp.Or(earlier, &api.Step{Value: text}), err
	})
	if err != nil {
		return value, err
	}
	return decodeValue[T](runOf(ctx).strictness, stepPlace(name), "the value of step "+name, step.Value)
}

// Wait suspends the job until d has passed since its first call, which may be
// 400 days. Meanwhile the job holds no worker. See ErrSuspended.
func Wait(ctx context.Context, name string, d time.Duration) error {
	_, err := runOf(ctx).step(ctx, name, api.StepWait, func(r *run, _ *api.Step) (*api.Step, error) {
		return r.send(ctx, request{Action: wire.WorkflowWaitTime, Name: name, Timeout: &d})
	})
	return err
}

// SignalOptions configure WaitForSignal. The zero value works.
type SignalOptions struct {
	// Timeout counts from the first call. Default 0: none.
	Timeout time.Duration
	// Step names the wait, as a loop must. Default: the signal's name.
	Step string
}

// WaitForSignal takes the job's oldest signal of that name, and suspends the
// job until there is one. ok is false after the timeout. See ErrSuspended.
func WaitForSignal[T any](ctx context.Context, signal string, opt SignalOptions) (value T, ok bool, err error) {
	wait := request{Action: wire.WorkflowWaitSignal, Name: cmp.Or(opt.Step, signal), Signal: signal}
	if opt.Timeout != 0 {
		wait.Timeout = &opt.Timeout
	}
	step, err := runOf(ctx).step(ctx, wait.Name, api.StepSignal, func(r *run, _ *api.Step) (*api.Step, error) { return r.send(ctx, wait) })
	if err != nil || step.State == api.StepTimedOut {
		return value, false, err
	}
	value, err = decodeValue[T](runOf(ctx).strictness, signalPlace(signal), "the value of signal "+signal, step.Value)
	return value, err == nil, err
}

package task

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Case is a child or a signal that First waits for. Get it from Child.Into or
// Signal.
type Case struct {
	name  string
	kind  string                  // api.StepSet or api.StepSignal
	check func(text []byte) error // nil if any signal fits
	store func(ctx context.Context, first *api.Step) error
}

// Into returns the child as a Case. If it wins, First stores its result in
// result, which may be nil.
func (c Child[Result]) Into(result *Result) Case {
	return Case{name: c.name, kind: api.StepSet, store: func(ctx context.Context, _ *api.Step) error {
		won, err := c.Result(ctx)
		if err == nil && result != nil {
			*result = won
		}
		return err
	}}
}

// Signal returns the Case of a signal. If it wins, First stores its value in
// value. Signal[any](name, nil) ignores the value.
func Signal[T any](name string, value *T) Case {
	return Case{name: name, kind: api.StepSignal, check: signalCheck[T](), store: func(ctx context.Context, first *api.Step) error {
		won, err := decodeSignal[T](ctx, name, first)
		if err == nil && value != nil {
			*value = won
		}
		return err
	}}
}

// First suspends the job until one of up to 64 children has ended or signals
// has come: see ErrSuspended. It returns the winner's name, or "" after the
// timeout. A timeout of 0 is none. Each later run gets the same winner, which
// is saved under name.
//
// A child also wins by failing, and the error is then that of its Result. The
// other children go on, and the other signals stay for a later wait.
func First(ctx context.Context, name string, timeout time.Duration, cases ...Case) (winner string, err error) {
	byName := map[string]Case{}
	for _, c := range cases {
		byName[c.name] = c
	}
	r := runOf(ctx)
	step, err := r.step(ctx, call{name: name, kind: api.StepFirst, role: api.CallWait}, func(*api.Step) (*api.Step, error) {
		if len(cases) == 0 || len(cases) > wire.MaxWaitFirst || len(byName) < len(cases) {
			return nil, fmt.Errorf("mortarmq: %q needs 1 to %d children and signals, with different names", name, wire.MaxWaitFirst)
		}
		wait, checks := request{Action: wire.WorkflowWaitFirst, Name: name}, signalChecks{}
		for _, c := range cases {
			if c.kind == api.StepSet {
				wait.Steps = append(wait.Steps, c.name)
			} else {
				wait.Signals = append(wait.Signals, c.name)
				checks[c.name] = c.check
			}
		}
		return r.awaitSignals(ctx, wait, timeout, checks)
	})
	if err != nil || step.State == api.StepTimedOut {
		return "", err
	}
	won := byName[step.Winner.Name]
	if won.kind != step.Winner.Kind {
		err := fmt.Errorf("mortarmq: %q was won by %q, which is no longer among its cases: put it back", name, step.Winner.Name)
		return "", r.endWith(r.misfit(err))
	}
	return won.name, won.store(ctx, step)
}

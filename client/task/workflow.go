package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/client/task/internal/roundtrip"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/joboption/optiontext"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ErrSuspended is the error of a wait that has suspended its job. The task's
// function should return it, and is called again when the wait is over. If it
// goes on instead, its further steps fail and its result is dropped.
var ErrSuspended = errors.New("mortarmq: the job is suspended")

// WorkflowID returns an id that is the same for each run of the current job,
// also after a retry or a restart. It is "" without a job. For an idempotency
// key, use StepKey.
func WorkflowID(ctx context.Context) string {
	r := runOf(ctx)
	if r == nil {
		return ""
	}
	if r.restarts > 0 && ctx.Value(stepKey{}) != nil {
		r.warn("WorkflowID", errors.New("it is the same as before the restart: as an idempotency key use StepKey, or else read it outside the step"))
	}
	return r.id
}

// StepKey returns an idempotency key for other systems. It is the same for each
// attempt of a step, and differs after a restart. ctx must be the one that the
// step's function has got: StepKey panics with any other context of a job.
// Without a job it returns "".
func StepKey(ctx context.Context) string {
	r := runOf(ctx)
	if r == nil {
		return ""
	}
	name, ok := ctx.Value(stepKey{}).(string)
	if !ok { // an empty key would switch the protection off unnoticed
		panic("mortarmq: StepKey needs the context that a step's function has got")
	}
	return r.keyPrefix() + ":" + name
}

// Step calls f until it has succeeded once, and saves its value as up to
// 512 KiB of JSON. Later runs of the job get that value without a call. f runs
// again if the worker dies before the value is saved, so give other systems
// StepKey.
//
// ctx comes from the task's function. name is what the value is saved under: it
// must be the same in each run, and no other call of the job may have it.
//
// In a strict task it is StepWith without options. In any other it returns the
// error of f, and the next run calls f again.
func Step[T any](ctx context.Context, name string, f func(context.Context) (T, error)) (value T, err error) {
	return typedStep(ctx, name, nil, f)
}

// StepOptions replace the job's retries for one step, unless they are zero.
// They are as in Options.
type StepOptions struct {
	Attempts            int
	Backoff, BackoffMax time.Duration
}

func (o StepOptions) text() api.Options {
	return optionsOf(&client.Message{Attempts: o.Attempts, Backoff: o.Backoff, BackoffMax: o.BackoffMax})
}

func optionsOf(m *client.Message) (text api.Options) {
	fields := optiontext.Fields(m)
	for _, option := range joboption.All {
		if value, ok := fields[option.Name]; ok {
			*option.Field(&text) = fmt.Sprint(value)
		}
	}
	return text
}

// StepWith is Step with retries of its own. The last failure of f, which may be
// a panic, gives a *StepFailed. Any other error ends the run as ErrSuspended
// does. So the steps below an "if err != nil" run only after the last failure.
func StepWith[T any](ctx context.Context, name string, opt StepOptions, f func(context.Context) (T, error)) (T, error) {
	return typedStep(ctx, name, &opt, f)
}

func typedStep[T any](ctx context.Context, name string, opt *StepOptions, f func(context.Context) (T, error)) (value T, err error) {
	err = runStep(ctx, name, opt, &value, func(ctx context.Context) (pointer, error) {
		made, err := f(ctx)
		return &made, err
	})
	return value, err
}

func runStep(ctx context.Context, name string, opt *StepOptions, into pointer, f func(context.Context) (pointer, error)) error {
	r := runOf(ctx)
	c := call{name: name, kind: api.StepValue, role: api.CallStep, neverWaits: true, isGuarded: opt != nil || r != nil && r.isStrict()}
	c.isReplay = func(saved *api.Step) bool { return c.isGuarded && saved.State == api.StepFailed }
	c.read = func(step *api.Step) (err error) {
		if step.State != api.StepDone {
			return nil
		}
		err = decodeValue(r.strictness, stepPlace(name), "the value of step "+name, step.Value, into)
		if err = r.misfit(err); err != nil && c.isGuarded {
			return r.endWith(err)
		}
		return err
	}
	var cause error
	var ticket *replay.Ticket
	defer func() { ticket.Leave() }()
	step, err := r.step(ctx, c, func(*api.Step) (*api.Step, error) {
		if opt != nil {
			if _, err := joboption.Encode(opt.text()); err != nil {
				return nil, fmt.Errorf("mortarmq: the options of step %q: %w", name, err)
			}
		}
		inner, span := traceStep(context.WithValue(ctx, stepKey{}, name), name)
		defer func() { endSpan(span, "", cause) }()
		if r.chunks != nil {
			r.chunks.beginStep(r, name)
		}
		var made pointer
		began := time.Now()
		endStep := r.timeout.beginStep(name)
		if c.isGuarded {
			made, cause = recovering(inner, f)
		} else {
			made, cause = f(inner)
		}
		endStep()
		switch {
		case cause == nil:
			return r.save(ctx, name, made, time.Since(began), &ticket)
		case c.isGuarded:
			return r.fail(ctx, name, opt, cause, time.Since(began))
		}
		return nil, cause
	})
	if err != nil {
		setZero(into)
		return err
	}
	if step.State != api.StepDone {
		failure := &StepFailed{Step: name, Type: step.Error.Type, Message: step.Error.Message}
		if cause != nil {
			Log(ctx).WarnContext(ctx, "a step has failed for the last time", "step", name, "error", cause)
		}
		return cmp.Or[error](r.tellFailure(failure, step, cause), failure)
	}
	return nil
}

// save sets ticket in a checked run. The caller leaves the line with it.
func (r *run) save(ctx context.Context, name string, value pointer, took time.Duration, ticket **replay.Ticket) (*api.Step, error) {
	text, err := encode(r.strictness, stepPlace(name), roundtrip.Marshal, value)
	err = cmp.Or(err, checkSize(text, wire.MaxLargeValue))
	if err != nil { // a retry would only repeat the step's effect
		return nil, r.endWith(client.Reject(fmt.Errorf("step %q has run, but its value cannot be saved: %w", name, err)))
	}
	if r.isChecked {
		*ticket = r.line.Enter()
	}
	o, err := r.change(ctx, request{Action: wire.WorkflowSave, Name: name, Value: text, Duration: took})
	if r.isChecked {
		(*ticket).Await(o.Order)
	}
	if err != nil {
		return nil, r.endIfStrict(err)
	}
	r.resetFailures()
	return cmp.Or(o.Step, &api.Step{State: api.StepDone, Value: text}), nil
}

// Wait suspends the job until d has passed since its first call, which may be
// 400 days. Meanwhile the job holds no worker. name identifies the wait, as in
// Step. See ErrSuspended.
func Wait(ctx context.Context, name string, d time.Duration) error {
	r := runOf(ctx)
	_, err := r.step(ctx, call{name: name, kind: api.StepWait, role: api.CallWait}, func(*api.Step) (*api.Step, error) {
		return r.send(ctx, request{Action: wire.WorkflowWaitTime, Name: name, Timeout: &d})
	})
	return err
}

// Restart ends the run, and begins the current job anew with these arguments
// and no steps. Its id, name, parent, status and untaken signals stay. t must
// be the job's own task. The error is never nil: see ErrSuspended.
func (t *Task[Args, Result]) Restart(ctx context.Context, args Args) error {
	return t.def.restart(ctx, &args)
}

func (t *definition) restart(ctx context.Context, args pointer) error {
	r, c := runOf(ctx), call{name: "Restart"}
	if r == nil {
		return errNoJob(c.name)
	}
	value, err := encodeArgs(r.strictness, args)
	if t.isHook() || t.name != r.task {
		err = fmt.Errorf("mortarmq: a job of task %q cannot restart as %q: it must be its own task, and no hook", r.task, t.name)
	} else if tooLarge := checkSize(value, wire.MaxLargeValue); tooLarge != nil {
		err = client.Reject(fmt.Errorf("the value of a restart: %w", tooLarge))
	}
	if err == nil {
		err = r.awaitTurn(ctx, c, replay.Restart)
	}
	r.mu.Lock()
	err = cmp.Or(r.end, err, context.Cause(ctx), r.checkPlace(ctx, c))
	r.waiting = true
	r.mu.Unlock()
	if err == nil && r.isDry {
		err = notRunError{replay.Restart}
	}
	if err == nil {
		err = cmp.Or(r.storeDeferredStatus(ctx, false), r.saveDecisions(ctx))
	}
	if err == nil {
		r.traceLastWait(ctx)
		_, err = r.send(ctx, request{Action: wire.WorkflowRestart, Value: value})
	}
	return r.endWith(err)
}

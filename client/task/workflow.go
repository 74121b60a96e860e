package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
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
	return keyPrefix(r.id, r.restarts) + ":" + name
}

// Wait suspends the job until d has passed since its first call, which may be
// 400 days. Meanwhile the job holds no worker. name identifies the wait, as in
// Step. See ErrSuspended.
func Wait(ctx context.Context, name string, d time.Duration) error {
	r := runOf(ctx)
	c := &call{name: name, kind: api.StepWait, role: api.CallWait}
	_, err := r.step(ctx, c, func(saved *api.Step) (*api.Step, error) {
		return r.send(ctx, request{Action: wire.WorkflowWaitTime, Name: name, Timeout: &d, Facts: r.creationFacts(c, saved)})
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
	r, c := runOf(ctx), &call{name: "Restart"}
	if r == nil {
		return errNoJob(c.name)
	}
	value, err := encodeArgs(r.strictness, args)
	if t.isHook() || t.name != r.task {
		err = mistakef("mortarmq: a job of task %q cannot restart as %q: it must be its own task, and no hook", r.task, t.name)
	} else if tooLarge := checkSize(value, r.valueLimit(ctx, value)); tooLarge != nil {
		err = client.Reject(fmt.Errorf("the value of a restart: %w", tooLarge))
	}
	if err == nil {
		err = r.admitWait("restart")
	}
	if err == nil {
		err = r.awaitTurn(ctx, c, replay.Restart, replay.InBranch())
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
		r.app.cache.Remove(r.cacheKey())
		_, err = r.send(ctx, request{Action: wire.WorkflowRestart, Value: value})
		r.hasRestarted.Store(errors.Is(err, ErrSuspended))
	}
	return r.endWith(r.judge(err))
}

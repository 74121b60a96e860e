package task

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha1"
	"errors"
	"fmt"
	"time"
	"uuid"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ErrSuspended is the error of a wait that has suspended its job. The task's
// function should return it, and is called again when the wait is over. If the
// function continues instead, its further steps fail and its result is dropped.
var ErrSuspended = errors.New("mortarmq: the job is suspended")

// WorkflowID returns an id that is the same for each run of the current job,
// also after a retry or a restart. It is "" without a job. For an idempotency
// key, use StepKey.
func WorkflowID(ctx context.Context) string {
	r := runOf(ctx)
	if r == nil {
		return ""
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

// urlNamespace is the UUID of the URL namespace from RFC 9562, section 6.6.
var urlNamespace = uuid.MustParse("6ba7b811-9dad-11d1-80b4-00c04fd430c8")

// UUID returns an id that is the same for name in each run of the current job,
// and differs after a restart. Like StepKey, it is derived from the workflow's
// id, so it costs no request and is not secret. Without a job it is random.
func UUID(ctx context.Context, name string) string {
	r := runOf(ctx)
	if r == nil {
		return uuid5(rand.Text())
	}
	_ = r.refuseInSubscriber("UUID") // an error ends the run, and the next workflow call returns it
	if r.delivery != nil {
		unexported.Of(r.delivery).StepBegan() // as for a step, a retry of the dead job must keep the workflow id
	}
	return uuid5("mortarmq:" + keyPrefix(r.id, r.restarts) + ":" + name)
}

func uuid5(name string) string {
	id := sha1.Sum(append(urlNamespace[:], name...))
	return formatUUID(id[:], 5)
}

// formatUUID turns the first 16 bytes of a hash into a UUID.
func formatUUID(id []byte, version byte) string {
	id[6], id[8] = id[6]&0x0f|version<<4, id[8]&0x3f|0x80 // the version and the variant
	return uuid.UUID(id).String()
}

// savedTime is the value that Now saves in its step. It is a distinct type so
// that the step can be recognized, because its start need not be recorded for a
// hook.
type savedTime string

// Now returns the time at which the job first made this call, in UTC and whole
// milliseconds. A deadline that is computed from time.Now would move with each
// replay.
//
// Each call is a numbered step: see StepOptions.Numbered. An empty name means
// "now", and each goroutine needs a name of its own. Inside a step, and without
// a job, nothing is saved. In Task.Test the time includes the waits that were
// skipped.
func Now(ctx context.Context, name string) (time.Time, error) {
	r := runOf(ctx)
	if r == nil {
		return time.Now().UTC().Truncate(time.Millisecond), nil
	}
	if err := r.refuseInSubscriber("Now"); err != nil {
		return time.Time{}, err
	}
	if ctx.Value(stepKey{}) != nil {
		return r.store.currentTime().UTC().Truncate(time.Millisecond), nil
	}
	saved, err := StepWith(ctx, cmp.Or(name, "now"), StepOptions{Numbered: true}, func(context.Context) (savedTime, error) {
		return savedTime(api.FormatTime(r.store.currentTime())), nil
	})
	if err != nil {
		return time.Time{}, err
	}
	now, err := time.Parse(time.RFC3339, string(saved))
	return now, r.endOnError(r.misfit(err))
}

// Wait suspends the job until d, which may be up to 400 days, has passed since
// the job first made this call. Meanwhile the job occupies no worker. name
// identifies the wait, as in Step, but a loop may repeat it: the second wait is
// saved as "name#2", and so on. See ErrSuspended.
func Wait(ctx context.Context, name string, d time.Duration) error {
	r := runOf(ctx)
	c := &call{name: name, kind: api.StepWait, role: api.CallWait}
	r.numberWait(c)
	_, err := r.step(ctx, c, func(saved *api.Step) (*api.Step, error) {
		return r.send(ctx, request{Action: wire.WorkflowWaitTime, Name: c.name, Timeout: &d, Facts: r.creationFacts(c, saved)})
	})
	return err
}

// Restart ends the run, and starts the current job again with these arguments
// and no saved steps. The job keeps its id, name, parent, status and unconsumed
// signals. t must be the job's own task. The error is never nil, and the
// function should return it: see ErrSuspended.
func (t *Task[Args, Result]) Restart(ctx context.Context, args Args) error {
	return t.def.restart(ctx, &args)
}

func (t *definition) restart(ctx context.Context, args pointer) error {
	r, c := runOf(ctx), &call{name: "Restart"}
	if r == nil {
		return errNoJob(c.name)
	}
	if err := r.refuseInSubscriber(c.name); err != nil {
		return err
	}
	ctx = unwatched(ctx)
	value, err := encodeArgs(r.strictness, args)
	if t.isHook() || t.name != r.task {
		err = mistakef("mortarmq: a job of task %q cannot restart as %q: it must be its own task, and no hook", r.task, t.name)
	} else if tooLarge := checkSize(value, wire.MaxWorkflowValue); tooLarge != nil {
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

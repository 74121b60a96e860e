package task

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/wire/api"
)

// functionKey marks the context of the task's function. The context of
// middleware lacks it, because middleware may make workflow calls after the
// function has returned.
type functionKey struct{}

// openCall is a call that has not returned to its goroutine yet.
type openCall struct {
	replay.Call
	ctx   context.Context
	told  int // the length of run.told when the call began
	began time.Time
	stamp *replay.Stamp // it is complete when the call closes
}

// raceMin is the shortest timer that is assumed to race against a step.
const raceMin = 2 * time.Millisecond

const awaitAdvice = "wait for its goroutine before you return"

// openCall registers a call as in progress, until closeCall. It returns an
// error if the task's function has already returned successfully.
func (r *run) openCall(ctx context.Context, c *call) (*openCall, error) {
	r.mu.Lock()
	open := &openCall{replay.Call{Name: c.name, Kind: c.role}, ctx, len(r.told), time.Now(), &c.facts.Stamp}
	isLate := r.isFinishing && ctx.Value(functionKey{}) != nil
	if !isLate {
		r.open = append(r.open, open)
	}
	isForgotten := isLate && r.isForgetful && ctx.Err() == nil
	r.mu.Unlock()

	if isForgotten {
		return nil, r.endWith(mistakef("mortarmq: the task's function has returned before its goroutine called %q: %s", c.name, awaitAdvice))
	}
	if isLate {
		return nil, errRunOver
	}
	return open, nil
}

func (r *run) closeCall(open *openCall) {
	r.sends.onReturn(open.Name)
	_ = r.settleSends() // the replay may have ended with this call; an error has ended the run
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open = slices.DeleteFunc(r.open, func(other *openCall) bool { return other == open })
	r.hasBranchReturned = r.hasBranchReturned || open.stamp.Parallel && !r.hasReturned.Load()
	r.idle.Broadcast()
}

// awaitRivalWait lets other goroutines make their calls before a goroutine
// records the wait c, and returns the error if one overlaps it. Otherwise a
// select between two waits would suspend the job for only one of them.
func (r *run) awaitRivalWait(c *call) error {
	if !c.facts.Parallel {
		return nil
	}
	// A workflow that has already waited in a goroutine must still finish.
	for _, saved := range r.facts.byStep {
		if saved.step.Kind != api.StepValue && r.facts.of(saved.step.Name).Parallel {
			return nil
		}
	}
	time.Sleep(raceMin)
	return r.endWith(nil)
}

// finishCalls is called after the task's function has succeeded. It waits for
// the calls that are still running in other goroutines, and returns the
// StepFailed of a call that has failed permanently. Any other failure has
// already ended the run.
func (r *run) finishCalls() error {
	// Let a goroutine that was started just before the return make its
	// call. Yield twice, because the scheduler sometimes resumes the caller
	// of Gosched first, for fairness.
	runtime.Gosched()
	runtime.Gosched()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isFinishing = true
	// A goroutine whose first call has only just begun cannot have lost a race.
	isNew := func(open *openCall) bool { return time.Since(open.began) < raceMin }
	r.isForgetful = !r.hasBranchReturned && len(r.told) == 0 && slices.ContainsFunc(r.open, isNew)
	for len(r.open) > 0 {
		r.idle.Wait()
	}
	if r.isForgetful {
		// Let the goroutine reach its next call, which fails the job. Otherwise
		// the scheduler would decide whether the job ends as done.
		r.mu.Unlock()
		time.Sleep(time.Millisecond)
		r.mu.Lock()
	}
	return r.lateFailure
}

// noteLateFailure is called for a step's final failure that is not saved as
// caught. If the task's function has already returned, it cannot have handled
// the failure, which is then kept for finishCalls. The caller holds mu.
func (r *run) noteLateFailure(failure *StepFailed) {
	// Ignore a call that the function has given up on: one that it has
	// cancelled, or one that was running when it got and handled another call's
	// failure.
	isGivenUp := slices.ContainsFunc(r.open, func(open *openCall) bool {
		return open.Name == failure.Step && (open.ctx.Err() == context.Canceled || open.told < len(r.told))
	})
	if r.hasReturned.Load() && !isGivenUp {
		r.lateFailure = cmp.Or[error](r.lateFailure, failure)
	}
}

package task

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
)

// functionKey is in the context of the task's function, but not in that of
// middleware, which may make calls after the function has returned.
type functionKey struct{}

// openCall is a call that has not returned to its goroutine yet.
type openCall struct {
	replay.Call
	ctx  context.Context
	told int // so many failures were told before it began
}

const awaitAdvice = "wait for its goroutine before you return"

// openCall registers a call, and closeCall must follow. With RuleFinishCalls it
// fails if the function has already succeeded.
func (r *run) openCall(ctx context.Context, c *call) (*openCall, error) {
	r.mu.Lock()
	open := &openCall{replay.Call{Name: c.name, Kind: c.role}, ctx, len(r.told)}
	isLate := r.isFinishing && ctx.Value(functionKey{}) != nil
	isRefused := isLate && r.rules.has(RuleFinishCalls)
	if !isRefused {
		r.open = append(r.open, open)
	}
	r.mu.Unlock()

	if isLate && !r.isDry {
		r.warn("a late call, "+open.String(), fmt.Errorf("job %s had already returned, so that call is cut off: %s", r.id, awaitAdvice))
	}
	if isRefused {
		return nil, errRunOver
	}
	return open, nil
}

func (r *run) closeCall(open *openCall) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open = slices.DeleteFunc(r.open, func(other *openCall) bool { return other == open })
	r.idle.Broadcast()
}

// finishCalls follows a function that has succeeded, and names the calls that
// it has left behind. With RuleFinishCalls it waits for them, and returns the
// last failure of one. Any other failure has ended the run.
func (r *run) finishCalls() error {
	finishes := r.rules.has(RuleFinishCalls)
	if finishes {
		// A goroutine that was started just before the return has yet to make
		// its call. The scheduler sometimes resumes the caller of one Gosched
		// first, for fairness.
		runtime.Gosched()
		runtime.Gosched()
	}
	r.mu.Lock()
	r.isFinishing = true
	left := slices.Clone(r.open)
	r.mu.Unlock()

	for _, open := range left {
		r.warnOfOpenCall(open)
	}
	if !finishes {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.open) > 0 {
		r.idle.Wait()
	}
	return r.lateFailure
}

func (r *run) warnOfOpenCall(open *openCall) {
	outcome := "so it waits for that call, and runs nothing after it"
	if !r.rules.has(RuleFinishCalls) || open.ctx.Err() != nil {
		outcome = "so that call is cut off"
	}
	if !r.isDry {
		r.warn("an open call, "+open.String(), fmt.Errorf("job %s has returned while %v was running, %s: %s", r.id, open.Call, outcome, awaitAdvice))
	}
}

// noteLateFailure takes a last failure that is not saved as caught. If the
// function has returned, it cannot have handled that. The caller holds mu.
func (r *run) noteLateFailure(failure *StepFailed) {
	// The function has given up on a call that it has cancelled, and on the
	// neighbours of a call whose failure it has handled.
	isGivenUp := slices.ContainsFunc(r.open, func(open *openCall) bool {
		return open.Name == failure.Step && (open.ctx.Err() == context.Canceled || open.told < len(r.told))
	})
	if r.hasReturned.Load() && !isGivenUp {
		r.lateFailure = cmp.Or[error](r.lateFailure, failure)
	}
}

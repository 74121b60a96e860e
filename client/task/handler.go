package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/unexported"
)

// handlerGrace is how long a function may continue after the end of its run,
// and again after its context was cancelled for that.
const handlerGrace = time.Second

// After a step's last failure in a branch, a function that makes no call gets a
// warning after strandedPause. Without a Timeout, its run ends after
// strandedMax.
const (
	strandedPause = 10 * time.Second
	strandedMax   = 5 * time.Minute
)

var errRunEnded = errors.New("mortarmq: the run has ended, but the task's function has not returned")

// invoke calls the task's function with r.ctx.
func (r *run) invoke(ctx context.Context, f function) (result []byte, err error) {
	r.wasCalled.Store(true)
	replay.Main(func() {
		func() {
			defer r.noteReturn()
			defer r.watchForStuck()()
			result, err = recovering(r.ctx, f)
		}()
		r.wasStopped.Store(r.ctx.Err() != nil)
		if err == nil && r.endWith(nil) == nil {
			r.warnOfInterruption(r.ctx, "its function")
		}
		if !r.isProbe {
			r.endReplay(ctx, err)
		} else if _, isSequenced := r.replay.(*replay.Sequencer); isSequenced {
			_ = r.replay.Request(ctx, replay.Return, false) // it only waits for the branches
		}
		if err == nil && !r.isProbe && r.endWith(nil) == nil {
			err = r.finishCalls()
		}
		if err == nil {
			err = r.replayInTest()
		}
	})
	return result, err
}

func (r *run) isInFunction() bool { return r.wasCalled.Load() && !r.hasReturned.Load() }

// noteReturn follows the task's function, however that has ended.
func (r *run) noteReturn() {
	r.hasReturned.Store(true)
	for _, f := range r.toldFailures() {
		hiddenCauses.Delete(f.err)
	}
}

// invokeUntilEnd is invoke with RuleEndHandler. Go cannot stop a goroutine, so
// the function gets one that the run can leave behind.
func (r *run) invokeUntilEnd(ctx context.Context, f function) ([]byte, error) {
	var cancel context.CancelCauseFunc
	r.ctx, cancel = context.WithCancelCause(r.ctx)
	defer cancel(nil)

	var result []byte
	var err error
	hasReturned, gone := false, make(chan struct{})
	go func() {
		defer close(gone)
		result, err = r.invoke(ctx, f)
		hasReturned = true
	}()
	if !r.awaitFunction(gone, cancel) {
		r.isAbandoned.Store(true)
		if !r.isDry {
			r.app.log().LogAttrs(ctx, slog.LevelWarn, "a function is abandoned, because it has not returned after the end of its run: "+
				"return the error of each step, and let whatever waits for a channel also wait for ctx.Done()", r.attrs()...)
		}
		return nil, r.endWith(errRunEnded)
	}
	if !hasReturned {
		runtime.Goexit() // as the function has, perhaps in t.Fatal
	}
	return result, err
}

// awaitFunction reports whether the function is gone in time.
func (r *run) awaitFunction(gone <-chan struct{}, cancel context.CancelCauseFunc) bool {
	select {
	case <-gone:
		return true
	case <-r.ending:
	}
	r.mu.Lock()
	for r.busy > 0 {
		r.idle.Wait()
	}
	r.mu.Unlock()

	grace := handlerGrace
	if r.isProbe { // it continues after a refusal, perhaps through slow code
		grace += replay.NewPatience(r.page.Holds, 0).Length
	}
	for range 2 {
		select {
		case <-gone:
			return true
		case <-time.After(grace):
			cancel(errRunEnded)
		}
	}
	return false
}

// watchStranded ends the run with a failure that a branch has got, if the
// function then does nothing. It probably waits for that branch, which has
// quit. Slow code looks the same, so it gets as much time as a step would.
func (r *run) watchStranded(failure *StepFailed, idle time.Duration) {
	requests := r.requests.Load()
	time.AfterFunc(strandedPause, func() {
		if r.hasReturned.Load() || r.branchFailure.Load() != failure || r.endWith(nil) != nil {
			return
		}
		r.mu.Lock()
		isActive := r.busy > 0 || r.requests.Load() != requests
		r.mu.Unlock()
		if isActive {
			r.watchStranded(failure, 0)
			return
		}
		idle += strandedPause
		err := fmt.Errorf("%w; a goroutine got that error, and the function has made no call for %v: "+
			"if it waits for that goroutine, use errgroup.WithContext, and otherwise move its slow code into a step", failure, idle)
		if idle > cmp.Or(r.route.Timeout, strandedMax) {
			_ = r.endWith(r.giveUp(r.ctx, err))
			return
		}
		r.warn("a function that may be blocked", err)
		r.watchStranded(failure, idle)
	})
}

// announceEnd tells awaitFunction that the function should now return.
func (r *run) announceEnd() {
	select {
	case r.ending <- struct{}{}:
	default:
	}
}

// warnOfInterruption follows a function that has succeeded: see
// RuleDiscardInterrupted.
func (r *run) warnOfInterruption(ctx context.Context, what string) {
	if ctx.Err() == nil || r.isDry || !r.advises(RuleDiscardInterrupted) {
		return
	}
	cause := context.Cause(ctx)
	if ctx.Err() == context.DeadlineExceeded || r.delivery != nil && unexported.Of(r.delivery).IsStop(cause) {
		r.warn("a result after an interruption", fmt.Errorf("%s has succeeded after its context had ended (%w), and the result is kept: "+
			"if it may be incomplete, return ctx.Err() instead", what, cause))
	}
}

package task

import (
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

var errRunEnded = errors.New("mortarmq: the run has ended, but the task's function has not returned")

// invoke calls the task's function with r.ctx.
func (r *run) invoke(ctx context.Context, f function) (result []byte, err error) {
	replay.Main(func() {
		func() {
			defer r.watchForStuck()()
			result, err = recovering(r.ctx, f)
		}()
		r.hasReturned.Store(true)
		r.wasStopped.Store(r.ctx.Err() != nil)
		if err == nil && r.endWith(nil) == nil {
			r.warnOfInterruption(r.ctx, "its function")
		}
		if !r.isProbe {
			r.endReplay(ctx, err)
		}
	})
	return result, err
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

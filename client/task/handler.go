package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/unexported"
)

// handlerGrace is how long a task's function may continue after its run has
// ended, before its context is cancelled. The function then gets the same time
// again, before it is abandoned.
const handlerGrace = time.Second

// If a goroutine gets the final failure of a step, and the task's function then
// makes no workflow call, the worker warns after strandedPause. It ends the run
// after the task's Timeout, or after strandedMax if there is none.
const (
	strandedPause = 10 * time.Second
	strandedMax   = 5 * time.Minute
)

var errRunEnded = errors.New("mortarmq: the run has ended, but the task's function has not returned")

// invoke calls the task's function with r.watch.
func (r *run) invoke(ctx context.Context, f function) (result []byte, err error) {
	r.wasCalled.Store(true)
	replay.Main(func() {
		func() {
			defer r.noteReturn()
			defer directory.enter().leave()
			defer r.watchForStuck()()
			result, err = recovering(r.watch, f)
		}()
		r.wasStopped.Store(r.ctx.Err() != nil)
		if err == nil && r.watch.wasNoticed() && r.isInterrupted(r.ctx) {
			r.dropResult()
			result, err = nil, errCutShort(r.ctx)
		}
		if r.kind == kindSubscriber { // it cannot have made a call
			return
		}
		if !r.isProbe {
			r.endReplay(ctx, err)
		} else {
			_ = r.replay.Request(ctx, replay.Return, false) // only waits for other goroutines to make their calls
		}
		if err == nil && !r.isProbe && r.endWith(nil) == nil {
			err = r.finishCalls()
		}
		if err == nil {
			err = r.replayInTest()
		}
		r.parkAfterFailure(ctx, err)
	})
	return result, err
}

// confirmLease is called before a step's function begins. If the process was
// frozen for longer than the lease, another worker may have run the step.
func (r *run) confirmLease() error {
	if r.delivery == nil || !unexported.Of(r.delivery).HasOverdueLease() {
		return nil
	}
	defer r.waitForBroker()()
	switch err := unexported.Of(r.delivery).ConfirmLease(r.ctx); {
	case err == nil:
		return nil
	case r.ctx.Err() != nil || errors.Is(err, client.ErrCancelled):
		return r.endWith(err)
	default:
		return r.endWith(client.Unseen(err))
	}
}

func (r *run) isInFunction() bool { return r.wasCalled.Load() && !r.hasReturned.Load() }

// noteReturn records that the task's function has ended, whether it has
// returned or panicked.
func (r *run) noteReturn() {
	r.hasReturned.Store(true)
	for _, f := range r.toldFailures() {
		hiddenCauses.Delete(f.err)
	}
}

// invokeUntilEnd calls invoke. Go cannot stop a goroutine, so a task's function
// runs in a new goroutine, which is abandoned if it does not return soon after
// the run has ended.
func (r *run) invokeUntilEnd(ctx context.Context, f function) ([]byte, error) {
	var cancel context.CancelCauseFunc
	r.ctx, cancel = context.WithCancelCause(r.ctx)
	defer cancel(nil)
	r.watch = newWatchedContext(r.ctx)
	if r.kind == kindSubscriber { // it has no call whose error it could miss
		return r.invoke(ctx, f)
	}

	var result []byte
	var err error
	hasReturned, gone := false, make(chan struct{})
	go func() {
		defer close(gone)
		replay.EnterFunction(ctx)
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
		runtime.Goexit() // the function has called Goexit, perhaps through t.Fatal, so do the same
	}
	return result, err
}

// awaitFunction waits until gone is closed, which means that the task's
// function has ended. Once the run and its calls have ended, it waits only for
// two grace periods, and calls cancel after the first. It reports whether the
// function has ended in time.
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
	// A probe is a dry run that fails each new call. Its function continues
	// afterwards, perhaps through slow code, so give it more time.
	if r.isProbe {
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

// watchStranded ends the run with failure if the task's function makes no
// further call after one of its goroutines has got that failure. The function
// is probably waiting for the goroutine, which has quit. Slow code looks the
// same, so the function gets as much time as a step would. idle is how long it
// has been inactive so far.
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
		r.warn("a function that may be blocked", fmt.Errorf("%q", err)) // the job's error may have line breaks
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

package task

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// runTimeout is the time that a run has left, which its steps share unless the
// task has Options.TimeoutPerStep. A nil one is no limit.
type runTimeout struct {
	strictness
	limit time.Duration
	ctx   context.Context // it ends at the timeout
	stop  func()          // frees ctx after the run
	timer *time.Timer     // nil unless each step gets the whole limit
	// deadline is what ctx reports although it has the timer, or nil.
	deadline atomic.Pointer[time.Time]

	mu      sync.Mutex
	longest time.Duration // of the steps that have ended
}

func newRunTimeout(parent context.Context, s strictness, opt Options, hasSteps bool) *runTimeout {
	t := &runTimeout{strictness: s, limit: opt.Timeout}
	if !opt.TimeoutPerStep && !s.rules.has(RuleTimeoutPerStep) {
		t.ctx, t.stop = context.WithTimeout(parent, t.limit)
		return t
	}
	ctx, cancel := context.WithCancelCause(parent)
	done := make(chan struct{})
	context.AfterFunc(ctx, func() { close(done) })
	t.ctx = movingDeadline{ctx, done, &t.deadline}
	if !opt.TimeoutPerStep && !hasSteps { // it may be a plain task
		t.deadline.Store(new(time.Now().Add(t.limit)))
	}
	t.timer = time.AfterFunc(t.limit, func() { cancel(context.DeadlineExceeded) })
	t.stop = func() {
		t.timer.Stop()
		cancel(nil)
	}
	return t
}

// beginStep is called before the function of a step, and end after it.
func (t *runTimeout) beginStep(name string) (end func()) {
	switch {
	case t == nil:
		return func() {}
	case t.timer != nil:
		t.renew()
		return t.renew
	}
	began := time.Now()
	deadline, _ := t.ctx.Deadline()
	left := max(deadline.Sub(began), 0)
	t.mu.Lock()
	isShort := left < t.longest
	t.mu.Unlock()
	if isShort {
		t.warnOfShare(name, left)
	}
	return func() {
		t.mu.Lock()
		t.longest = max(t.longest, time.Since(began))
		t.mu.Unlock()
		// A step that began within the first tenth has had nearly all of it.
		if t.ctx.Err() == context.DeadlineExceeded && left < t.limit-t.limit/10 {
			t.warnOfShare(name, left)
		}
	}
}

func (t *runTimeout) renew() {
	if t.ctx.Err() == nil {
		t.deadline.Store(nil)
		t.timer.Reset(t.limit)
	}
}

func (t *runTimeout) warnOfShare(step string, left time.Duration) {
	t.warn("timeout", fmt.Errorf("all steps of a run share it, so step %q got only %v of %v: "+
		"set Options.TimeoutPerStep, or a longer Timeout", step, left.Round(time.Millisecond), t.limit))
}

// movingDeadline is a context that a timer cancels, and that then reports
// context.DeadlineExceeded. It has a channel of its own, because derived
// contexts would otherwise take their error from the inner one.
type movingDeadline struct {
	context.Context
	done     chan struct{}
	deadline *atomic.Pointer[time.Time]
}

// Deadline implements context.Context.
func (c movingDeadline) Deadline() (time.Time, bool) {
	outer, hasOuter := c.Context.Deadline()
	if own := c.deadline.Load(); own != nil && (!hasOuter || own.Before(outer)) && !isDerivingDeadline() {
		return *own, true
	}
	return outer, hasOuter
}

// isDerivingDeadline reports whether context.WithTimeout or its kin is asking.
// It starts no timer if its parent's deadline is earlier, so its own would be
// lost when a step moves the parent's.
func isDerivingDeadline() bool {
	var callers [8]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	for {
		frame, hasMore := frames.Next()
		if !hasMore || !strings.HasSuffix(frame.Function, ".Deadline") {
			return strings.HasPrefix(frame.Function, "context.WithDeadline")
		}
	}
}

// Done implements context.Context.
func (c movingDeadline) Done() <-chan struct{} { return c.done }

// Err implements context.Context.
func (c movingDeadline) Err() error {
	err := c.Context.Err()
	if err == nil {
		return nil
	}
	<-c.done // it is about to close, and must be closed when Err is not nil
	if context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return err
}

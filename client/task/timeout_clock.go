package task

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// countedWait is the part of each wait for the broker that counts towards
	// a timeout, so that an endless loop of requests still times out.
	countedWait = 100 * time.Millisecond
	// standstillMax keeps a request that never succeeds from holding a slot
	// for ever.
	standstillMax = 10 * time.Minute
	// standstillPoll is how often an alarm looks at a clock that has stood.
	standstillPoll = 50 * time.Millisecond
)

// runClock is the time by which a run and its steps time out. It stands still
// while the run waits for the broker. The zero value works.
type runClock struct {
	mu           sync.Mutex
	waits        []time.Time // when each began, the oldest first
	stood        time.Duration
	countedUntil time.Time
}

// beginWait is called before a wait for the broker, and end after it.
func (c *runClock) beginWait() (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	began := time.Now()
	c.waits = append(c.waits, began)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.count()
		i := slices.Index(c.waits, began)
		c.waits = slices.Delete(c.waits, i, i+1)
	}
}

// count brings stood up to date. The caller holds mu.
func (c *runClock) count() {
	now := time.Now()
	if len(c.waits) > 0 {
		waited, counted := now.Sub(c.waits[0]), c.countedUntil.Sub(c.waits[0])
		c.stood += max(min(waited, standstillMax)-max(counted, countedWait), 0)
	}
	c.countedUntil = now
}

// lag returns for how long the clock has stood so far.
func (c *runClock) lag() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count()
	return c.stood
}

func (c *runClock) now() time.Time { return time.Now().Add(-c.lag()) }

// clockContext is context.WithTimeout on a runClock. It has a channel of its
// own, because derived contexts would otherwise take their error from the
// inner one.
type clockContext struct {
	context.Context
	clock  *runClock
	done   chan struct{}
	cancel context.CancelCauseFunc

	mu    sync.Mutex
	end   time.Time // on the clock
	timer *time.Timer
	shows deadlineShown
}

// deadlineShown says who gets the deadline of a clockContext.
type deadlineShown int

const (
	shownToAll deadlineShown = iota
	// shownToCallers leaves out derived contexts: see isDerivingDeadline.
	shownToCallers
	shownToNone
)

// withTimeout returns a context that must be stopped after its use.
func (c *runClock) withTimeout(parent context.Context, limit time.Duration, shows deadlineShown) *clockContext {
	ctx := &clockContext{clock: c, done: make(chan struct{}), end: c.now().Add(limit), shows: shows}
	ctx.Context, ctx.cancel = context.WithCancelCause(parent)
	context.AfterFunc(ctx.Context, func() { close(ctx.done) })
	ctx.mu.Lock()
	defer ctx.mu.Unlock()
	ctx.timer = time.AfterFunc(limit, ctx.ring)
	return ctx
}

func (c *clockContext) ring() {
	c.mu.Lock()
	left := c.end.Sub(c.clock.now())
	if left > 0 && c.Context.Err() == nil {
		c.timer.Reset(max(left, standstillPoll))
	}
	c.mu.Unlock()
	if left <= 0 {
		c.cancel(context.DeadlineExceeded)
	}
}

// renew begins the limit anew. The context then has no deadline of its own.
func (c *clockContext) renew(limit time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Context.Err() == nil {
		c.end, c.shows = c.clock.now().Add(limit), shownToNone
		c.timer.Reset(limit)
	}
}

func (c *clockContext) left() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(c.end.Sub(c.clock.now()), 0)
}

func (c *clockContext) stop() {
	c.cancel(nil)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timer.Stop()
}

// Deadline implements context.Context. A wait for the broker postpones it.
func (c *clockContext) Deadline() (time.Time, bool) {
	outer, hasOuter := c.Context.Deadline()
	c.mu.Lock()
	own, shows := c.end.Add(c.clock.lag()), c.shows
	c.mu.Unlock()
	if shows == shownToNone || hasOuter && outer.Before(own) || shows == shownToCallers && isDerivingDeadline() {
		return outer, hasOuter
	}
	return own, true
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
func (c *clockContext) Done() <-chan struct{} { return c.done }

// Err implements context.Context.
func (c *clockContext) Err() error {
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

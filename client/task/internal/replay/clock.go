package replay

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// lateMin is the time after a return from which a call counts as late. Go does
// not show what has woken a goroutine.
const lateMin = 2 * time.Millisecond

// Stamp says when the handler made a call. It is stored with the call.
type Stamp struct {
	// After is the highest order that had returned. It is nil without a Clock.
	After *uint32 `json:"after,omitempty"`
	// ElapsedMs is the time since the run began.
	ElapsedMs int64 `json:"elapsed_ms,omitempty"`
	// Late says that it followed a timer or other slow code, and not a return.
	Late bool `json:"late,omitempty"`
	// Resumed is the highest order that was saved when the run began.
	Resumed uint32 `json:"resumed,omitempty"`
	// Parallel says that it came from another goroutine than the handler's own.
	Parallel bool `json:"parallel,omitempty"`
}

// Clock is the highest order that a run has returned to its handler. A nil one
// records nothing.
type Clock struct {
	mu                     sync.Mutex
	order, caught, resumed uint32
	began, lastReturn      time.Time
}

// NewClock returns the clock of a run that begins now.
func NewClock(page *api.Steps) *Clock {
	now := time.Now()
	c := &Clock{began: now, lastReturn: now}
	for _, step := range Steps(page) {
		c.resumed = max(c.resumed, step.Order)
	}
	return c
}

// Stamp is called when the handler makes a call.
func (c *Clock) Stamp(inBranch bool) Stamp {
	if c == nil {
		return Stamp{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s, now := Stamp{After: new(c.order), Parallel: inBranch, Resumed: c.resumed}, time.Now()
	if elapsed := now.Sub(c.began); elapsed >= lateMin {
		s.ElapsedMs = elapsed.Milliseconds()
	}
	s.Late = now.Sub(c.lastReturn) >= lateMin
	return s
}

// Advance is called when a call returns. order is 0 if it has none.
func (c *Clock) Advance(order uint32) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.order, c.lastReturn = max(c.order, order), time.Now()
}

// Catch is called with the order that a failure gets when it is saved as
// caught. The call that follows the failure has its stamp by then.
func (c *Clock) Catch(order uint32) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.caught = max(c.caught, order)
}

// Final returns a stamp as it is to be recorded.
func (c *Clock) Final(s Stamp) Stamp {
	if c == nil {
		return s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.After = new(max(*s.After, c.caught))
	return s
}

package replay

import (
	"sync"
	"time"
)

// Shorter times are noise, and are not recorded.
const (
	elapsedMin = 50 * time.Millisecond
	lateMin    = 2 * time.Millisecond
)

// Stamp says when the handler made a call. It is stored with the call.
type Stamp struct {
	// After is the highest order that had returned. It is nil without a Clock.
	After *uint32 `json:"after,omitempty"`
	// ElapsedMs is the time since the run began.
	ElapsedMs int64 `json:"elapsed_ms,omitempty"`
	// Late says that the call did not directly follow the start or the return
	// of another one. So it may have followed a timer.
	Late bool `json:"late,omitempty"`
	// Parallel says that it came from another goroutine than the handler's own.
	Parallel bool `json:"parallel,omitempty"`
}

// Clock is the highest order that a run has returned to its handler. A nil one
// records nothing.
type Clock struct {
	mu               sync.Mutex
	order, caught    uint32
	began, lastEvent time.Time
}

// NewClock returns the clock of a run that begins now.
func NewClock() *Clock {
	now := time.Now()
	return &Clock{began: now, lastEvent: now}
}

// Stamp is called when the handler makes a call.
func (c *Clock) Stamp(inBranch bool) Stamp {
	if c == nil {
		return Stamp{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s, now := Stamp{After: new(c.order), Parallel: inBranch}, time.Now()
	if elapsed := now.Sub(c.began); elapsed >= elapsedMin {
		s.ElapsedMs = elapsed.Milliseconds()
	}
	s.Late = now.Sub(c.lastEvent) >= lateMin
	c.lastEvent = now
	return s
}

// Advance is called when a call returns.
func (c *Clock) Advance(order uint32) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.order, c.lastEvent = max(c.order, order), time.Now()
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

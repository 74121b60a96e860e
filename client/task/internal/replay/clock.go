package replay

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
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
	// DelayMs is the time since the latest return. A call that has one is late:
	// it may have followed a timer.
	DelayMs int64 `json:"delay_ms,omitempty"`
	// Resumed is the highest order that was saved when the run began.
	Resumed uint32 `json:"resumed,omitempty"`
	// KeptMs has, for a late call, how long the replay had recently kept saved
	// steps waiting. That may be why a timer has beaten one of them.
	KeptMs map[string]int64 `json:"kept_ms,omitempty"`
	// WaitedMs is how long the replay kept this call itself waiting.
	WaitedMs int64 `json:"waited_ms,omitempty"`
	// Parallel says that it came from another goroutine than the handler's own.
	Parallel bool `json:"parallel,omitempty"`
}

// Clock is the highest order that a run has returned to its handler. A nil one
// records nothing.
type Clock struct {
	mu                     sync.Mutex
	order, caught, resumed uint32
	began, lastReturn      time.Time
	kept                   []keptStep // the latest ones
}

// keptMax bounds Stamp.KeptMs.
const keptMax = 16

type keptStep struct {
	name            string
	waited, elapsed time.Duration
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
	if elapsed := now.Sub(c.began); elapsed >= elapsedMin {
		s.ElapsedMs = elapsed.Milliseconds()
	}
	if delay := now.Sub(c.lastReturn); delay >= lateMin {
		s.DelayMs = delay.Milliseconds()
	}
	return s
}

// Advance is called when a call returns.
func (c *Clock) Advance(order uint32) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.order, c.lastReturn = max(c.order, order), time.Now()
}

// noteKept is called when a saved step returns after a wait.
func (c *Clock) noteKept(name string, waited time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = append(c.kept[max(len(c.kept)+1-keptMax, 0):], keptStep{name, waited, time.Since(c.began)})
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
	if s.DelayMs == 0 || len(c.kept) == 0 {
		return s
	}
	s.KeptMs = map[string]int64{}
	for _, step := range c.kept {
		if s.ElapsedMs < (step.elapsed + paceWindow).Milliseconds() {
			s.KeptMs[step.name] = step.waited.Milliseconds()
		}
	}
	return s
}

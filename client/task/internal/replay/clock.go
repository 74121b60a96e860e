package replay

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// lateMin is the shortest time that is recorded. Anything less is noise.
	lateMin = 2 * time.Millisecond
	// keptMax bounds Stamp.KeptMs.
	keptMax = 32
)

func millis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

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
	// KeptMs has, by order, how long the replay took to return the latest saved
	// calls of branches. The first and the late calls after a replay have it,
	// because those times may have decided a race.
	KeptMs map[uint32]int64 `json:"kept_ms,omitempty"`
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
	lastTimer              time.Time  // of the latest call that no return has caused
	kept                   []keptCall // the latest ones
	lastKept               time.Time
	keptAt                 uint32 // the highest order by then
}

type keptCall struct {
	order  uint32
	waited time.Duration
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
	if delay := now.Sub(c.lastReturn); delay >= lateMin {
		s.DelayMs, c.lastTimer = delay.Milliseconds(), now
	} else if now.Sub(c.lastTimer) < lateMin { // equal timers fire together
		s.DelayMs = 1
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

// noteKept is called when a saved call of a branch returns.
func (c *Clock) noteKept(order uint32, waited time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = append(c.kept[max(len(c.kept)+1-keptMax, 0):], keptCall{order, waited})
	c.lastKept, c.keptAt = time.Now(), max(c.order, c.resumed)
}

func (c *Clock) forgetKept() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = nil
}

// Proceed completes the stamp of a call that the replay has let through.
func (c *Clock) Proceed(s *Stamp) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if waited := time.Since(c.began) - millis(s.ElapsedMs); s.Parallel && waited >= lateMin {
		s.WaitedMs = waited.Milliseconds()
	}
	if len(c.kept) > 0 && (*s.After <= c.keptAt || s.DelayMs > 0 && time.Since(c.lastKept) < paceWindow) {
		s.KeptMs = map[uint32]int64{}
		for _, call := range c.kept {
			s.KeptMs[call.order] = call.waited.Milliseconds()
		}
	}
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

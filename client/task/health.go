package task

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/unexported"
)

// Health is the state of an app's workers, for a probe.
type Health struct {
	// Live says that Work is running. It stays true while the broker is down,
	// because a restart would not help.
	Live bool
	// Ready says that the workers have started, are not stopping, and are
	// connected to the broker. Busy slots and a paused queue do not change it.
	Ready bool
	// Reason is "" if they are ready, and otherwise "starting", "stopping",
	// "stopped" or "the broker does not answer".
	Reason string
}

// Health describes the running calls of Work. It makes no request, so it
// notices a silent broker only when the client does: see
// client.Options.Keepalive.
func (a *App) Health() Health {
	health := a.working.health()
	if health.Ready && !unexported.Of(a.c).IsConnected() {
		return Health{Live: true, Reason: "the broker does not answer"}
	}
	return health
}

// workCall is a call of App.Work that has not returned.
type workCall struct {
	ctx       context.Context // ends when its workers begin to stop
	unstarted atomic.Int32    // workers
}

type workCalls struct {
	mu       sync.Mutex
	running  []*workCall
	hasEnded bool // any call
}

func (w *workCalls) begin(ctx context.Context, workers int) *workCall {
	c := &workCall{ctx: ctx}
	c.unstarted.Store(int32(workers))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = append(w.running, c)
	return c
}

func (w *workCalls) end(c *workCall) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = slices.DeleteFunc(w.running, func(other *workCall) bool { return other == c })
	w.hasEnded = true
}

func (w *workCalls) health() Health {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case len(w.running) == 0 && w.hasEnded:
		return Health{Reason: "stopped"}
	case len(w.running) == 0:
		return Health{Reason: "starting"}
	case slices.ContainsFunc(w.running, func(c *workCall) bool { return c.ctx.Err() != nil }):
		return Health{Live: true, Reason: "stopping"}
	case slices.ContainsFunc(w.running, func(c *workCall) bool { return c.unstarted.Load() > 0 }):
		return Health{Live: true, Reason: "starting"}
	}
	return Health{Live: true, Ready: true}
}

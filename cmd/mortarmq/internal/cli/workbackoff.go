package cli

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// uncountedDelayMin keeps "Retry-After: 0" from becoming a busy loop.
	uncountedDelayMin = 100 * time.Millisecond
	// The settings of the backoff are read again after settingsAge, and the
	// broker has settingsTimeout to answer.
	settingsAge     = 10 * time.Second
	settingsTimeout = 2 * time.Second
)

// backoff is that of a worker's group. It keeps a short Retry-After from using
// up a job's attempts sooner than an answer without the header would.
type backoff struct {
	settings func(context.Context) []api.Setting // returns nil if the broker does not tell

	mu          sync.Mutex
	base, limit time.Duration
	readAt      time.Time
}

// newBackoff begins with the broker's defaults, which stay if it cannot be
// asked.
func newBackoff(r *jobRunner, cl *client.Client) *backoff {
	return &backoff{base: time.Second, limit: 30 * time.Second, settings: func(ctx context.Context) []api.Setting {
		a, queue, err := r.describe(ctx, cl)
		if err == nil && r.o.group != "" {
			if group, err := a.Group(ctx, r.o.group); err == nil {
				return group.Settings
			}
		}
		return queue.Settings
	}}
}

// isAhead reports whether a job that is retried after each delay has come to
// this attempt sooner than with the backoff. Such a failure must not count. It
// goes by the attempt's number, so that workers need to share no state or
// clock.
func (b *backoff) isAhead(d *client.Delivery, delay time.Duration) bool {
	if d.Attempt == math.MaxUint16 {
		return false // the number rises no further, and the job must end some day
	}
	pause, limit := b.read()
	var waited time.Duration
	for range min(d.Attempt, d.MaxAttempts) - 1 {
		pause = min(pause, limit)
		waited += pause
		pause *= 2
	}
	return time.Duration(d.Attempt-1)*max(delay, uncountedDelayMin) < waited
}

func (b *backoff) read() (base, limit time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.readAt) < settingsAge {
		return b.base, b.limit
	}
	ctx, cancel := context.WithTimeout(context.Background(), settingsTimeout)
	defer cancel()
	for _, s := range b.settings(ctx) {
		switch s.Name {
		case "retry_backoff_base_ms":
			b.base = time.Duration(s.Value) * time.Millisecond
		case "retry_backoff_max_ms":
			b.limit = time.Duration(s.Value) * time.Millisecond
		}
	}
	b.readAt = time.Now()
	return b.base, b.limit
}

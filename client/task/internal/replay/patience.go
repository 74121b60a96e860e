package replay

import (
	"sync"
	"time"
)

const (
	// firstPatience is how long the first offer of a job waits for a goroutine.
	firstPatience = time.Second
	// doublingsMax lets patience grow to about an hour.
	doublingsMax = 12
	// A worker spends at most one part in so many of one slot on long waits that
	// are in vain.
	vainShare = 5
)

// Budget keeps the long waits of held jobs from taking a worker's slots. The
// zero value works.
type Budget struct {
	mu        sync.Mutex
	busyUntil time.Time
}

// claim returns how long a job may wait that was held so often, and a function
// to call if the wait was worth it.
func (b *Budget) claim(holds uint32, timeout time.Duration) (patience time.Duration, refund func()) {
	patience = firstPatience << min(holds, doublingsMax)
	if timeout != 0 {
		patience = min(patience, timeout)
	}
	if b == nil || patience <= firstPatience {
		return patience, func() {}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Now().Before(b.busyUntil) {
		return firstPatience, func() {}
	}
	b.busyUntil = time.Now().Add(vainShare * patience)
	return patience, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.busyUntil = time.Time{}
	}
}

// A schedule says when the saved calls of branches return. Slow code can defeat
// each of them, so the offers of a held job take turns.
type schedule uint32

const (
	inOrder  schedule = iota // each as soon as the one before it has returned
	withGaps                 // also as far apart as they have ended
	shuffled                 // each after a random time
	// Schedules is their number.
	Schedules = iota
)

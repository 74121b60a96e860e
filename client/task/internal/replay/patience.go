package replay

import (
	"sync"
	"time"
)

const (
	// firstPatience is how long the first offer of a job waits for a goroutine.
	firstPatience = time.Second
	// briefPatience is for a held job while the Budget is used up.
	briefPatience = 20 * time.Millisecond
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

// claim asks for a wait of up to longest. Unless it fails, settle must follow.
func (b *Budget) claim(longest time.Duration) bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Now().Before(b.busyUntil) {
		return false
	}
	b.busyUntil = time.Now().Add(vainShare * longest)
	return true
}

// settle ends a claim, of which so much time was spent in vain.
func (b *Budget) settle(vain time.Duration) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.busyUntil = time.Now().Add((vainShare - 1) * vain)
}

// patience is how long one run waits for its goroutines.
type patience struct {
	budget  *Budget
	holds   uint32
	timeout time.Duration // of the run, or 0
	began   time.Time

	isGranted bool // the claim of the offer's first run holds for its further ones
	isDecided bool
	claimed   time.Time // zero without a claim
}

// hasClaim reports whether a job that was held before may take its time. It asks
// the Budget only once a wait is due, which most runs never have.
func (p *patience) hasClaim() bool {
	if !p.isDecided && p.holds > 0 && (p.isGranted || p.budget.claim(p.doubled())) {
		p.claimed, p.isGranted = time.Now(), true
	}
	p.isDecided = true
	return !p.claimed.IsZero()
}

func (p *patience) doubled() time.Duration { return firstPatience << min(p.holds, doublingsMax) }

// length returns how long to wait for a goroutine. With isLikelyHeld a short wait
// can do no harm beyond one more offer.
func (p *patience) length(isLikelyHeld bool) time.Duration {
	switch {
	case p.hasClaim():
		return p.doubled()
	case isLikelyHeld && p.holds > 0:
		return briefPatience
	}
	return firstPatience
}

// limit shortens a wait to the run's timeout. Unless the run ends after it, half
// of the time stays for what follows.
func (p *patience) limit(wait time.Duration, endsRun bool) time.Duration {
	if p.timeout == 0 {
		return wait
	}
	left := max(p.timeout-time.Since(p.began), 0)
	if endsRun {
		return min(wait, left-left/10)
	}
	return min(wait, left/2)
}

// end is called when the run has come to its place, or will not.
func (p *patience) end(isVain bool) {
	switch {
	case p.claimed.IsZero():
	case isVain:
		p.budget.settle(time.Since(p.claimed))
	default:
		p.budget.settle(0)
	}
	p.isDecided, p.claimed = true, time.Time{}
}

// A schedule says when the saved calls of branches return. Slow code can defeat
// each of them, so the offers of a held job take turns.
type schedule int

const (
	inOrder  schedule = iota // each as soon as the one before it has returned
	withGaps                 // also as far apart as they have ended
	someGaps                 // each gap is kept or not, at random
	// In no order, each after as long as its function took. That suits a race
	// behind a semaphore, whose calls come late.
	withDurations
	// In no order, for a run whose goroutines had overtaken each other.
	shuffled
)

// Schedules is how many offers it takes to try all that are not random.
const Schedules = 3

// scheduleOf comes back to each schedule, since patience grows meanwhile.
func scheduleOf(holds uint32) schedule {
	turns := [...]schedule{inOrder, withGaps, withDurations, someGaps, withDurations, shuffled}
	return turns[int(holds)%len(turns)]
}

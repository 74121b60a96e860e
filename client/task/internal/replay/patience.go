package replay

import (
	"cmp"
	"time"
)

const (
	// FirstPatience is how long the first offer of a job waits for a goroutine.
	FirstPatience = time.Second
	// patienceMax applies to a task without a timeout.
	patienceMax  = 64 * time.Second
	doublingsMax = 20
)

// Patience is how long one run waits for its goroutines. The broker offers a
// held job more rarely the longer that takes.
type Patience struct {
	Length  time.Duration
	timeout time.Duration // of the run, or 0
	began   time.Time
}

// NewPatience doubles with each hold of the job.
func NewPatience(holds uint32, timeout time.Duration) Patience {
	length := FirstPatience << min(holds, doublingsMax)
	if timeout == 0 {
		return Patience{Length: min(length, patienceMax)}
	}
	return Patience{min(length, timeout), timeout, time.Now()}
}

func (p Patience) isAtLimit() bool {
	return p.Length >= min(cmp.Or(p.timeout, patienceMax), patienceMax)
}

// Limit shortens a wait to the run's timeout. Unless the run ends after it,
// half of the time stays for what follows.
func (p Patience) Limit(wait time.Duration, endsRun bool) time.Duration {
	if p.timeout == 0 {
		return wait
	}
	left := max(p.timeout-time.Since(p.began), 0)
	if endsRun {
		return min(wait, left-left/10)
	}
	return min(wait, left/2)
}

package replay

import "time"

const (
	// firstPatience is how long the first offer of a job waits for a goroutine.
	firstPatience = time.Second
	// patienceMax applies to a task without a timeout.
	patienceMax  = 64 * time.Second
	doublingsMax = 20
)

// patience is how long one run waits for its goroutines. The broker offers a
// held job more rarely the longer that takes.
type patience struct {
	length  time.Duration
	timeout time.Duration // of the run, or 0
	began   time.Time
}

func newPatience(holds uint32, timeout time.Duration) patience {
	length := firstPatience << min(holds, doublingsMax)
	if timeout == 0 {
		return patience{length: min(length, patienceMax)}
	}
	return patience{min(length, timeout), timeout, time.Now()}
}

// limit shortens a wait to the run's timeout. Unless the run ends after it,
// half of the time stays for what follows.
func (p patience) limit(wait time.Duration, endsRun bool) time.Duration {
	if p.timeout == 0 {
		return wait
	}
	left := max(p.timeout-time.Since(p.began), 0)
	if endsRun {
		return min(wait, left-left/10)
	}
	return min(wait, left/2)
}

// A schedule says when the saved calls of branches return. Slow code can defeat
// each of them, so the offers of a held job take turns.
type schedule int

const (
	inOrder  schedule = iota // each as soon as the one before it has returned
	withGaps                 // also as far apart as they have ended
	// The others keep no order, and a run that diverges begins a search.
	withDurations // each after as long as its function took
	atOnce
)

func (s schedule) keepsOrder() bool { return s < withDurations }

// Schedules is how many offers a test or a check tries.
const Schedules = 3

// scheduleOf comes back to each schedule, since patience grows meanwhile.
func scheduleOf(holds uint32) schedule {
	turns := [...]schedule{inOrder, withGaps, withDurations, atOnce}
	return turns[int(holds)%len(turns)]
}

package admin

import (
	"math"
	"time"
)

const (
	// An attempt's weight falls to 1/e in outcomesSpan. That is the default of
	// the longest backoff, so a rate does not read 0 between two retries.
	outcomesSpan = 30 * time.Second
	// Attempts that together weigh less than weightMin are forgotten.
	weightMin = 0.25
	// A group is failing if its failures weigh failingWeight, and are
	// failingShare of all attempts.
	failingWeight = 2.5
	failingShare  = 0.2
)

// outcomes has the recent successes and failures of a shared group, each
// weighted by its age.
type outcomes struct {
	done, failed             uint64 // the counters at the last reading
	recentDone, recentFailed float64
	seconds                  float64 // that were observed, weighted likewise
}

// read returns the outcomes after another reading of the counters.
func (o outcomes) read(done, failed uint64, elapsed time.Duration) outcomes {
	decay := math.Exp(-elapsed.Seconds() / outcomesSpan.Seconds())
	weigh := func(recent float64, before, now uint64) float64 {
		// A counter falls when its group is reset, or its workers forgotten.
		recent = recent*decay + float64(now-min(now, before))
		if recent < weightMin {
			return 0
		}
		return recent
	}
	return outcomes{
		done: done, recentDone: weigh(o.recentDone, o.done, done),
		failed: failed, recentFailed: weigh(o.recentFailed, o.failed, failed),
		seconds: o.seconds*decay + elapsed.Seconds(),
	}
}

// rates returns successes and failures per second.
func (o outcomes) rates() (done, failed float32) {
	seconds := max(o.seconds, rateSpan.Seconds())
	return float32(o.recentDone / seconds), float32(o.recentFailed / seconds)
}

// isFailing is api.Workforce.Failing for a group in which some jobs are
// retrying.
func (o outcomes) isFailing(retrying uint64) bool {
	if retrying > 0 && o.recentDone == 0 {
		return true // their backoff may be longer than any span
	}
	return o.recentFailed >= failingWeight && o.recentFailed >= failingShare*(o.recentFailed+o.recentDone)
}

package core

import "github.com/mortarmq/mortarmq/clock"

// env holds what all parts of a Core share.
type env struct {
	options Options
	rng     rng
	now     clock.Instant // of the turn under way
	out     *Effects      // of the turn under way
	fatal   Err           // why the broker refuses this client for good, if it does
}

func (e *env) event(ev Event) { e.out.Events = append(e.out.Events, ev) }

// backoff returns the pause before repeat number n, counted from 1. The pause
// doubles with each repeat up to Options.BackoffMax. Half of it is random, so
// that clients that failed together do not come back together.
func (e *env) backoff(n int) clock.Duration { return e.backoffUpTo(n, e.options.BackoffMax) }

func (e *env) backoffUpTo(n int, longest clock.Duration) clock.Duration {
	d := e.options.BackoffBase
	for i := 1; i < n && d < longest; i++ {
		d *= 2
	}
	d = min(d, longest)
	return d/2 + clock.Duration(e.rng.below(uint64(d/2)+1))
}

func assert(ok bool, what string) {
	if !ok {
		panic("client/core: " + what)
	}
}

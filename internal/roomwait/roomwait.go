// Package roomwait paces a publish that the broker refuses for lack of room
// (limits.md, "A publish at a limit"), for the Go client and the HTTP port.
package roomwait

import (
	"context"
	"math/rand/v2"
	"time"
)

// answerTimeMin is the least time that a repeat is given for its answer.
const answerTimeMin = 250 * time.Millisecond

// Backoff has the pauses between the tries of one publish.
type Backoff struct {
	Next, Max time.Duration

	began time.Time // of the last repeat, or zero
}

// Pause waits for the next try. It returns false once ctx has ended.
//
// A try that the deadline cuts off would turn a refusal into an unknown
// outcome. So none begins shortly before the deadline.
func (b *Backoff) Pause(ctx context.Context) bool {
	answerTime := answerTimeMin
	if !b.began.IsZero() {
		answerTime += 2 * time.Since(b.began)
	}
	pause := b.Next/2 + rand.N(b.Next/2+1)
	b.Next = max(b.Next, min(2*b.Next, b.Max))
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}

	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < answerTime {
		<-ctx.Done()
	}
	b.began = time.Now()
	return ctx.Err() == nil
}

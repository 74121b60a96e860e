package roomwait

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: the deadline falls into a pause, however long the tries take.
func TestNoTryIsCutOff(t *testing.T) {
	for took := time.Millisecond; took < 3*time.Second; took *= 2 {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			defer cancel()
			b := Backoff{Next: time.Millisecond, Max: time.Millisecond}
			tries := 0
			for b.Pause(ctx) {
				tries++
				time.Sleep(took)
				if ctx.Err() != nil {
					t.Errorf("a try of %v is cut off", took)
				}
			}
			if tries < 5 || ctx.Err() == nil {
				t.Errorf("it gives up after %d tries of %v", tries, took)
			}
		})
	}
}

//go:build linux || darwin

package driver

import "testing"

// Goal: a fast disk with a slow write now and then is written inline, and a
// slow disk by the worker.
func TestInlineFollowsTheDisk(t *testing.T) {
	const batches = 10_000
	for _, c := range []struct {
		name     string
		slow     func(batch int) bool
		from, to int // inline writes
	}{
		{"one in 100 is slow", func(b int) bool { return b%100 == 0 }, batches, batches},
		{"three in a row of 100", func(b int) bool { return b%100 < 3 }, batches * 98 / 100, batches},
		{"all", func(int) bool { return true }, batches / 100, batches / 50},
		{"the first half", func(b int) bool { return b < batches/2 }, batches/2 - slowBatches, batches * 52 / 100},
	} {
		var w inlineWrites
		inline := 0
		for b := range batches {
			if w.takesNext() {
				inline++
				w.ended(c.slow(b))
			}
		}
		if inline < c.from || inline > c.to {
			t.Errorf("%s: %d of %d batches were written inline", c.name, inline, batches)
		}
	}
}

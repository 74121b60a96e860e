package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// wantApart checks that no two nodes did something within a distance. at has
// the places at which each one did it.
func wantApart(t *testing.T, what string, at [3][]int, distance int) {
	t.Helper()
	all := slices.Sorted(slices.Values(slices.Concat(at[:]...)))
	together := 0
	for i := 1; i < len(all); i++ {
		if all[i]-all[i-1] < distance {
			together++
		}
	}
	if together > 0 || slices.ContainsFunc(at[:], func(own []int) bool { return len(own) == 0 }) {
		t.Errorf("%s: %d of %d come together: %v", what, together, len(all), at)
	}
}

// Goal: no two nodes fill a new journal file or take a checkpoint at the same
// entry, and none takes more checkpoints for that.
func TestNodesTakeTurns(t *testing.T) {
	const file = 256 << 10
	c := newLagging(t, func(c *Config) {
		s := &c.Store
		s.JournalFileBytes, s.JournalCapBytes, s.SegmentMaxBytes = file, 16*file, 1<<20
		s.CheckpointBytes, s.CheckpointEvery = 4*file, 60*clock.Minute
	})
	var files, checkpoints [3][]int
	var lastFiles, lastCheckpoint [3]int
	for m := range 350 { // about 21 to a file
		c.publish("a", 1, 7000)
		c.level()
		for i := range c.nodes {
			n := len(slices.DeleteFunc(c.nodes[i].disk.Files(), func(path string) bool { return !strings.HasPrefix(path, "journal/") }))
			if m > 5 && n > lastFiles[i] { // the first files of a start come at once
				files[i] = append(files[i], m)
			}
			at := int(c.nodes[i].node.store.CheckpointOp())
			if at > lastCheckpoint[i] {
				checkpoints[i] = append(checkpoints[i], at)
			}
			lastFiles[i], lastCheckpoint[i] = n, at
		}
	}
	wantApart(t, "new files", files, 4)
	wantApart(t, "checkpoints", checkpoints, 15)
	if n := len(slices.Concat(checkpoints[:]...)); n > 13 {
		t.Errorf("%d checkpoints for four times CheckpointBytes on three nodes", n)
	}
}

// Goal: checkpoints that are due by their age come at different times, too.
func TestNodesTakeTurnsWhenQuiet(t *testing.T) {
	c := newLagging(t, nil)
	var at [3][]int
	for end := c.now.Mono.Add(35 * clock.Second); c.now.Mono < end; c.step() {
		for i := range c.nodes {
			if at[i] == nil && c.nodes[i].node.store.CheckpointOp() > 0 {
				at[i] = []int{int(c.now.Mono.Sub(0).Millis())}
			}
		}
	}
	wantApart(t, "checkpoints", at, 1000)
}

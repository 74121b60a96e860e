package node

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// Goal: a node takes checkpoints though none of its lives is as long as the
// time between two of them. Otherwise each start would take longer.
func TestShortLivesTakeCheckpoints(t *testing.T) {
	c := newLagging(t, func(c *Config) {
		c.Store.CheckpointBytes, c.Store.JournalCapBytes = 64<<20, 256<<20
	})
	for range 3 {
		c.wait(12 * clock.Second)
		c.publish("a", 1, 10)
		c.level()
		c.kill(c.late)
		c.start(c.late)
	}
	if c.level(); c.nodes[c.late].node.store.CheckpointOp() == 0 {
		t.Error("no checkpoint after 36 s")
	}
}

package node

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// Goal: both nodes keep their journal over checkpoints for one that is away,
// and give it up when that one has caught up.
func TestJournalIsKeptForAFollower(t *testing.T) {
	c := newLagging(t, nil)
	c.kill(c.late)
	c.publish("a", 20, 15_000)
	c.wait(clock.Second)
	kept := c.nodes[c.other].node.store.Stats().JournalFiles
	c.kill(c.lead)
	c.start(c.late)
	c.level()
	c.start(c.lead)
	c.level()
	c.publish("a", 20, 15_000)
	c.wait(clock.Second)
	for i := range c.nodes {
		if files := c.nodes[i].node.store.Stats().JournalFiles; files >= kept || c.logged(i, "fetching") > 0 {
			t.Errorf("node %d has %d journal files, after %d; its log: %q", i+1, files, kept, c.nodes[i].logs)
		}
	}
}

package node

import (
	"slices"
	"strings"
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
		c.pass(12 * clock.Second)
		c.publish("a", 1, 10)
		c.level()
		c.kill(c.late)
		c.start(c.late)
	}
	if c.level(); c.nodes[c.late].node.store.CheckpointOp() == 0 {
		t.Error("no checkpoint after 36 s")
	}
}

// Goal: a restarted node warns if it goes on without a silent peer, and not if
// it has heard both.
func TestRestartWithoutPeerWarns(t *testing.T) {
	c := newCluster(t)
	warned := func(i int) bool {
		return slices.ContainsFunc(c.nodes[i].logs, func(l string) bool { return strings.Contains(l, "goes on without node 3") })
	}
	c.healthy()
	c.kill(1)
	c.start(1)
	if c.healthy(); warned(0) || warned(1) {
		t.Fatal("a warning, although all nodes run")
	}

	c.kill(2)
	c.kill(1)
	c.start(1)
	c.until("the warning", func() bool { return warned(1) })
	if warned(0) {
		t.Error("a warning of the node that has not restarted")
	}
}

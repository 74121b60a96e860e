package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
)

// Goal: the log stays at its version while one node knows no higher one,
// whoever leads. Then it is raised, and never falls. An older binary ends.
func TestVersionIsRaised(t *testing.T) {
	const older = format.OldestInCluster
	binaries := [3]uint8{older, older, older}
	c := newLagging(t, func(c *Config) { c.Settings.Version = binaries[c.Store.NodeID-1] })
	restart := func(i int, binary, want uint8) {
		t.Helper()
		c.kill(i)
		c.publish("a", 3, 15_000)
		binaries[i] = binary
		c.start(i)
		c.wait(5 * clock.Second)
		c.level()
		if got := c.serving().view.Settings().Version; got != want {
			t.Fatalf("the log has version %d, want %d", got, want)
		}
	}
	restart(c.other, older+1, older)
	restart(c.lead, older+1, older)
	restart(c.late, older, older)
	c.awaitLog(c.late, "upgrade the older one")
	restart(c.late, older+1, older+1)
	c.want("node.version_raised", 1)

	m := &c.nodes[c.late]
	m.mayFail = true
	restart(c.late, older, older+1)
	if !strings.Contains(m.exit, "SEGMENT_VERSION_TOO_NEW") {
		t.Fatalf("the older binary: %q", m.exit)
	}
	for _, i := range []int{c.lead, c.other} { // they never hear of the third
		c.kill(i)
		c.start(i)
	}
	if got := c.serving().view.Settings().Version; got != older+1 {
		t.Fatalf("the version fell to %d", got)
	}
}

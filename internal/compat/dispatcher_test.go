//go:build linux || darwin

package compat

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
)

// Goal: keys that are blocked in a cluster of format 4 go on in order, whether
// the release or a pinned node leads, and also after the format is raised.
// Until then both kinds of leader refuse what only format 5 can hold.
func TestBlockedKeysInCluster(t *testing.T) { againstReleases(t, testBlockedKeysInCluster) }

func testBlockedKeysInCluster(t *testing.T, r release, old, now programs) {
	if r.format != format.VersionFourth {
		t.Skip("only format 4 blocks keys without an index")
	}
	const released, pinned, other = 0, 1, 2
	c := newCluster(t)
	c.start(released, old)
	c.start(pinned, now, r.pin())
	c.start(other, now, r.pin())
	leading := func(i int) operator {
		c.lead(i)
		return now.against(c.nodes[:]...)
	}
	restart := func(i int, p programs) {
		c.nodes[i].stop()
		c.start(i, p)
		c.nodes[i].ready()
	}
	const urgent = "mortarmq pub urgent --queue --priority high"
	refuses := func(o operator, line, why string) {
		t.Helper()
		got := now.run(t, o.env, "job\n", line)
		if got.code == 0 {
			t.Errorf("%s: %+v", line, got)
		}
		says(t, got.said, why)
	}

	o := leading(released)
	o.fillQueues("1")
	o.fillQueues("2")
	refuses(leading(released), urgent, "the broker does not know priorities")

	o = leading(pinned)
	o.finishQueues("1")
	o.fillQueues("3")
	refuses(leading(pinned), urgent, "a priority needs format version 5")
	refuses(o, "mortarmq topics set urgent fair=true", "format version 5")
	o.do("", "backup %s", t.TempDir()) // a checkpoint for the release to read

	restart(pinned, old)
	o = leading(pinned)
	o.finishQueues("3")

	for i := range c.nodes {
		restart(i, now)
	}
	o = now.against(c.nodes[:]...)
	eventually(t, "a log that takes priorities", func() bool { return now.run(t, o.env, "job\n", urgent).code == 0 })
	o.finishQueues("2")
}

//go:build linux || darwin

package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// pin returns the flag that pins a node to the format version of the release:
// that of a directory which the release has written.
func pin(t *testing.T) string {
	dir := t.TempDir()
	unpack(t, filepath.Join(storedBy(t), "backup.tar.gz"), dir)
	superblocks, err := filepath.Glob(dir + "/*/superblock.mmsb")
	if err != nil || len(superblocks) != 1 {
		t.Fatal(superblocks, err)
	}
	return "--format-version=" + string('0'+read(t, superblocks[0])[versionOffset])
}

// Goal: the release reads all that a pinned node has written, in a checkpoint,
// in the journal and in a backup, and comes to the same state.
func TestWayBack(t *testing.T) {
	old, now := releasedPrograms(t), currentPrograms(t)
	t.Parallel()
	dir, backup, restored := t.TempDir(), t.TempDir(), t.TempDir()

	b := now.start(t, dir, pin(t)).ready()
	now.against(b).fill("1")
	backedUp := old.against(b).state()
	old.against(b).do("", "backup %s", t.TempDir())
	now.against(b).do("", "backup %s", backup) // a backup makes a checkpoint
	now.against(b).fill("2")
	want := now.against(b).state()
	b.kill()

	old.must(t, "mortarmq verify "+dir)
	b = old.start(t, dir).ready()
	sameState(t, "the release on a pinned directory", now.against(b).state(), want)
	b.stop()

	old.must(t, "mortarmq restore "+backup+" "+restored)
	b = old.start(t, restored).ready()
	sameState(t, "the release on a pinned node's backup", old.against(b).state(), backedUp)
	b.kill()
}

// Goal: the release, a pinned node and one without a pin make one cluster,
// whoever leads. The release and the pinned node take the checkpoint of the
// third, and the pinned one can still go back.
func TestMixedCluster(t *testing.T) {
	old, now := releasedPrograms(t), currentPrograms(t)
	t.Parallel()
	const free, released, pinned = 0, 1, 2
	c := newCluster(t)
	c.start(released, old)
	c.start(pinned, now, pin(t))
	c.start(free, now)
	leading := func(i int) operator {
		c.lead(i)
		return now.against(c.nodes[:]...)
	}
	// A node that has lost its journal takes another node's checkpoint.
	rebuild := func(i int, p programs, args ...string) {
		leading(free).do("", "backup %s", t.TempDir()) // which makes a checkpoint
		c.nodes[i].kill()
		if err := os.RemoveAll(filepath.Join(c.dataDir(i), "journal")); err != nil {
			t.Fatal(err)
		}
		c.start(i, p, args...)
		c.nodes[i].await("it took a checkpoint", func() bool {
			return strings.Contains(string(read(t, c.nodes[i].log)), "switching to the checkpoint")
		})
	}

	leading(free).fill("1")
	leading(released).fill("2")
	want := leading(free).state()
	sameState(t, "the release, which has followed", leading(released).state(), want)
	rebuild(released, old)
	sameState(t, "the release, from a checkpoint", leading(released).state(), want)
	rebuild(pinned, now, pin(t))
	c.lead(free)

	c.nodes[pinned].stop()
	old.must(t, "mortarmq verify "+c.dataDir(pinned))
	c.start(pinned, old)
	sameState(t, "the release on the pinned node's directory", leading(pinned).state(), want)
}

package node

import (
	"archive/zip"
	"io/fs"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// doomedDisk returns a disk with a directory of testdata/doomed.zip. Commit
// 431706f wrote them, and was killed while it removed a doomed topic's files:
//
//   - node1 and node2 have deleted the topic big. node3 has doomed it, and its
//     log ends before the deletion.
//   - single has deleted the topic t, and had no room for the checkpoint.
func doomedDisk(t *testing.T, name string) *simdisk.Disk {
	archive, err := zip.OpenReader("testdata/doomed.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	d := simdisk.New(simdisk.Options{})
	err = fs.WalkDir(archive, name, func(file string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		data, err := fs.ReadFile(archive, file)
		file = file[len(name)+1:]
		if dir := disk.Parent(file); dir != "" {
			d.Submit([]disk.Request{{Kind: disk.KindMkdir, Path: dir}})
		}
		d.Submit([]disk.Request{
			{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: file}, {Kind: disk.KindWrite, Buf: data}, {Kind: disk.KindSync}, {Kind: disk.KindClose},
		})
		for dir := file; dir != ""; {
			dir = disk.Parent(dir)
			d.Submit([]disk.Request{{Kind: disk.KindSyncDir, Path: dir}})
		}
		for ; !d.Idle(); d.Poll(nil) {
			d.Step()
		}
		return err
	})
	sb, _ := format.DecodeSuperblock(d.ReadFile(format.SuperblockName), 0)
	if wanted := name == "node3" || name == "single"; err != nil || (sb.Doomed != "") != wanted {
		t.Fatalf("%s has the doomed topics %d: %v", name, sb.Doomed.IDs(), err)
	}
	return d
}

// newDoomed returns the cluster of the archive. No node runs.
func newDoomed(t *testing.T) *lagging {
	c := &lagging{testCluster: newClusterWith(t, smallFiles), lead: 0, other: 1, late: 2, marks: fault.NewCoverage()}
	c.killAll()
	for i, name := range []string{"node1", "node2", "node3"} {
		c.nodes[i].disk = doomedDisk(t, name)
	}
	return c
}

// Goal: a follower with a doomed topic catches up with all other records, and
// then gives a copy again.
func TestDoomedFollowerOpens(t *testing.T) {
	c := newDoomed(t)
	for i := range c.nodes {
		c.start(i)
	}
	c.caughtUp()
	c.wantTopic("big", false)
	s := c.nodes[c.late].node.store
	c.until("no topic is doomed", func() bool { return s.Doomed() == "" && c.filesUnder(c.late, "topics/5/") == 0 })
	if s.Pin() == nil {
		t.Fatal("it gives no copy")
	}
	c.nodes[c.late].halt(simdisk.PowerLoss)
	c.start(c.late)
	c.caughtUp()
}

// Goal: a node that leaves its cluster deletes a doomed topic. It would take
// publishes for it, and not store them.
func TestDoomedTopicAfterShrink(t *testing.T) {
	c := newDoomed(t)
	c.runAlone(c.late, "next")
	c.awaitLog(c.late, "deleting topic big")
	c.startWith(c.nodes[c.late].disk, 0, 1, 2)
	c.wantTopic("big", false)
	c.caughtUp()
}

// Goal: a single node with a doomed topic serves its other topic, and forgets
// the doomed one without a further entry.
func TestDoomedSingleNodeOpens(t *testing.T) {
	h := newHarness(t, nil)
	h.disk = doomedDisk(t, "single")
	h.start()
	if h.pass(2 * clock.Second); h.node.store.Doomed() != "" || h.node.Check() != nil {
		t.Fatalf("%d are doomed: %v", h.node.store.Doomed().IDs(), h.node.Check())
	}
	h.crash(simdisk.PowerLoss)
	p := h.connect()
	p.join(p.declare("other", 1), "g", 1, 10)
	if got := p.consume(1); string(got[0].Value) != "kept" || damageOn(h.disk) != "" {
		t.Fatalf("%q, %s", got[0].Value, damageOn(h.disk))
	}
}

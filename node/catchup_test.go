package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// Goal: both nodes keep their journal over checkpoints for one that is away,
// and give it up when that one has caught up.
func TestJournalIsKeptForAFollower(t *testing.T) {
	c := newLagging(t, nil)
	c.kill(c.late)
	c.publish("a", 20, 15_000)
	c.pass(clock.Second)
	kept := c.nodes[c.other].node.store.Stats().JournalFiles
	c.kill(c.lead)
	c.start(c.late)
	c.level()
	c.start(c.lead)
	c.level()
	c.publish("a", 20, 15_000)
	c.pass(clock.Second)
	for i := range c.nodes {
		if files := c.nodes[i].node.store.Stats().JournalFiles; files >= kept || c.logged(i, "fetching") > 0 {
			t.Errorf("node %d has %d journal files, after %d; its log: %q", i+1, files, kept, c.nodes[i].logs)
		}
	}
}

// Goal: a follower takes the checkpoint, fetches only the segments that it
// lacks, and then counts for a majority. So does a node that was wiped.
func TestCatchUp(t *testing.T) {
	for _, wiped := range []bool{false, true} {
		c := newBehind(t, nil)
		kept := uint64(3)
		if wiped {
			c.nodes[c.late].disk, kept = simdisk.New(simdisk.Options{Seed: 7}), 0
		}
		c.start(c.late)
		c.caughtUp()
		c.want("catchup.switched", 1)
		c.want("catchup.gave_up", 0)
		c.want("catchup.segment_kept", kept)
		c.pass(2 * clock.Second)
		c.kill(c.lead)
		c.publish("b", 8, 15_000)
		c.caughtUp()
	}
}

// Goal: a restarted node that needs a copy waits for a dead one only once.
func TestCatchUpBesideDeadNode(t *testing.T) {
	c := newBehind(t, nil)
	c.kill(c.other)
	c.start(c.late)
	late := c.nodes[c.late].node
	c.until("the switch", func() bool { return late.Reloads() > 0 })
	if took := c.until("it follows", func() bool { _, ok := late.replica.Leader(); return ok }); took >= late.config.Timeouts.Restart {
		t.Fatalf("it follows %d ms after the switch", took.Millis())
	}
}

// Goal: a copy goes on over links that break again and again.
func TestCatchUpLinksBreak(t *testing.T) {
	c := newBehind(t, nil)
	c.halfWay()
	for m := &c.nodes[c.late]; m.node.repairs.Fetcher().Active(); {
		for _, id := range m.host.Conns() {
			m.host.Reset(id)
		}
		before, _ := m.node.repairs.Fetcher().Bytes()
		c.until("a chunk", func() bool {
			now, _ := m.node.repairs.Fetcher().Bytes()
			return now > before || !m.node.repairs.Fetcher().Active()
		})
	}
	c.caughtUp()
	c.want("catchup.gave_up", 0)
}

// filesUnder counts the files of a node whose paths have a prefix.
func (c *lagging) filesUnder(i int, prefix string) int {
	return len(slices.DeleteFunc(c.nodes[i].disk.Files(), func(p string) bool { return !strings.HasPrefix(p, prefix) }))
}

// released checks that the leader keeps neither an older checkpoint, nor the
// deleted topic b, nor more journal than it may.
func (c *lagging) released() {
	c.t.Helper()
	c.pass(3 * clock.Second)
	if m := &c.nodes[c.lead]; c.filesUnder(c.lead, "checkpoints/") != 2 || c.filesUnder(c.lead, "topics/3/") != 0 || m.node.store.Stats().JournalFiles > 11 {
		c.t.Fatalf("the source still has %q", m.disk.Files())
	}
}

// Goal: one copy is enough, though meanwhile a topic in it is deleted, and the
// source takes checkpoints and writes more than its journal keeps otherwise.
func TestCatchUpUnderLoad(t *testing.T) {
	c := newBehind(t, nil)
	c.halfWay()
	c.stall(10 * clock.Second)
	c.delete("b")
	c.churn()
	for c.nodes[c.late].node.Reloads() == 0 && c.published < 1000 {
		c.publish("a", 1, 2000)
		c.pass(20 * clock.Millisecond)
	}
	c.churn()
	c.caughtUp()
	c.want("catchup.switched", 1)
	c.want("catchup.gave_up", 0)
	c.released()
}

// Goal: a source gives its pin up when the copy stands still, or when its disk
// is full. The follower catches up later.
func TestCatchUpPinEnds(t *testing.T) {
	for _, mark := range []string{"catchup.pin_expired", "catchup.pin_lost_to_full_disk"} {
		c := newBehind(t, nil)
		c.halfWay()
		c.kill(c.late)
		c.delete("b")
		c.churn()
		d := c.nodes[c.lead].disk
		if mark == "catchup.pin_expired" {
			c.pass(30 * clock.Second)
		} else {
			d.SetCapacity(d.Used())
		}
		c.released()
		c.want(mark, 1)
		d.SetCapacity(1 << 40)
		c.start(c.late)
		c.caughtUp()
	}
}

// Goal: a copy goes on over a broken link and a change of leader. If its source
// is gone, the follower votes, and fetches from the next leader.
func TestCatchUpLeaderChanges(t *testing.T) {
	c := newBehind(t, nil)
	c.halfWay()
	c.stall(8 * clock.Second)
	for _, id := range c.nodes[c.late].host.Conns() {
		c.nodes[c.late].host.Reset(id)
	}
	c.pass(clock.Second)
	c.nodes[c.lead].node.replica.TransferTo(c.other)
	c.until("the next leader", c.nodes[c.other].node.Serving)
	c.caughtUp()
	c.want("catchup.resumed", 1)
	c.want("catchup.gave_up", 0)

	c = newBehind(t, nil)
	c.halfWay()
	c.kill(c.lead)
	c.caughtUp()
	c.want("catchup.gave_up", 1)
}

// Goal: a follower without room for the copy keeps what it has, says so,
// and catches up when there is room. Likewise without file descriptors.
func TestCatchUpShortage(t *testing.T) {
	c := newBehind(t, nil)
	c.halfWay()
	d := c.nodes[c.late].disk
	d.SetCapacity(d.Used() - 300_000)
	c.delete("b")
	c.churn()
	c.pass(20 * clock.Second)
	c.released()
	if c.marks.Count("catchup.disk_full") < 3 || c.logged(c.late, "no space left") == 0 || damageOn(d) != "" {
		t.Fatalf("%s %q", damageOn(d), c.nodes[c.late].logs)
	}
	d.SetCapacity(1 << 40)
	d.SetDescriptors(1)
	c.pass(8 * clock.Second)
	c.want("catchup.switched", 0)
	d.SetDescriptors(0)
	c.caughtUp()
}

// Goal: rot that the source has not noticed, in any kind of file, is not
// copied: the third node is asked. Rot in the follower's segment is repaired.
func TestCatchUpRot(t *testing.T) {
	for _, suffix := range []string{"log-", "cursor-", ".mmml", ".bin", "3/0/" + format.SegmentName(1, format.SegmentSuffix)} {
		t.Run(suffix, func(t *testing.T) {
			c := newBehind(t, func(c *Config) { c.Store.ScrubBytesPerSecond, c.Store.MetadataSnapshotRecords = -1, 5 })
			d := c.nodes[c.lead].disk
			for _, path := range d.Files() {
				if strings.Contains(path, suffix) {
					d.Rot(path, d.Size(path)-2, []byte{1})
				}
			}
			c.nodes[c.late].disk.Rot("topics/1/0/"+format.SegmentName(1, format.SegmentSuffix), 500, []byte{1})
			c.start(c.late)
			c.caughtUp()
			c.want("catchup.source_damaged", 1)
		})
	}
}

// Goal: nodes whose files are laid out differently catch up from each other:
// other sizes of segments, and shared segments.
func TestCatchUpOtherLayout(t *testing.T) {
	for _, step := range []int64{-16 << 10, 16 << 10} {
		c := newBehind(t, func(c *Config) {
			c.Store.SegmentMaxBytes += step * int64(c.Store.NodeID)
			c.Store.TailBytesMax = 16 << 10
		})
		for round := range 2 {
			name := fmt.Sprint("wide", round)
			c.create(name, 64)
			c.publish(name, 128, 300)
			c.churn()
			c.start(c.late)
			c.caughtUp()
			c.kill(c.late)
		}
		c.want("catchup.switched", 2)
		c.want("node.tail_shared", 3)
	}
}

// Goal: the source wrote its checkpoint while a topic was deleted, so it lacks
// the topic's records. The follower gets further records of that topic, and the
// deletion much later.
func TestCatchUpGoneTopic(t *testing.T) {
	c := newBehind(t, nil)
	l := &c.nodes[c.lead]
	c.pass(31 * clock.Second)
	l.disk.StallUntil(disk.LaneBackground, c.now.Mono.Add(5*clock.Second))
	c.publish("b", 1, 5000)
	l.node.store.WantCheckpoint(l.node.Applied())
	c.until("a checkpoint", l.node.store.Checkpointing)
	c.publish("b", 2, 10)
	c.delete("b")
	c.pass(6 * clock.Second)
	c.start(c.late)
	n := c.nodes[c.late].node
	n.config.Store.CheckpointBytes = 1
	c.until("the switch", func() bool { return n.Reloads() == 1 && n.Ready() })
	if _, ok := n.view.TopicByName([]byte("b")); !ok || c.filesUnder(c.late, "topics/3/") > 0 {
		t.Fatal("the records are not gone in the checkpoint")
	}
	c.until("entries", func() bool {
		_, ok := n.view.TopicByName([]byte("b"))
		if ok && n.store.CheckpointDue(n.Applied()+1) {
			t.Fatal("a checkpoint is due with a partition whose first records are gone")
		}
		return !ok
	})
	c.caughtUp()
}

// Goal: a checkpoint never replaces a log that has its entry.
func TestCatchUpKeepsNewerLog(t *testing.T) {
	if found := offerOlderCheckpoint(t); found != "" {
		t.Fatal(found)
	}
}

func offerOlderCheckpoint(t *testing.T) (found string) {
	c := newLagging(t, nil)
	c.publish("a", 8, 15_000)
	c.pass(31 * clock.Second)
	c.publish("a", 1, 10)
	c.level()
	n := c.nodes[c.late].node
	last := n.replica.Last()
	n.out = new(Effects)
	n.repairs.Fetch([]int{c.lead}, "a test asks")
	c.until("the end of the attempt", func() bool { return !n.repairs.Fetcher().Active() && n.Ready() })
	if n.replica.Last() < last {
		return fmt.Sprintf("the log ends at %d, after %d", n.replica.Last(), last)
	}
	c.want("catchup.own_log_is_newer", 1)
	return ""
}

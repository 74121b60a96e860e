package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// newStuck returns a cluster whose late node has filled its disk with the topic
// big, and has missed so many further messages of it.
func newStuck(t *testing.T, missed int) *lagging {
	c := newLagging(t, nil)
	c.create("big", 2)
	c.publish("big", 120, 15_000)
	c.level()
	m := &c.nodes[c.late]
	m.disk.SetCapacity(m.disk.Used())
	for !m.node.stalled {
		c.publish("big", 1, 15_000)
		c.publish("a", 1, 5000)
		c.wait(100 * clock.Millisecond)
	}
	c.publish("big", missed, 15_000)
	c.wait(2 * clock.Second)
	if why := c.info(c.lead).Degraded; !strings.Contains(why, "no room") || m.node.Applied() == c.serving().Applied() {
		t.Fatalf("the follower is not stuck: %q", why)
	}
	return c
}

// Goal: deleting a topic frees a follower whose disk is full: whether it goes
// on from the journal or from a checkpoint, and also if it was restarted.
func TestFullFollowerTakesDeletion(t *testing.T) {
	for i, missed := range []int{2, 2, 80, 80} {
		c := newStuck(t, missed)
		if i%2 == 1 {
			c.kill(c.late)
			c.start(c.late)
			c.wait(3 * clock.Second)
		}
		c.delete("big")
		c.publish("b", 6, 15_000)
		c.caughtUp()
		c.wait(31 * clock.Second)
		if doomed := c.nodes[c.late].node.store.Doomed(); doomed != "" {
			t.Errorf("%d are still doomed after a checkpoint", doomed.IDs())
		}
		c.healthy()
		c.kill(c.lead)
		c.caughtUp()
	}
}

// Goal: a follower that has room for a copy only without a deleted topic takes
// the copy.
func TestCopyNeedsRoomOfDeletedTopic(t *testing.T) {
	c := newLagging(t, nil)
	c.publish("b", 200, 15_000)
	c.level()
	c.kill(c.late)
	c.delete("b")
	c.publish("a", 200, 15_000)
	d := c.nodes[c.late].disk
	d.SetCapacity(d.Used() + 2<<20)
	c.start(c.late)
	c.caughtUp()
	c.want("node.topic_doomed", 1)
}

// Goal: a power loss while the files of a doomed topic go leaves no damage.
func TestDoomInterrupted(t *testing.T) {
	for steps := 0; steps < 400; steps += 3 + steps/2 {
		c := newStuck(t, 2)
		c.delete("big")
		c.awaitLog(c.late, "making room")
		for range steps {
			c.step()
		}
		c.crash(c.late, simdisk.PowerLoss)
		if found := damageOn(c.nodes[c.late].disk); found != "" {
			t.Fatalf("after %d steps: %s", steps, found)
		}
		c.start(c.late)
		c.caughtUp()
	}
}

// Goal: a node that leaves its cluster deletes a doomed topic. It would take
// publishes for it, and not store them.
func TestDoomedTopicAfterShrink(t *testing.T) {
	c := newStuck(t, 2)
	c.delete("big")
	c.until("the files are gone", func() bool { return c.filesUnder(c.late, "topics/5/") == 0 })
	c.killAll()
	c.runAlone(c.late, "next")
	c.awaitLog(c.late, "deleting topic big")
	c.startWith(c.nodes[c.late].disk, 0, 1, 2)
	c.wantTopic("big", false)
	c.caughtUp()
}

// Goal: a leader without room hands over if the other two can take publishes,
// and stays if they cannot.
func TestFullLeaderHandsOver(t *testing.T) {
	c := newLagging(t, nil)
	for _, moves := range []bool{true, false} {
		l := c.leader()
		l.disk.SetCapacity(l.disk.Used())
		c.wait(10 * clock.Second)
		if moves == (c.leader() == l) {
			t.Fatalf("the lead should move: %t", moves)
		}
		if moves {
			c.publish("a", 1, 100)
		}
	}
	c.want("node.full_leader_hands_over", 1)
}

// Goal: a question with a body, or too long an answer, breaks the protocol.
func TestDoomMessageBounds(t *testing.T) {
	n := newLagging(t, nil).serving()
	answer := append([]byte{kindDeleted}, make([]byte, deletedBytesMax)...)
	for i, b := range [][]byte{answer, append(answer, 0), {kindAskDeleted, 0}} {
		if err := n.cluster.doom.receive(n, 0, b); (err == nil) != (i == 0) {
			t.Errorf("message %d: %v", i, err)
		}
	}
}

// Goal: a deletion also frees a node whose start waits for space.
func TestDoomDuringStart(t *testing.T) {
	c := newLagging(t, nil)
	c.publish("b", 160, 15_000)
	c.level()
	m := &c.nodes[c.late]
	c.wait(clock.Second)
	sb, _ := m.node.store.Superblock()
	c.kill(c.late)
	for n := range sb.JournalCurrent + 5 {
		if n < sb.JournalFirst || n > sb.JournalCurrent {
			m.disk.Lose(format.JournalName(n)) // a spare file
		}
	}
	m.disk.Crash(simdisk.PowerLoss)
	m.disk.Restart()
	m.disk.SetCapacity(m.disk.Used())
	c.start(c.late)
	if c.wait(3 * clock.Second); m.node.Ready() {
		t.Fatal("the start does not wait")
	}
	c.delete("b")
	c.caughtUp()
	c.want("node.topic_doomed", 1)
}

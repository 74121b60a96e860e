package node

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// smallFiles makes a few hundred KiB fill several files of each kind.
func smallFiles(c *Config) {
	s := &c.Store
	s.JournalFileBytes, s.JournalCapBytes, s.CheckpointBytes = 64<<10, 512<<10, 64<<10
	s.SegmentMaxBytes, s.CarryBytes, s.ReadChunkBytes, s.MetadataSnapshotRecords = 64<<10, 1<<10, 16<<10, 3
}

// lagging is a cluster in which one follower misses entries.
type lagging struct {
	*testCluster
	lead, other, late int // indexes of nodes, by their roles at first
	published         int
	marks             *fault.Coverage
}

// newLagging returns a cluster with the topics a and b. All nodes run.
func newLagging(t *testing.T, change func(*Config)) *lagging {
	marks := fault.NewCoverage()
	c := &lagging{marks: marks, testCluster: newClusterWith(t, func(config *Config) {
		config.Coverage = marks
		if smallFiles(config); change != nil {
			change(config)
		}
	})}
	for l := c.serving(); c.nodes[c.lead].node != l; {
		c.lead++
	}
	c.other, c.late = (c.lead+1)%3, (c.lead+2)%3
	c.create("a", 1)
	c.create("b", 1)
	c.level()
	return c
}

func (c *lagging) serving() *Node {
	c.t.Helper()
	c.until("a leader", func() bool { return c.leader() != nil })
	return c.leader().node
}

// commit has the leader commit an op.
func (c *lagging) commit(o op.Op) {
	c.t.Helper()
	c.until("an op is accepted", func() bool { return broker{c.serving()}.Propose(&o, noRef) == wire.CodeOK })
	m := c.leader()
	m.next = c.now.Mono
	c.until("an op is applied", func() bool { return m.node.refs.Len() == 0 })
}

func (c *lagging) create(name string, partitions uint16) {
	c.commit(op.Op{Kind: op.KindTopicCreate, Name: []byte(name), Partitions: partitions})
}

// publish publishes n messages of so many bytes, to all partitions in turn.
func (c *lagging) publish(name string, n, size int) {
	c.t.Helper()
	topic, _ := c.serving().view.TopicByName([]byte(name))
	for i := range n {
		c.published++
		value := bytes.Repeat([]byte{byte(c.published)}, size)
		c.commit(op.Op{Kind: op.KindPublish, Topic: topic.ID, Partition: op.PartitionID(i % int(topic.Partitions)), Value: value})
	}
}

// level waits until all nodes that run have the leader's state.
func (c *lagging) level() {
	c.t.Helper()
	c.until("all have applied the same", func() bool {
		l := c.leader()
		return l != nil && !slices.ContainsFunc(c.nodes, func(m member) bool {
			return m.node != nil && (!m.node.Ready() || m.node.Applied() != l.node.replica.Last())
		})
	})
	for i := range c.nodes {
		if n := c.nodes[i].node; n != nil && (n.Check() != nil || n.Machine().Digest() != c.serving().Machine().Digest()) {
			c.t.Fatalf("node %d has another state than the leader (%v)", i+1, n.Check())
		}
	}
}

// logged returns how many lines of a node's log have a text.
func (c *lagging) logged(i int, text string) int {
	return strings.Count(strings.Join(c.nodes[i].logs, "\n"), text)
}

// newBehind returns a cluster whose late node is down, and has missed more than
// the journals keep. It has some segments, and a topic that is deleted by now.
func newBehind(t *testing.T, change func(*Config)) *lagging {
	c := newLagging(t, change)
	c.create("old", 1)
	c.publish("old", 2, 15_000)
	c.publish("a", 14, 15_000)
	c.level()
	c.pass(clock.Second)
	c.kill(c.late)
	c.delete("old")
	c.create("c", 2)
	c.publish("c", 4, 100)
	c.publish("b", 6, 20_000)
	c.publish("a", 6, 15_000)
	c.churn()
	return c
}

func (c *lagging) delete(name string) {
	topic, _ := c.serving().view.TopicByName([]byte(name))
	c.commit(op.Op{Kind: op.KindTopicDelete, Topic: topic.ID, Name: []byte(name)})
	if _, ok := c.serving().view.TopicByName([]byte(name)); ok {
		c.t.Fatal(name, "is not deleted")
	}
}

// churn writes more than the journals keep, and leaves little of it.
func (c *lagging) churn() {
	c.create("churn", 1)
	c.publish("churn", 40, 15_000)
	c.delete("churn")
	c.publish("c", 40, 10)
	c.pass(clock.Second)
}

// halfWay starts the late node, and waits until it has fetched a segment.
func (c *lagging) halfWay() {
	c.t.Helper()
	c.start(c.late)
	c.until("a part of the copy", func() bool {
		fetched, _ := c.nodes[c.late].node.repairs.Fetcher().Bytes()
		return fetched > 70_000
	})
}

// stall makes the copy stand still for a time.
func (c *lagging) stall(d clock.Duration) {
	c.nodes[c.late].disk.StallUntil(disk.LaneBackground, c.now.Mono.Add(d))
}

func (c *lagging) want(mark string, n uint64) {
	c.t.Helper()
	if got := c.marks.Count(mark); got != n {
		c.t.Errorf("%s: %d times, not %d; the log: %q", mark, got, n, c.nodes[c.late].logs)
	}
}

// caughtUp waits until the late node has the leader's state and records, and
// checks that nothing is left of the copy.
func (c *lagging) caughtUp() {
	c.t.Helper()
	c.level()
	c.publish("a", 1, 100)
	c.level()
	view := c.serving().view
	for topic, ok := view.NextTopic(0); ok; topic, ok = view.NextTopic(topic.ID) {
		for p := range op.PartitionID(topic.Partitions) {
			for seq := view.FirstSeq(topic.ID, p); seq <= view.LastSeq(topic.ID, p); seq = view.Retention().NextKept(topic.ID, p, seq+1) {
				if c.value(c.late, topic.ID, p, seq) != c.value(c.other, topic.ID, p, seq) {
					c.t.Fatalf("%s/%d differs at %d", topic.Name, p, seq)
				}
			}
		}
	}
	d := c.nodes[c.late].disk
	c.until("the copy is removed", func() bool { _, err := d.List(format.IncomingDir); return err != nil })
	if found := damageOn(d); found != "" {
		c.t.Fatal(found)
	}
}

func (c *lagging) value(i int, topic op.TopicID, p op.PartitionID, seq op.Sequence) (value string) {
	c.until("a record", func() bool {
		m := &c.nodes[i]
		r, found := broker{m.node}.Record(topic, p, seq)
		if value = string(r.Value); m.disk.Idle() {
			m.next = c.now.Mono
		}
		return found != session.LookupPending
	})
	if value == "" {
		c.t.Fatalf("node %d cannot read %d/%d at %d", i+1, topic, p, seq)
	}
	return value
}

// damageOn returns the first damage that verify finds, or "".
func damageOn(d *simdisk.Disk) string {
	for _, f := range verify.Verify(diskFS{d}, verify.Options{Loader: machine.New(), JournalFileBytes: 64 << 10}).Findings {
		if f.Level == verify.Damage {
			return f.String()
		}
	}
	return ""
}

type diskFS struct{ d *simdisk.Disk }

func (fs diskFS) List(dir string) (list []verify.DirEntry, err error) {
	entries, err := fs.d.List(dir)
	if errors.Is(err, disk.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		list = append(list, verify.DirEntry(e))
	}
	return list, err
}

func (fs diskFS) Open(path string) (verify.File, error) {
	b, err := fs.d.Offline().ReadFile(path)
	return memoryFile{bytes.NewReader(b)}, err
}

type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

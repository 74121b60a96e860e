package node

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// smallFiles makes a few hundred KiB fill several files of each kind.
func smallFiles(c *Config) {
	s := &c.Store
	s.JournalFileBytes, s.JournalCapBytes, s.CheckpointBytes = 64<<10, 512<<10, 64<<10
	s.SegmentMaxBytes, s.CarryBytes, s.ReadChunkBytes, s.MetadataSnapshotRecords = 64<<10, 1<<10, 16<<10, 3
}

// lagging is a trio in which one follower misses entries.
type lagging struct {
	*trio
	lead, other, late int // places, at first
	published         int
}

// newLagging returns a cluster with the topics a and b. All nodes run.
func newLagging(t *testing.T, change func(*Config)) *lagging {
	c := &lagging{trio: newTrioWith(t, func(config *Config) {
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
	c.until("an op is applied", func() bool { return m.node.refs.n == 0 })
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
		c.commit(op.Op{Kind: op.KindPublish, Topic: topic.ID, Partition: op.PartitionID(i % int(topic.Partitions)), Value: bytes.Repeat([]byte{byte(c.published)}, size)})
	}
}

func (c *lagging) wait(d clock.Duration) {
	for end := c.now.Mono.Add(d); c.now.Mono < end; {
		c.step()
	}
}

// level waits until all nodes that run have the leader's state.
func (c *lagging) level() {
	c.t.Helper()
	c.until("all have applied the same", func() bool {
		l := c.leader()
		return l != nil && !slices.ContainsFunc(c.nodes[:], func(m member) bool {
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

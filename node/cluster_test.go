package node

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
)

// testCluster is a world of nodes on simulated disks and a simulated network.
type testCluster struct {
	*world
	founders int
	starts   byte
	change   func(*Config) // of each node that starts
}

func newCluster(t testing.TB) *testCluster { return newClusterWith(t, func(*Config) {}) }

func newClusterWith(t testing.TB, change func(*Config)) *testCluster {
	return newClusterOf(t, 3, 3, change)
}

// newClusterOf starts the founders. The other machines join when they start.
func newClusterOf(t testing.TB, founders, machines int, change func(*Config)) *testCluster {
	c := &testCluster{world: newWorld(t, machines), founders: founders, change: change}
	c.net, c.patience = simnet.New(simnet.Options{Seed: 1}), 30*clock.Second
	for i := range c.nodes {
		c.nodes[i].disk = simdisk.New(simdisk.Options{Seed: uint64(i)})
		c.nodes[i].host = c.net.Host(fmt.Sprint("node", i+1))
		if i < founders {
			c.start(i)
		}
	}
	return c
}

func (c *testCluster) start(i int) {
	m := &c.nodes[i]
	c.starts++
	m.config = Config{
		NewClusterID: [16]byte{1, c.starts}, Secret: []byte("secret"), Random: [32]byte{c.starts},
		Store:    store.Options{NodeID: uint16(i + 1), JournalFileBytes: 4 << 20, JournalCapBytes: 64 << 20},
		Settings: op.Settings{DeliveryMaxAttempts: 5},
	}
	peer := func(i int) Peer {
		return Peer{ID: uint16(i + 1), Addr: fmt.Sprintf("node%d:7189", i+1), ClientAddr: fmt.Sprintf("node%d:7188", i+1)}
	}
	switch {
	case i >= c.founders:
		m.config.Join, m.config.Advertise, m.config.Store.Membership = []string{peer(0).Addr}, peer(i), store.MembershipJoin
	case c.founders == 1:
		m.config.Peers, m.config.Store.Membership = []Peer{peer(0)}, store.MembershipAcceptJoins
		if c.starts > 1 {
			m.config.Join = []string{peer(1).Addr}
		}
	default:
		m.config.Peers = []Peer{peer(0), peer(1), peer(2)}
	}
	if _, err := m.host.Listen(peer(i).Addr, net.PlanePeer); err != nil {
		c.t.Fatal(err)
	}
	c.change(&m.config)
	m.launch()
}

// kill ends a node as kill -9 does.
func (c *testCluster) kill(i int) { c.nodes[i].halt(simdisk.Kill) }

func (c *testCluster) leader() *member {
	for i := range c.nodes {
		if m := &c.nodes[i]; m.node != nil && m.node.Serving() {
			return m
		}
	}
	return nil
}

// declare creates a topic and waits until every node that runs has it.
func (c *testCluster) declare(name string) {
	c.t.Helper()
	p := c.leader().open()
	defer p.drop()
	p.send((&wire.Connect{ProtocolVersion: 1}).Append(nil))
	p.send((&wire.Declare{Topic: []byte(name), PartitionCount: 1}).Append(nil))
	c.until(name+" everywhere", func() bool {
		for i := range c.nodes {
			if n := c.nodes[i].node; n != nil {
				if _, ok := n.view.TopicByName([]byte(name)); !ok {
					return false
				}
			}
		}
		return true
	})
}

// Goal: three nodes with empty directories form a cluster. It survives the loss
// of its leader, the loss of a disk, and of all nodes at once.
func TestCluster(t *testing.T) {
	c := newCluster(t)
	t.Log("first leader after", c.until("a leader", func() bool { return c.leader() != nil }))
	c.declare("a")
	for i := range c.nodes {
		if c.leader() == &c.nodes[i] {
			c.kill(i)
			t.Log("next leader after", c.until("the next leader", func() bool { return c.leader() != nil }))
			c.declare("b")
			c.nodes[i].disk = simdisk.New(simdisk.Options{Seed: 77})
			c.start(i)
			break
		}
	}
	c.declare("c")
	for i := range c.nodes {
		c.kill(i)
	}
	for i := range c.nodes {
		c.start(i)
	}
	t.Log("a leader after the loss of all", c.until("a leader after all were killed", func() bool { return c.leader() != nil }))
	c.declare("d")
	digest := c.nodes[0].node.Machine().Digest()
	c.until("the same state everywhere", func() bool {
		digest = c.nodes[0].node.Machine().Digest()
		return c.nodes[1].node.Machine().Digest() == digest && c.nodes[2].node.Machine().Digest() == digest
	})
}

// Goal: the directory of an earlier cluster with the same secret gets no link.
// It would win with its later epoch, and replace the data of the others.
func TestDirectoryOfEarlierCluster(t *testing.T) {
	c := newCluster(t)
	c.healthy()
	old := c.nodes[2].disk
	for i := range c.nodes {
		c.kill(i)
		c.nodes[i].disk = simdisk.New(simdisk.Options{Seed: 5})
		c.start(i)
	}
	c.healthy()
	c.kill(2)
	c.nodes[2].disk = old
	c.start(2)
	c.awaitLog(2, "it belongs to the cluster")
}

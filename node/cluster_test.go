package node

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
)

// trio is three nodes on simulated disks and a simulated network.
type trio struct {
	t      *testing.T
	net    *simnet.World
	now    clock.Reading
	nodes  [3]member
	lives  byte
	change func(*Config)
}

type member struct {
	node *Node
	disk *simdisk.Disk
	host *simnet.Host
	next clock.Instant
	in   []Input
	logs []string
	exit string

	mayFail bool // its exit does not fail the test
	answers []inspect.Answer
}

func newTrio(t *testing.T) *trio { return newTrioWith(t, func(*Config) {}) }

func newTrioWith(t *testing.T, change func(*Config)) *trio {
	c := &trio{t: t, change: change, net: simnet.New(simnet.Options{Seed: 1}), now: clock.Reading{Mono: 1, Wall: 1_700_000_000_000}}
	for i := range c.nodes {
		c.nodes[i].disk = simdisk.New(simdisk.Options{Seed: uint64(i)})
		c.nodes[i].host = c.net.Host(fmt.Sprint("node", i+1))
		c.start(i)
	}
	return c
}

func (c *trio) start(i int) {
	m := &c.nodes[i]
	c.lives++
	config := Config{
		Store: store.Options{NodeID: uint16(i + 1), JournalFileBytes: 4 << 20, JournalCapBytes: 64 << 20}, Secret: []byte("secret"), Random: [32]byte{c.lives},
		NewClusterID: [16]byte{1, c.lives},
		Settings:     op.Settings{DeliveryMaxAttempts: 5},
	}
	for k := range c.nodes {
		config.Peers = append(config.Peers, Peer{ID: uint16(k + 1), Addr: fmt.Sprintf("node%d:7189", k+1), ClientAddr: fmt.Sprintf("node%d:7188", k+1)})
	}
	if _, err := m.host.Listen(fmt.Sprintf("node%d:7189", i+1), net.PlanePeer); err != nil {
		c.t.Fatal(err)
	}
	c.change(&config)
	var err error
	if m.node, err = New(config); err != nil {
		c.t.Fatal(err)
	}
	m.next, m.exit, m.in = c.now.Mono, "", nil
}

// kill ends a node as kill -9 does.
func (c *trio) kill(i int) {
	m := &c.nodes[i]
	m.node = nil
	m.disk.Crash(simdisk.Kill)
	m.disk.Restart()
	m.host.Crash(simnet.Kill)
	m.host.Restart()
}

// until runs turns until done, for at most 30 s.
func (c *trio) until(what string, done func() bool) clock.Duration {
	c.t.Helper()
	begin := c.now.Mono
	for turns := 0; !done(); turns++ {
		if turns > 200_000 || c.now.Mono.Sub(begin) > 30*clock.Second {
			for i := range c.nodes {
				if n := c.nodes[i].node; n != nil {
					t := n.now.Mono
					c.t.Log(i+1, "phase", n.phase, "next", c.nodes[i].next.Sub(t), "store", n.store.NextDeadline().Sub(t), "sessions", n.sessions.NextDeadline().Sub(t), "replica", n.replica.NextDeadline().Sub(t), "cluster", n.cluster.Deadline().Sub(t))
				}
				for _, l := range c.nodes[i].logs {
					c.t.Logf("%d: %s", i+1, l)
				}
			}
			c.t.Fatalf("never: %s", what)
		}
		c.step()
	}
	return c.now.Mono.Sub(begin)
}

// step runs a turn of every node that has something to do, or lets time pass.
func (c *trio) step() {
	c.net.Advance(c.now.Mono)
	idle, next := true, c.net.NextDeadline()
	for i := range c.nodes {
		m := &c.nodes[i]
		m.disk.Advance(c.now.Mono)
		if m.node == nil {
			continue
		}
		for _, e := range m.host.Poll(nil, 1<<20) {
			m.in = append(m.in, Input{Kind: InputNet, Net: e})
		}
		for _, d := range m.disk.Poll(nil) {
			m.in = append(m.in, Input{Kind: InputDisk, Disk: d})
		}
		if len(m.in) == 0 && m.next > c.now.Mono {
			next = min(next, m.next, m.disk.NextDeadline())
			continue
		}
		idle = false
		var out Effects
		out.Reset()
		m.node.Turn(c.now, m.in, &out)
		m.in, m.next = nil, out.Deadline
		for _, l := range out.Logs {
			m.logs = append(m.logs, l.Text)
		}
		m.answers = append(m.answers, out.Answers...)
		if out.Exit != nil && (!out.Exit.Failed || m.mayFail) {
			m.exit = out.Exit.Reason
			c.kill(i)
			continue
		}
		if out.Exit != nil {
			c.t.Fatalf("node %d ended: %s", i+1, out.Exit.Reason)
		}
		m.disk.Submit(out.Disk)
		m.host.Submit(out.Net)
	}
	if idle {
		step := clock.Duration(max(next, c.now.Mono+1) - c.now.Mono)
		c.now.Mono = c.now.Mono.Add(step)
		c.now.Wall += clock.WallMillis(step / clock.Millisecond)
	}
}

func (c *trio) leader() *member {
	for i := range c.nodes {
		if m := &c.nodes[i]; m.node != nil && m.node.Serving() {
			return m
		}
	}
	return nil
}

// declare creates a topic and waits until every node that runs has it.
func (c *trio) declare(name string) {
	c.t.Helper()
	m := c.leader()
	const id = net.FirstAccepted + 1<<40
	send := func(b []byte) {
		m.in = append(m.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventBytes, Conn: id, Data: b}})
	}
	m.in = append(m.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventOpened, Conn: id}})
	send((&wire.Connect{ProtocolVersion: 1}).Append(nil))
	send((&wire.Declare{Topic: []byte(name), PartitionCount: 1}).Append(nil))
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
	m.in = append(m.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventClosed, Conn: id}})
}

// Goal: three nodes with empty directories form a cluster. It survives the loss
// of its leader, the loss of a disk, and of all nodes at once.
func TestCluster(t *testing.T) {
	c := newTrio(t)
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
	c := newTrio(t)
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

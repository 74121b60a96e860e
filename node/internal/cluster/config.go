package cluster

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// Config is the part of node.Config that is about the cluster. With neither
// Peers nor Join, the node has no peer port.
type Config struct {
	Self         uint16 // this node's id
	Advertise    Peer   // its addresses
	Peers        []Peer // the founders
	Join         []string
	Secret       []byte
	Random       [32]byte
	NewClusterID [16]byte
	Settings     op.Settings
	KeepFormat   bool // an empty directory takes the format version of the other nodes
	Members      membership.Options

	// Each voter campaigns PatienceStep later than the one before it in
	// LeaderPriority.
	LeaderPriority []uint16
	PatienceStep   clock.Duration
	RestartWait    clock.Duration
	EraseWithin    clock.Duration // 0: erasure is off
	// UnwrittenBytesMax bounds the records that a follower keeps in memory for
	// damaged partitions.
	UnwrittenBytesMax int64
}

// Peer has the fields of node.Peer.
type Peer struct {
	ID         uint16
	Addr       string
	ClientAddr string
}

// epochStart returns the first op of an epoch whose nodes all know a version.
func (c *Config) epochStart(version uint8) op.Op {
	o := op.Op{Kind: op.KindEpochStart, Settings: c.Settings}
	o.Settings.Version = max(version, format.OldestInCluster)
	return o
}

// founders returns the membership that Peers stands for.
func (c *Config) founders() *membership.Membership {
	var ids []uint16
	for _, p := range c.Peers {
		ids = append(ids, p.ID)
	}
	return membership.Founders(ids...)
}

// byPriority returns voters in the order in which they should lead. Those that
// LeaderPriority leaves out come last: first the founders, in the order of
// Peers.
func (c *Config) byPriority(voters membership.IDs) membership.IDs {
	order := slices.Clone(c.LeaderPriority)
	for _, p := range c.Peers {
		order = append(order, p.ID)
	}
	order = append(order, voters...)
	return slices.SortedFunc(slices.Values(voters), func(a, b uint16) int { return slices.Index(order, a) - slices.Index(order, b) })
}

func (c *Config) hasThreeFounders() bool { return len(c.Peers) == replica.NodesMax }

// foundsAlone reports whether this node creates a cluster of one when its
// directory is empty. If Join names another node, that one may have the data.
func (c *Config) foundsAlone() bool {
	if c.Members.NoBootstrap || len(c.Peers) != 1 || c.Peers[0].ID != c.Self {
		return false
	}
	return !slices.ContainsFunc(c.Join, func(addr string) bool { return addr != c.Peers[0].Addr && addr != c.Advertise.Addr })
}

// mayRecord reports whether an address is of use to the other nodes. One of the
// loopback is only if they are all on this machine.
func (c *Config) mayRecord(addr string) bool {
	isRemote := func(addr string) bool { return membership.IsUsable(addr) && !membership.IsLoopback(addr) }
	if isRemote(addr) {
		return true
	}
	hasRemotePeer := slices.ContainsFunc(c.Peers, func(p Peer) bool { return isRemote(p.Addr) })
	return membership.IsUsable(addr) && !hasRemotePeer && !slices.ContainsFunc(c.Join, isRemote)
}

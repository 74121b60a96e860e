package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/machine/limits"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

// DescribeBroker asks any node for its own state.
type DescribeBroker struct{}

func (DescribeBroker) About() query.About {
	return query.About{IsLocal: true, IsUrgent: true, IsFiltered: true, IsUnbudgeted: true}
}

func (DescribeBroker) Answer(s *State, a *BrokerInfo) { *a = s.source.Broker() }

// BrokerInfo summarizes the state of a node.
type BrokerInfo struct {
	NodeID       uint16
	Version      string
	Serving      bool
	Stopping     bool
	Uptime       clock.Duration
	Connections  int
	LeaderID     uint16 // 0: unknown
	LeaderEpoch  uint32
	Quorum       QuorumState
	LastOp       uint64
	FreeBytes    int64
	TotalBytes   int64
	ReserveBytes int64 // publishes are rejected when less disk space than this is free
	LowSpace     bool
	JournalStall bool
	Disk         DiskInfo
	// Damaged are the damaged partitions, by topic and number.
	Damaged []api.Damage
	// Limits has the current usage of each limit. It is empty while the node
	// recovers.
	Limits []limits.Use
	// Tenants are the users with max_stored_bytes, fullest first.
	Tenants []api.Tenant

	// These three are set only if the node has a peer port. Peers lists the
	// voters and this node, and Degraded says why Quorum is not healthy.
	Role     Role
	Peers    []PeerInfo
	Degraded string
	// Founding is set while the three founding nodes, all without data, have
	// connected to each other, and wait to hear from an existing cluster before
	// they create a new one.
	Founding bool
	// CatchingUp is set from the node's start until it first catches up with
	// its leader's log.
	CatchingUp bool
	// Reports counts the problems and other events in the cluster that this
	// node has reported since it started, by error code.
	Reports []CodeCount
	// Members are all nodes of the membership, and Revision is its revision.
	Members  []membership.Status
	Revision uint64
	// Lineage identifies the history of the node's data, and changes with a
	// restore or a promotion. It is zero while it is unknown.
	Lineage lineage.Info
}

// QuorumState says whether a majority is there to commit changes.
type QuorumState uint8

// The quorum states, with the values of the metric mortarmq_quorum_state. A
// single node is its own majority, so it is never in QuorumSoft.
const (
	QuorumHealthy QuorumState = iota
	QuorumSoft
	QuorumReadOnly
)

func (q QuorumState) String() string { return [...]string{"healthy", "soft", "read_only"}[q] }

// damageOf returns the entry for partition p in ofTopic, the damaged partitions
// of a topic. It returns nil if p is not damaged.
func damageOf(ofTopic []api.Damage, p uint16) *api.Damage {
	for i := range ofTopic {
		if ofTopic[i].Partition == p {
			return &ofTopic[i]
		}
	}
	return nil
}

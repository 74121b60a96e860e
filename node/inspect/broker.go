package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/lineage"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/internal/limits"
	"github.com/mortarmq/mortarmq/wire/api"
)

// BrokerInfo is the state of the node in short.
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
	ReserveBytes int64 // publishes leave so many bytes free
	LowSpace     bool
	JournalStall bool
	Disk         DiskInfo
	// Damaged are the damaged partitions, by topic and number.
	Damaged []DamageInfo
	// Limits is empty while the node recovers.
	Limits []limits.Use
	// Tenants are the users with max_stored_bytes, fullest first.
	Tenants []api.Tenant

	// Only with a peer port: this node's role, the voters and this node, and
	// why Quorum is not healthy.
	Role     Role
	Peers    []PeerInfo
	Degraded string
	// Founding is set while three empty founders have met, and only listen for
	// an existing cluster before they create one.
	Founding bool
	// CatchingUp is set until the node has reached its leader for the first
	// time since the start.
	CatchingUp bool
	// Reports count the codes that are about nodes, since the start.
	Reports []CodeCount
	// Members are all nodes of the membership, and Revision is its revision.
	Members  []membership.Status
	Revision uint64
	// Lineage is zero while it is unknown.
	Lineage lineage.Info
}

// QuorumState says whether a majority is there to commit changes.
type QuorumState uint8

// The states, numbered as mortarmq_quorum_state. A single node is its own
// majority: it is never soft.
const (
	QuorumHealthy QuorumState = iota
	QuorumSoft
	QuorumReadOnly
)

func (q QuorumState) String() string { return [...]string{"healthy", "soft", "read_only"}[q] }

// DamageInfo is a damaged partition: it takes no new records, and what can be
// read of it is still served.
type DamageInfo struct {
	Topic     string
	Partition uint16
	// DiagnosticID appears in the log line that locates the damage, and in
	// every INTERNAL answer that the damage causes.
	DiagnosticID string
	// Path, Offset and Sequence locate the first damage that was found.
	Path     string
	Offset   int64
	Sequence uint64
	What     string
}

// damageOf returns the damage of one partition out of its topic's, nil for
// none.
func damageOf(ofTopic []DamageInfo, p uint16) *DamageInfo {
	for i := range ofTopic {
		if ofTopic[i].Partition == p {
			return &ofTopic[i]
		}
	}
	return nil
}

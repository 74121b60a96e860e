package inspect

import "github.com/mortarmq/mortarmq/clock"

// Role is what a node is in its cluster.
type Role uint8

// The roles, numbered as mortarmq_peer_role.
const (
	RoleUnknown Role = iota // it recovers, or is not heard
	RoleLearner
	RoleFollower
	RoleLeader
	RoleStandby
)

func (r Role) String() string {
	return [...]string{"unknown", "learner", "follower", "leader", "standby"}[r]
}

// PeerInfo is a node of the cluster, as the node that answers knows it. Only a
// leader hears all others all the time.
type PeerInfo struct {
	ID         uint16
	ClientAddr string
	Role       Role
	Connected  bool
	// Met says that it was heard since the start: Silence ago, in Epoch.
	Met     bool
	Epoch   uint32
	Silence clock.Duration
	// HasProgress says that Flushed is known. Lag is how many entries the
	// leader has above it.
	HasProgress  bool
	Flushed, Lag uint64
	Lagging      bool // FOLLOWER_LAG
	// LostSyncs counts how often it came back with less than it had synced.
	LostSyncs uint64
}

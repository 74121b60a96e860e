package membership

import "github.com/mortarmq/mortarmq/clock"

// The values of Options in a real broker.
const (
	// FoundersListenTime covers two pauses between the dials of a member that
	// has joined, and their handshakes.
	FoundersListenTime = ListenTime + clock.Second
	CompareEvery       = 2 * clock.Second
)

// Options are a node's guards against an operator's mistakes. The zero value
// turns them off.
type Options struct {
	// NoBootstrap forbids a node with an empty directory to found a cluster.
	NoBootstrap bool
	// FoundersListen is how long three empty founders wait for a member of an
	// existing cluster, before they found a new one.
	FoundersListen clock.Duration
	// CompareEvery is how often the leader and each member compare their keys.
	CompareEvery clock.Duration
	// LeaderKeys are the leader's keys as this node stored them before its
	// start.
	LeaderKeys []Key
}

package node

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
)

// Timeouts are the times after which a node gives up on another one, or on its
// disk (cluster.md, "Liveness"). Fields that are 0 get their defaults.
type Timeouts struct {
	// Election is how long a follower waits for a silent leader. Default
	// 700 ms.
	Election clock.Duration
	// Disk is how long a leader's op may wait for its disk. Default 3 s.
	Disk clock.Duration
	// Restart is how long a node that has restarted waits for a silent one.
	// Default 3 s.
	Restart clock.Duration
}

// leaseMin is the shortest lease. A follower that is late for a moment must not
// make its leader refuse changes.
const leaseMin = 3 * clock.Second

func (t *Timeouts) setDefaults() {
	t.Election = cmp.Or(t.Election, 700*clock.Millisecond)
	t.Disk = cmp.Or(t.Disk, 3*clock.Second)
	t.Restart = cmp.Or(t.Restart, 3*clock.Second)
}

// lease returns how long a leader takes changes after it has heard a follower.
func (t *Timeouts) lease() clock.Duration { return max(leaseMin, t.Election) }

// patienceStep returns how much longer each node waits than the one before it
// in LeaderPriority before it campaigns.
func (t *Timeouts) patienceStep() clock.Duration { return t.Election / 10 }

// syncTime returns how long the last sync took on the majority that commits:
// this node, and the faster follower.
func (n *Node) syncTime() clock.Duration {
	follower := clock.Duration(-1)
	for place := range n.cluster.peers {
		if took := n.cluster.watches[place].took; n.counts(place) && (follower < 0 || took < follower) {
			follower = took
		}
	}
	return max(n.disk.syncTook, follower)
}

// syncsWaitMax bounds allowSyncs: one sync after a long stall says little of
// the next one.
const syncsWaitMax = clock.Minute

// allowSyncs returns the time for something that takes up to eight syncs.
func (n *Node) allowSyncs() clock.Duration { return min(8*n.syncTime(), syncsWaitMax) }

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

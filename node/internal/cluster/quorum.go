package cluster

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Times after which a leader without a working majority refuses changes
// (cluster.md, "Degradation").
const (
	aloneAfter    = clock.Second
	stuckAfterMin = 5 * clock.Second
)

// quorum is whether a majority follows this leader.
type quorum struct {
	refusing  wire.Code     // why changes are refused, or CodeOK
	withPeer  clock.Instant // when a follower was connected last
	committed op.Number
	movedAt   clock.Instant    // when commit moved last, or nothing waited for it
	heardWall clock.WallMillis // only for a planted bug
}

// update decides whether changes are refused. When that begins, the
// requests that wait for a commit are answered: nobody knows whether their ops
// will be committed.
func (q *quorum) update(c *replicated) {
	now := c.node.Now()
	if c.node.Phase() != host.Serving {
		*q = quorum{withPeer: now, movedAt: now, heardWall: c.node.Wall()}
		return
	}
	if c.node.Replica().Followers() > 0 {
		q.withPeer = now
	}
	if commit := c.node.Replica().Commit(); commit > q.committed || c.node.Pending() == 0 {
		q.committed = commit
		q.movedAt = now
	}
	q.movedAt = max(q.movedAt, q.sentForCommit(c))

	code := q.verdict(c)
	if code == q.refusing {
		return
	}
	// The rest of a committed entry gets its results first. The next turn
	// follows at once.
	if c.node.Applying() {
		return
	}
	before := q.refusing
	q.refusing = code
	switch {
	case code == wire.CodeOK:
		c.node.Logf(host.Info, "%s: changes are accepted again", wire.CodeQuorumRecovered)
	case before == wire.CodeOK:
		c.node.Coverage().Reach("node.quorum_lost")
		c.node.Logf(host.Error, "%s: changes are refused until a majority of the nodes answers", code)
		c.node.ForgetPending()
	}
}

// verdict returns why changes should be refused now, or CodeOK.
func (q *quorum) verdict(c *replicated) wire.Code {
	now, r := c.node.Now(), c.node.Replica()
	quorate := r.Quorate(now)
	if fault.On("leader_lease_on_wall_clock") {
		quorate = int64(c.node.Wall())-int64(q.heardWall) <= r.Lease().Millis()
	}
	switch {
	case !quorate, fault.On("quorum_stays_lost") && q.refusing != wire.CodeOK:
		return wire.CodeLeaseExpired
	case now.Sub(q.withPeer) >= aloneAfter:
		return wire.CodeInSyncReplicasNotEnough
	case now.Sub(q.movedAt) >= q.stuckAfter(c):
		return wire.CodeReadOnlyDegraded
	case q.refusing == wire.CodeReadOnlyDegraded && r.Commit() < r.Last():
		// A commit that was stuck has to reach the end of the log first.
		return wire.CodeReadOnlyDegraded
	}
	return wire.CodeOK
}

// onMessage is called for each message that the replica has received.
func (q *quorum) onMessage(c *replicated) {
	if fault.On("leader_lease_on_wall_clock") {
		q.heardWall = c.node.Wall()
	}
}

// stuckAfter returns how long commit may stand still. Slow disks get their
// time: otherwise every publish would be refused just before it is committed.
func (q *quorum) stuckAfter(c *replicated) clock.Duration { return max(stuckAfterMin, c.allowSyncs()) }

// sentForCommit returns when a follower last took bytes of the entries that
// commit waits for, or 0. A long entry on a narrow link is not stuck.
func (q *quorum) sentForCommit(c *replicated) (at clock.Instant) {
	commit := c.node.Replica().Commit()
	for peerIndex, p := range c.peers {
		movedAt, sending := c.plane.Sending(p.ID)
		if sending && c.counts(peerIndex) && c.node.Replica().Progress(peerIndex).Flushed == commit {
			at = max(at, movedAt)
		}
	}
	return at
}

// deadline returns when update may decide otherwise though nothing
// happened.
func (q *quorum) deadline(c *replicated) clock.Instant {
	if c.node.Phase() != host.Serving {
		return clock.Never
	}
	at := clock.Never
	if c.node.Pending() > 0 && q.refusing == wire.CodeOK {
		at = q.movedAt.Add(q.stuckAfter(c))
	}
	if c.node.Replica().Followers() == 0 && q.refusing == wire.CodeOK {
		at = min(at, q.withPeer.Add(aloneAfter))
	}
	return at
}

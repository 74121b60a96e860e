package cluster

import (
	"github.com/mortarmq/mortarmq/clock"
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

// majority watches whether a majority still follows this leader, and makes the
// leader refuse changes while none does. That is only for quick and clear
// errors: safety rests on the commit rule alone.
type majority struct {
	refusing    wire.Code     // why changes are refused, or CodeOK
	connectedAt clock.Instant // when a majority was connected last
	committed   op.Number
	movedAt     clock.Instant // when commit moved last, or nothing waited for it
}

// update decides whether changes are refused. When that begins, the
// requests that wait for a commit are answered: nobody knows whether their ops
// will be committed.
func (m *majority) update(c *replicated) {
	now := c.node.Now()
	if c.node.Phase() != host.Serving {
		*m = majority{connectedAt: now, movedAt: now}
		return
	}
	if c.majorityConnected() {
		m.connectedAt = now
	}
	if commit := c.node.Replica().Commit(); commit > m.committed || c.node.Pending() == 0 {
		m.committed = commit
		m.movedAt = now
	}
	m.movedAt = max(m.movedAt, m.sentForCommit(c))

	code := m.verdict(c)
	if code == m.refusing {
		return
	}
	// The rest of a committed entry gets its results first. The next turn
	// follows at once.
	if c.node.Applying() {
		return
	}
	before := m.refusing
	m.refusing = code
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
func (m *majority) verdict(c *replicated) wire.Code {
	now, r := c.node.Now(), c.node.Replica()
	switch {
	case !r.Quorate(now):
		return wire.CodeLeaseExpired
	case now.Sub(m.connectedAt) >= aloneAfter:
		return wire.CodeInSyncReplicasNotEnough
	case now.Sub(m.movedAt) >= m.stuckAfter(c):
		return wire.CodeReadOnlyDegraded
	case m.refusing == wire.CodeReadOnlyDegraded && r.Commit() < r.Last():
		// A commit that was stuck has to reach the end of the log first.
		return wire.CodeReadOnlyDegraded
	}
	return wire.CodeOK
}

// majorityConnected reports whether this leader and the followers that count
// are a majority.
func (c *replicated) majorityConnected() bool {
	return 1+c.node.Replica().Followers() >= c.members.voters.Majority()
}

// stuckAfter returns how long commit may stand still. Slow disks get their
// time: otherwise every publish would be refused just before it is committed.
func (m *majority) stuckAfter(c *replicated) clock.Duration {
	return max(stuckAfterMin, c.allowSyncs())
}

// sentForCommit returns when a follower last took bytes of the entries that
// commit waits for, or 0. A long entry on a narrow link is not stuck.
func (m *majority) sentForCommit(c *replicated) (at clock.Instant) {
	commit := c.node.Replica().Commit()
	for peerIndex := range c.otherVoters().All() {
		movedAt, sending := c.plane.Sending(c.id(peerIndex))
		if sending && c.counts(peerIndex) && c.node.Replica().Progress(peerIndex).Flushed == commit {
			at = max(at, movedAt)
		}
	}
	return at
}

// deadline returns when update may decide otherwise though nothing
// happened.
func (m *majority) deadline(c *replicated) clock.Instant {
	if c.node.Phase() != host.Serving {
		return clock.Never
	}
	at := clock.Never
	if c.node.Pending() > 0 && m.refusing == wire.CodeOK {
		at = m.movedAt.Add(m.stuckAfter(c))
	}
	if !c.majorityConnected() && m.refusing == wire.CodeOK {
		at = min(at, m.connectedAt.Add(aloneAfter))
	}
	return at
}

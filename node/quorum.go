package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/machine"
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

// updateQuorum decides whether changes are refused. When that begins, the
// requests that wait for a commit are answered: nobody knows whether their ops
// will be committed.
func (n *Node) updateQuorum() {
	q := &n.cluster.quorum
	if n.cluster.plane == nil || n.phase != phaseServing {
		*q = quorum{withPeer: n.now.Mono, movedAt: n.now.Mono, heardWall: n.now.Wall}
		return
	}
	if n.replica.Followers() > 0 {
		q.withPeer = n.now.Mono
	}
	if c := n.replica.Commit(); c > q.committed || n.refs.n == 0 {
		q.committed, q.movedAt = c, n.now.Mono
	}
	q.movedAt = max(q.movedAt, n.sentForCommit())
	code, quorate := wire.CodeOK, n.replica.Quorate(n.now.Mono)
	if fault.On("leader_lease_on_wall_clock") {
		quorate = int64(n.now.Wall)-int64(q.heardWall) <= n.replica.Lease().Millis()
	}
	switch {
	case !quorate, fault.On("quorum_stays_lost") && q.refusing != wire.CodeOK:
		code = wire.CodeLeaseExpired
	case n.now.Mono.Sub(q.withPeer) >= aloneAfter:
		code = wire.CodeInSyncReplicasNotEnough
	case n.now.Mono.Sub(q.movedAt) >= n.stuckAfter(), q.refusing == wire.CodeReadOnlyDegraded && n.replica.Commit() < n.replica.Last():
		code = wire.CodeReadOnlyDegraded
	}
	if code == q.refusing || n.applying.left > 0 { // the next turn follows at once
		return
	}
	before := q.refusing
	q.refusing = code
	switch {
	case code == wire.CodeOK:
		n.logf(LevelInfo, "%s: changes are accepted again", wire.CodeQuorumRecovered)
	case before == wire.CodeOK:
		n.config.Coverage.Reach("node.quorum_lost")
		n.logf(LevelError, "%s: changes are refused until a majority of the nodes answers", code)
		n.forgetPending()
	}
}

// stuckAfter returns how long commit may stand still. Slow disks get their
// time: otherwise every publish would be refused just before it is committed.
func (n *Node) stuckAfter() clock.Duration { return max(stuckAfterMin, n.allowSyncs()) }

// sentForCommit returns when a follower last took bytes of the entries that
// commit waits for, or 0. A long entry on a narrow link is not stuck.
func (n *Node) sentForCommit() (at clock.Instant) {
	commit := n.replica.Commit()
	for place, p := range n.cluster.peers {
		movedAt, sending := n.cluster.plane.Sending(p.ID)
		if sending && n.counts(place) && n.replica.Progress(place).Flushed == commit {
			at = max(at, movedAt)
		}
	}
	return at
}

// forgetPending answers what waits for a commit with QUORUM_LOST. The ops stay
// in the log, and their results are nobody's.
func (n *Node) forgetPending() {
	pending := n.refs.n
	h := op.Header{Epoch: n.epoch, LogTime: n.replica.LogTime(n.now.Mono)}
	n.replica.EachPending(n.epoch, &n.op, func(bool) {
		n.reportOutcome(&h, &machine.Result{Code: wire.CodeQuorumLost})
	})
	for range pending {
		n.refs.push(noRef)
	}
}

// quorumDeadline returns when updateQuorum may decide otherwise though nothing
// happened.
func (n *Node) quorumDeadline() clock.Instant {
	if n.cluster.plane == nil || n.phase != phaseServing {
		return clock.Never
	}
	q := &n.cluster.quorum
	at := clock.Never
	if n.refs.n > 0 && q.refusing == wire.CodeOK {
		at = q.movedAt.Add(n.stuckAfter())
	}
	if n.replica.Followers() == 0 && q.refusing == wire.CodeOK {
		at = min(at, q.withPeer.Add(aloneAfter))
	}
	return at
}

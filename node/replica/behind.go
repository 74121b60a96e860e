package replica

import (
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
)

// KeepFrom returns the lowest entry that another node may still need from the
// journal. A follower learns it from the leader, because it may lead next. It
// is 1 while nothing is known about some node.
func (r *Replica) KeepFrom() op.Number {
	if r.members == quorum.Only(r.config.Self) {
		return r.applied.Number + 1
	}
	return r.appliedByAll + 1
}

// NeededBy is KeepFrom for one node. Only a leader can tell the nodes apart.
func (r *Replica) NeededBy(index int) op.Number {
	if r.Leads() {
		return r.peers[index].appliedHint + 1
	}
	return r.KeepFrom()
}

// noteApplied records how far p has applied the log.
func (r *Replica) noteApplied(p *peer, n op.Number) {
	p.appliedHint = n
	for i := range r.others().All() {
		n = min(n, r.peers[i].appliedHint)
	}
	r.appliedByAll = n
}

// Behind reports whether m, which Receive has taken, says that the leader's
// journal no longer has the next entry of this log. Then this node needs a
// checkpoint.
func (r *Replica) Behind(m *Message) bool {
	return m.Kind == KindAppend && m.journalLacksNext() && m.From == r.leader && m.Epoch == r.promised &&
		(m.Commit.Hash == r.last.Hash || m.Commit.Hash == r.applied.Hash)
}

// Covers reports whether this log has p, an entry that was committed in the
// promised epoch or before. If so, it commits up to p, and the log must not be
// replaced by a checkpoint: a leader may count on the entries after p. If not,
// no entry of this log above p can ever be committed.
func (r *Replica) Covers(p Position) bool {
	if p.Number <= r.commit || r.Leads() {
		return true
	}
	if p.Number > r.last.Number || r.hashAt(p.Number) != p.Hash {
		return false
	}
	r.matched, r.leaderCommit = max(r.matched, p.Number), max(r.leaderCommit, p.Number)
	r.commit = max(r.commit, min(r.leaderCommit, r.flushed))
	return true
}

// VoteSaved reports whether the disk has this node's promise and learner state.
func (r *Replica) VoteSaved() bool { return r.voteIsDurable() }

// SetEpochStart replaces Config.EpochStart, for the epochs to come.
func (r *Replica) SetEpochStart(o op.Op) { r.config.EpochStart = o }

// HoldReads pauses or resumes reading the journal for followers that lag.
func (r *Replica) HoldReads(held bool) { r.readsHeld = held }

// Waiting reports whether entries wait for this node's disk, or a leader's for
// their commit.
func (r *Replica) Waiting() bool { return r.writing || r.Leads() && r.commit < r.last.Number }

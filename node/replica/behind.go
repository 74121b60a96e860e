package replica

import "github.com/mortarmq/mortarmq/node/op"

// KeepFrom returns the lowest entry that another node may ask for. A follower
// has it from the leader, because it may lead next. It is 1 as long as nothing
// is known of a node.
func (r *Replica) KeepFrom() op.Number { return r.everywhere + 1 }

// noteApplied records how far p has applied the log.
func (r *Replica) noteApplied(p *peer, n op.Number) {
	p.has = n
	for i := range r.config.Nodes {
		if i != r.config.Self {
			n = min(n, r.peers[i].has)
		}
	}
	r.everywhere = n
}

// Behind reports whether m, which Receive has taken, says that the leader's
// journal no longer has the next entry of this log. Then this node needs a
// checkpoint.
func (r *Replica) Behind(m *Message) bool {
	return m.Kind == KindAppend && m.Yes && m.From == r.leader && m.Epoch == r.promised &&
		(m.Commit.Hash == r.last.Hash || m.Commit.Hash == r.applied.Hash)
}

// Covers takes an entry that was committed in the promised epoch or before. It
// reports whether this log has it. Then the log is committed up to there, and
// must not be replaced: a leader may count on the entries after it. If not, no
// entry of this log above p can ever be committed.
func (r *Replica) Covers(p Position) bool {
	if p.Number <= r.commit || r.Leads() {
		return true
	}
	if p.Number > r.last.Number || r.hashAt(p.Number) != p.Hash {
		return false
	}
	r.matched, r.told = max(r.matched, p.Number), max(r.told, p.Number)
	r.commit = max(r.commit, min(r.told, r.flushed))
	return true
}

// VoteSaved reports whether the disk has this node's promise and learner state.
func (r *Replica) VoteSaved() bool { return r.saved() }

// SetEpochStart replaces Config.EpochStart, for the epochs to come.
func (r *Replica) SetEpochStart(o op.Op) { r.config.EpochStart = o }

// HoldReads says whether followers have to wait for entries that only the
// journal has.
func (r *Replica) HoldReads(held bool) { r.held = held }

// Waiting reports whether entries wait for this node's disk, or a leader's for
// their commit.
func (r *Replica) Waiting() bool { return r.writing || r.Leads() && r.commit < r.last.Number }

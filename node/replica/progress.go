package replica

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// Progress is how far a node is. A node knows its own, and a leader that of
// its followers too.
type Progress struct {
	Flushed op.Number // the last entry that it is known to have synced
	Learner bool
	Lied    bool // it has lost entries: it came back with less than Flushed
}

// Progress returns how far the node with an index is.
func (r *Replica) Progress(index int) Progress {
	if index == r.config.Self {
		return Progress{Flushed: r.flushed, Learner: r.learner}
	}
	p := &r.peers[index]
	return Progress{Flushed: max(p.flushed, p.applied.Number), Learner: p.learner, Lied: p.lostEntries}
}

// NeedsCheckpoint reports whether this leader's journal lacked the next entry
// of a follower, when it was read last.
func (r *Replica) NeedsCheckpoint(index int) bool {
	p := &r.peers[index]
	return p.connected && p.nextKnown && p.missing == p.next.Number+1
}

// Lacks reports whether this log is known not to have an entry.
func (r *Replica) Lacks(p Position) bool {
	return p.Number > r.last.Number || p.Number >= r.applied.Number && r.hashAt(p.Number) != p.Hash
}

// Lease returns how long a leader takes ops after it has heard a follower.
func (r *Replica) Lease() clock.Duration { return r.config.Lease }

// TransferTo tells a follower to campaign at once. It returns false unless that
// follower has flushed everything that was proposed.
func (r *Replica) TransferTo(index int) bool {
	p := &r.peers[index]
	if !r.Leads() || len(r.queue) > 0 || !r.voters.Has(index) || !p.mayLead() || p.flushed < r.last.Number {
		return false
	}
	r.send(index, Message{Kind: KindCampaign})
	return true
}

package replica

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// A disk that has lied leaves no trace. So a node that has restarted may lack
// entries that were committed with its help, until it has caught up with a
// leader. If it makes a majority with a second node, only the third one may
// have these entries. The third node therefore has a veto (invariant 12).

// logEnd is what decides which of two logs is ahead.
type logEnd struct {
	epoch  op.Epoch
	number op.Number
}

func (e logEnd) aheadOf(other logEnd) bool {
	if e.epoch != other.epoch {
		return e.epoch > other.epoch
	}
	return e.number > other.number
}

func (r *Replica) logEnd() logEnd { return logEnd{r.lastHeader.Epoch, r.last.Number} }
func (m *Message) logEnd() logEnd { return logEnd{m.LastEpoch, m.Last.Number} }

// report is what a node said of itself in its last message.
type report struct {
	at        clock.Instant
	log       logEnd
	learner   bool
	restarted bool
}

func reportOf(now clock.Instant, m *Message) report {
	// In an Append, Learner is about the receiver.
	return report{at: now, log: m.logEnd(), learner: m.Learner && m.Kind != KindAppend, restarted: m.Restarted}
}

// third returns the place of the node that is neither this one nor its partner.
func (r *Replica) third(partner int) int { return 0 + 1 + 2 - r.config.Self - partner }

// awaits reports whether this node has restarted, and follows nobody yet.
func (r *Replica) awaits() bool { return r.restarted && !r.learner && r.leader == nobody }

// probe has a node that awaits the others ask one where its log ends.
func (r *Replica) probe(place int) {
	if r.awaits() {
		r.send(place, Message{Kind: KindPreVote})
	}
}

// vetoed reports whether this node and the one at a place must not yet make a
// majority for a leader whose log ends at end.
func (r *Replica) vetoed(now clock.Instant, partner int, end logEnd) bool {
	wait := r.config.RestartWait
	switch {
	case r.restarted:
	case r.peers[partner].said.restarted:
		// The partner does the waiting. But only this node may hear the third.
		wait = min(wait, r.config.Lease)
	default:
		return false
	}

	third := &r.peers[r.third(partner)]
	// A learner cannot lead, so nothing would come of waiting for it.
	if third.met && (third.said.learner || !third.said.log.aheadOf(end)) {
		return false
	}
	silentSince := max(r.linkedAt, third.said.at)
	if now.Sub(silentSince) < wait {
		return true
	}
	r.config.Coverage.Reach("replica.third_not_heard")
	return false
}

// vetoedElection is vetoed for a vote.
func (r *Replica) vetoedElection(now clock.Instant, partner int, end logEnd) bool {
	return r.vetoed(now, partner, end)
}

// mayFollow reports whether this node may begin to follow the sender of an
// Append. A learner may follow anybody: its flushes do not count.
func (r *Replica) mayFollow(now clock.Instant, m *Message) bool {
	if !r.restarted || r.learner {
		return true
	}
	return !r.vetoed(now, m.From, m.logEnd())
}

// Awaited returns the node whose answer this one waits for after its restart,
// before it votes or follows.
func (r *Replica) Awaited(now clock.Instant) (place int, ok bool) {
	if !r.awaits() {
		return nobody, false
	}
	for i := range r.config.Nodes {
		p := &r.peers[i]
		if i == r.config.Self || !p.connected || !p.met || p.said.learner {
			continue
		}
		best := p.said.log
		if r.logEnd().aheadOf(best) {
			best = r.logEnd()
		}
		third := r.third(i)
		if !r.peers[third].connected && r.vetoed(now, i, best) {
			return third, true
		}
	}
	return nobody, false
}

package replica

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// promise makes e this node's epoch. What depends on it goes on in
// OnVoteDurable.
func (r *Replica) promise(e op.Epoch) {
	r.promised, r.leader = e, nobody
	r.log.SetVote(e, r.learner)
}

// saved reports whether this node's promise, and whether it is a learner, are
// on the disk: before that nobody may count on it.
func (r *Replica) saved() bool {
	return r.durable == r.promised && r.learnerSaved == r.learner
}

// promising reports whether a promise is on its way to the disk. An election is
// under way then, and this node neither begins nor backs another one.
func (r *Replica) promising() bool { return r.durable != r.promised }

// Votes reports whether this node is no learner, on its disk too.
func (r *Replica) Votes() bool { return !r.learner && !r.learnerSaved }

// OnVoteDurable is called when what SetVote was given is on the disk.
func (r *Replica) OnVoteDurable(now clock.Instant, promised op.Epoch, learner bool) {
	if r.role == roleHalted {
		return
	}
	r.durable, r.learnerSaved = promised, learner
	switch {
	case !r.saved():
	case r.role == roleCandidate:
		r.gather(now)
	case r.leader != nobody: // of an Append, which this node did not answer
		r.answer(true)
	case r.owner(promised) != r.config.Self:
		r.send(r.owner(promised), Message{Kind: KindVoted, Yes: !learner})
		r.awaitLeader(now) // the candidate's time begins only now
	}
}

// owner returns the place of the only node that campaigns in epoch e.
func (r *Replica) owner(e op.Epoch) int { return int(e) % r.config.Nodes }

// Tick does what is due by now.
func (r *Replica) Tick(now clock.Instant) {
	if r.Leads() {
		r.endWithoutMajority(now)
	}
	if r.Leads() {
		r.endWithHungDisk(now)
	}
	if r.role < roleFollower || r.role > roleCandidate || now < r.electionAt {
		return
	}
	switch {
	case r.learner:
		r.meetOthers(now)
	case r.promising(), r.stillHung():
		r.askAgain(now)
	case r.role == roleCandidate && r.seen <= r.promised:
		// A voter may need any time for its promise. A new epoch would only
		// make it begin again.
		r.askAgain(now)
		r.sendAll(Message{Kind: KindVote})
	case !r.oversleeps(now):
		r.ask(now)
	}
}

// NextDeadline returns when Tick or Flush has something to do, or Never.
func (r *Replica) NextDeadline() clock.Instant {
	switch {
	case r.Leads():
		return r.leaderDeadline()
	case r.role == roleNone || r.role == roleHalted:
		return clock.Never
	}
	return r.electionAt
}

// ask asks the others whether they would vote for this node. So a node that is
// cut off uses up no epoch, and one that lags deposes nobody.
func (r *Replica) ask(now clock.Instant) {
	r.role, r.leader, r.votes = roleAsking, nobody, 1<<r.config.Self
	r.askAgain(now)
	if r.hasMajority(now) {
		r.campaign(now)
		return
	}
	r.sendAll(Message{Kind: KindPreVote})
}

// onPreVoted takes an answer to ask.
func (r *Replica) onPreVoted(now clock.Instant, m *Message) {
	if r.role != roleAsking {
		return
	}
	if m.Yes && !m.Learner {
		r.votes |= 1 << m.From
	}
	// A no may also end the veto against an earlier yes.
	if r.hasMajority(now) {
		r.campaign(now)
	}
}

func (r *Replica) sendAll(m Message) {
	for i := range r.config.Nodes {
		if i != r.config.Self {
			r.send(i, m)
		}
	}
}

// hasMajority reports whether the votes are enough: this node's own, and in a
// cluster one more.
func (r *Replica) hasMajority(now clock.Instant) bool {
	if r.config.Nodes == 1 {
		return true
	}
	for i := range r.config.Nodes {
		if i != r.config.Self && r.votes>>i&1 == 1 && !r.vetoedElection(now, i, r.logEnd()) {
			return true
		}
	}
	return false
}

// campaign promises the next epoch that this node may use. If there is none,
// the replica has ended.
func (r *Replica) campaign(now clock.Instant) {
	e := max(r.promised, r.seen) + 1
	for r.owner(e) != r.config.Self {
		e++
	}
	if e > op.EpochMax {
		r.role = roleHalted
		return
	}
	r.config.Coverage.Reach("replica.campaign")
	r.role = roleCandidate
	r.electionAt = clock.Never // until the promise is on the disk
	r.promise(e)
}

// gather asks for votes, now that this node's own is durable.
func (r *Replica) gather(now clock.Instant) {
	r.askAgain(now)
	r.votes = 1 << r.config.Self
	if r.hasMajority(now) {
		r.lead(now)
		return
	}
	r.sendAll(Message{Kind: KindVote})
}

// notBehind reports whether the log of m's sender is not behind this node's
// (invariant 2).
func (r *Replica) notBehind(m *Message) bool {
	if m.LastEpoch != r.lastHeader.Epoch {
		return m.LastEpoch > r.lastHeader.Epoch
	}
	return m.Last.Number >= r.last.Number
}

// hearsLeader reports whether a leader is alive, as far as this node knows.
func (r *Replica) hearsLeader(now clock.Instant) bool {
	switch {
	case r.Leads():
		return r.Quorate(now)
	case r.leader == nobody:
		return false
	}
	return r.peers[r.leader].connected && now.Sub(r.heard) < r.timeout()
}

// Receive takes a message. An error means that the sender breaks the protocol:
// the connection is to be closed.
func (r *Replica) Receive(now clock.Instant, m *Message) error {
	if r.role == roleNone || r.role == roleHalted {
		return nil
	}
	p := &r.peers[m.From]
	if !p.met {
		r.probe(r.third(m.From)) // if it leads, this node may now follow
	}
	p.heard, p.promised, p.met = now, m.Epoch, true
	p.said = reportOf(now, m)
	r.seen = max(r.seen, m.Epoch)
	switch m.Kind {
	case KindPreVote:
		if r.Leads() && !p.known && !m.Learner {
			p.sentAt = now.Add(-r.config.Lease) // it gets a heartbeat at once
		}
		r.send(m.From, Message{Kind: KindPreVoted, Yes: r.wouldVote(now, m)})
	case KindPreVoted:
		r.onPreVoted(now, m)
	case KindVote:
		return r.onVote(now, m)
	case KindVoted:
		if r.role == roleCandidate && m.Epoch == r.promised && m.Yes && !m.Learner {
			r.votes |= 1 << m.From
			if r.hasMajority(now) {
				r.lead(now)
			}
		}
	case KindAppend:
		return r.onAppend(now, m)
	case KindAppended:
		return r.onAppended(now, m)
	case KindCampaign:
		if m.Epoch == r.promised && r.leader == m.From && !r.learner {
			r.campaign(now)
		}
	}
	return nil
}

// wouldVote answers a PreVote.
func (r *Replica) wouldVote(now clock.Instant, m *Message) bool {
	alive := r.hearsLeader(now) && r.leader != m.From // a leader that asks leads no more
	return !alive && !m.Learner && !r.promising() && r.mayVoteFor(now, m)
}

// mayVoteFor reports whether the sender of m may have this node's vote, as far
// as logs decide.
func (r *Replica) mayVoteFor(now clock.Instant, m *Message) bool {
	return !r.learner && r.notBehind(m) && !r.vetoedElection(now, m.From, m.logEnd())
}

// onVote votes for the candidate, or answers why not. The vote is sent when it
// is durable.
func (r *Replica) onVote(now clock.Instant, m *Message) error {
	if r.owner(m.Epoch) != m.From {
		return ErrMessage
	}
	repeated := m.Epoch == r.promised && r.leader == nobody
	if outdated := m.Epoch <= r.promised && !repeated; outdated || !r.mayVoteFor(now, m) {
		r.send(m.From, Message{Kind: KindVoted})
		return nil
	}
	if repeated {
		if r.saved() {
			r.send(m.From, Message{Kind: KindVoted, Yes: true})
		}
		return nil
	}
	r.becomeFollower(now)
	r.promise(m.Epoch)
	return nil
}

// becomeFollower ends what this node was in the epoch that it had promised. If
// it led, Flush drops what is not sealed.
func (r *Replica) becomeFollower(now clock.Instant) {
	r.role, r.leader, r.heard = roleFollower, nobody, now
	r.told, r.target, r.gaps = r.commit, 0, gaps{}
	r.matched = r.commit
	r.awaitLeader(now)
}

// OnPeer is called when a node is connected, or no longer.
func (r *Replica) OnPeer(now clock.Instant, place int, connected bool) {
	if connected && !slices.ContainsFunc(r.peers[:], func(p peer) bool { return p.connected }) {
		r.linkedAt = now
	}
	p := &r.peers[place]
	p.connected, p.known = connected, false
	if connected {
		p.heard, p.sentAt = now, now.Add(-r.config.Lease)
		r.probe(place)
	}
	if connected || r.leader != place || r.role != roleFollower || r.learner {
		return
	}
	// The leader's connection broke, so its process may have ended.
	r.askSoon(now)
}

// meetOthers asks the others for their promises: a learner votes again only
// when it has heard both (cluster.md, "Learners"). If it hears no leader, this
// is also how a leader hears of it.
func (r *Replica) meetOthers(now clock.Instant) {
	r.electionAt = now.Add(r.heartbeat())
	for i := range r.config.Nodes {
		if i != r.config.Self && (!r.peers[i].met || !r.hearsLeader(now)) {
			r.send(i, Message{Kind: KindPreVote})
		}
	}
	r.becomeVoter(now)
}

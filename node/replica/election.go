package replica

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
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
	return r.durable == r.promised && (r.learnerSaved == r.learner || fault.On("replica_learner_unsaved"))
}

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
		r.endWithSlowDisk(now)
	}
	if r.role < roleFollower || r.role > roleCandidate || now < r.electionAt {
		return
	}
	if r.learner {
		r.meetOthers(now)
		return
	}
	r.ask(now)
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
	r.doubt.raised, r.doubt.notAhead = r.restarted, r.votes
	r.electionAt = now.Add(r.delay(r.config.Lease/12, r.config.Lease/4))
	if r.hasMajority() {
		r.campaign(now)
		return
	}
	r.sendAll(Message{Kind: KindPreVote})
}

// doubt is why a node does not campaign yet, though a majority would vote for
// it. One of that majority has restarted, and its disk may have lost committed
// entries without a trace. Then only the third node has them. So the node waits
// up to a lease for an answer which says that the third log is not ahead. If it
// is ahead, the third node wins meanwhile.
type doubt struct {
	raised   bool
	notAhead int           // bit set of places
	until    clock.Instant // 0: the wait has not begun
}

// onPreVoted takes an answer to ask.
func (r *Replica) onPreVoted(now clock.Instant, m *Message) {
	if r.role != roleAsking {
		return
	}
	d := &r.doubt
	if m.Yes && !m.Learner {
		r.votes |= 1 << m.From
		d.raised = d.raised || m.Restarted
	}
	if m.Learner || m.Last == r.last || !r.notBehind(m) {
		d.notAhead |= 1 << m.From
	}
	if !r.hasMajority() {
		return
	}
	if d.raised && d.notAhead != 1<<r.config.Nodes-1 && !fault.On("restarted_majority_elects") {
		if d.until == 0 || now.Sub(d.until) > 2*r.config.Lease { // or it was of an earlier majority
			d.until = now.Add(r.config.Lease)
		}
		if now < d.until {
			r.electionAt = min(r.electionAt, d.until)
			return
		}
		r.config.Coverage.Reach("replica.third_not_heard")
	}
	r.campaign(now)
}

func (r *Replica) sendAll(m Message) {
	for i := range r.config.Nodes {
		if i != r.config.Self {
			r.send(i, m)
		}
	}
}

// hasMajority reports whether the votes are enough.
func (r *Replica) hasMajority() bool {
	n := 0
	for i := range r.config.Nodes {
		n += r.votes >> i & 1
	}
	if fault.On("own_vote_counts_twice") {
		n++
	}
	return n > r.config.Nodes/2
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
	if fault.On("replica_leads_unpromised") {
		r.gather(now)
	}
}

// gather asks for votes, now that this node's own is durable.
func (r *Replica) gather(now clock.Instant) {
	r.electionAt = now.Add(r.delay(r.config.Lease/6, r.config.Lease/3))
	if !fault.On("replica_prevote_counts") {
		r.votes = 1 << r.config.Self
	}
	if r.hasMajority() {
		r.lead(now)
		return
	}
	r.sendAll(Message{Kind: KindVote})
}

// notBehind reports whether the log of m's sender is not behind this node's
// (invariant 2).
func (r *Replica) notBehind(m *Message) bool {
	if m.LastEpoch != r.lastHeader.Epoch && !fault.On("replica_vote_by_length") {
		return m.LastEpoch > r.lastHeader.Epoch
	}
	return m.Last.Number >= r.last.Number || fault.On("replica_vote_for_shorter_log")
}

// hearsLeader reports whether a leader is alive, as far as this node knows.
func (r *Replica) hearsLeader(now clock.Instant) bool {
	switch {
	case r.Leads():
		return r.Quorate(now)
	case r.leader == nobody:
		return false
	}
	return r.peers[r.leader].connected && now.Sub(r.heard) < r.config.Lease
}

// Receive takes a message. An error means that the sender breaks the protocol:
// the connection is to be closed.
func (r *Replica) Receive(now clock.Instant, m *Message) error {
	if r.role == roleNone || r.role == roleHalted {
		return nil
	}
	p := &r.peers[m.From]
	p.heard, p.promised, p.met = now, m.Epoch, true
	r.seen = max(r.seen, m.Epoch)
	switch m.Kind {
	case KindPreVote:
		alive := r.hearsLeader(now) && r.leader != m.From // a leader that asks leads no more
		if fault.On("prevote_beside_leader") && !r.Leads() {
			alive = false
		}
		r.send(m.From, Message{Kind: KindPreVoted, Yes: !r.learner && !m.Learner && r.notBehind(m) && !alive})
	case KindPreVoted:
		r.onPreVoted(now, m)
	case KindVote:
		return r.onVote(now, m)
	case KindVoted:
		if r.role == roleCandidate && m.Epoch == r.promised && m.Yes && !m.Learner {
			if r.votes |= 1 << m.From; r.hasMajority() {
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

// onVote votes for the candidate, or answers why not. The vote is sent when it
// is durable.
func (r *Replica) onVote(now clock.Instant, m *Message) error {
	if r.owner(m.Epoch) != m.From {
		return ErrMessage
	}
	repeated := m.Epoch == r.promised && r.leader == nobody
	if r.learner || m.Epoch <= r.promised && !repeated || !r.notBehind(m) {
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
	if fault.On("replica_vote_before_sync") {
		r.send(m.From, Message{Kind: KindVoted, Yes: true})
	}
	return nil
}

// becomeFollower ends what this node was in the epoch that it had promised. If
// it led, Flush drops what is not sealed.
func (r *Replica) becomeFollower(now clock.Instant) {
	r.role, r.leader, r.heard = roleFollower, nobody, now
	r.told, r.target = r.commit, 0
	if !fault.On("replica_match_outlives_leader") {
		r.matched = r.commit
	}
	r.awaitLeader(now)
}

// awaitLeader sets when this node loses patience with the leader.
func (r *Replica) awaitLeader(now clock.Instant) {
	if r.learner { // see meetOthers
		r.electionAt = min(r.electionAt, now.Add(r.config.Lease/6))
		return
	}
	l := r.config.Lease
	r.electionAt = now.Add(r.config.Patience + r.delay(l, l+l/10))
}

// OnPeer is called when a node is connected, or no longer.
func (r *Replica) OnPeer(now clock.Instant, place int, connected bool) {
	p := &r.peers[place]
	p.connected, p.known = connected, false
	if connected {
		p.heard, p.sentAt = now, now.Add(-r.config.Lease)
	}
	if connected || r.leader != place || r.role != roleFollower || r.learner {
		return
	}
	// The leader's connection broke, so its process may have ended.
	r.askSoon(now)
}

// askSoon has this node ask for votes soon: the others know whether a leader is
// alive.
func (r *Replica) askSoon(now clock.Instant) {
	l := r.config.Lease
	r.electionAt = min(r.electionAt, now.Add(r.config.Patience/8+r.delay(l/60, l/12)))
}

// meetOthers asks the others for their promises: a learner votes again only
// when it has heard both (cluster.md, "Learners"). If it hears no leader, this
// is also how a leader hears of it.
func (r *Replica) meetOthers(now clock.Instant) {
	r.electionAt = now.Add(r.config.Lease / 6)
	for i := range r.config.Nodes {
		if i != r.config.Self && (!r.peers[i].met || !r.hearsLeader(now)) {
			r.send(i, Message{Kind: KindPreVote})
		}
	}
	r.becomeVoter(now)
}

// handOver has the follower campaign that has flushed most, if that is least or
// more.
func (r *Replica) handOver(least op.Number) bool {
	best := nobody
	for i := range r.config.Nodes {
		p := &r.peers[i]
		if i != r.config.Self && p.connected && !p.learner && !p.lied && p.flushed >= least {
			best, least = i, p.flushed
		}
	}
	if best == nobody {
		return false
	}
	r.send(best, Message{Kind: KindCampaign})
	return true
}

// endWithSlowDisk ends the lead of a node whose disk has not completed a write
// for a lease. Nothing is committed without it, but the others can.
func (r *Replica) endWithSlowDisk(now clock.Instant) {
	if r.writing && now.Sub(r.writeAt) >= r.config.Lease && r.handOver(1) {
		r.config.Coverage.Reach("replica.slow_disk")
		r.becomeFollower(now)
	}
}

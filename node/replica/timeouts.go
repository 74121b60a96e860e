package replica

import "github.com/mortarmq/mortarmq/clock"

// heartbeat returns how often a leader and a follower show each other that they
// are alive.
func (r *Replica) heartbeat() clock.Duration { return r.config.ElectionTimeout / 6 }

// timeout returns how long a leader counts as alive after it was heard. A
// leader that was late before gets more time, up to a lease: its machine is
// busy, or its heartbeats follow another setting.
func (r *Replica) timeout() clock.Duration {
	return max(r.config.ElectionTimeout, min(2*r.gaps.longest(), r.config.Lease))
}

// gapsKept is how long a gap counts at least. It counts at most twice as long.
const gapsKept = 10 * clock.Second

// gaps remembers the longest recent silence of the leader.
type gaps struct {
	since           clock.Instant
	current, before clock.Duration
}

func (g *gaps) add(now clock.Instant, gap clock.Duration) {
	if now.Sub(g.since) >= gapsKept {
		*g = gaps{since: now, before: g.current}
	}
	g.current = max(g.current, gap)
}

func (g *gaps) longest() clock.Duration { return max(g.current, g.before) }

// hearLeader takes a sign of life of the leader.
func (r *Replica) hearLeader(now clock.Instant) {
	r.gaps.add(now, now.Sub(r.heard))
	r.heard = now
	r.awaitLeader(now)
}

// OnBytes is called when a part of an Append has come from the node at a place.
// A long entry on a narrow link holds up all heartbeats behind it, so its bytes
// count in their place.
func (r *Replica) OnBytes(now clock.Instant, place int) {
	if r.role == roleNone || r.role == roleHalted {
		return
	}
	r.peers[place].heard = now
	// After a pause of the link this node may have begun to ask. It must not go
	// on for as long as the entry takes.
	if r.role == roleAsking && r.followed != 0 && r.followed == r.promised && r.owner(r.promised) == place {
		r.role, r.leader = roleFollower, place
	}
	if r.role == roleFollower && r.leader == place {
		r.hearLeader(now)
		r.showLife(now)
	}
}

// showLife tells the leader that this node hears it, unless it was told
// something within a heartbeat. A slow disk or link must not look like a dead
// node.
func (r *Replica) showLife(now clock.Instant) {
	if r.answered {
		r.answered, r.answeredAt = false, now
	}
	if now.Sub(r.answeredAt) < r.heartbeat() {
		return
	}
	// Appended would vouch for a promise or a log that may not be durable. A
	// refused pre-vote says nothing, and a leader takes it unasked.
	r.send(r.leader, Message{Kind: KindPreVoted})
	r.answeredAt = now
}

// awaitLeader sets when this node loses patience with the leader.
func (r *Replica) awaitLeader(now clock.Instant) {
	if r.learner { // see meetOthers
		r.electionAt = min(r.electionAt, now.Add(r.heartbeat()))
		return
	}
	timeout := r.timeout()
	// A node with a slow disk lets the others go first.
	patience := r.config.Patience
	if r.writeTook >= r.config.DiskTimeout/SlowShare {
		patience += r.config.ElectionTimeout / 2
	}
	r.electionAt = now.Add(patience + r.delay(timeout, timeout+r.config.ElectionTimeout/20))
	r.overslept = false
}

// askSoon has this node ask for votes soon: the others know whether a leader is
// alive.
func (r *Replica) askSoon(now clock.Instant) {
	t := r.config.ElectionTimeout
	r.electionAt = min(r.electionAt, now.Add(r.config.Patience/2+r.delay(t/60, t/12)))
}

// askAgain sets when a node repeats its request for votes.
func (r *Replica) askAgain(now clock.Instant) {
	// Answers must come more often than a restarted node waits for them.
	t := min(r.config.ElectionTimeout, r.config.RestartWait)
	r.electionAt = now.Add(r.delay(t/12, t/4))
}

// oversleeps reports whether this node itself stood still beyond its timeout.
// Then the leader may have, too, on the same host, or its bytes are still to be
// read. It gets two more heartbeats, once.
func (r *Replica) oversleeps(now clock.Instant) bool {
	if r.leader == nobody || r.overslept || now.Sub(r.electionAt) < r.heartbeat() {
		return false
	}
	r.overslept = true
	r.electionAt = now.Add(2 * r.heartbeat())
	return true
}

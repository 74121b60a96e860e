package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// leaderLease is how long a leader counts as alive after it was heard
// (cluster.md).
const leaderLease = 3 * clock.Second

// heardLeader tracks what a follower and its leader must have heard from each
// other since the follower's links last changed. It checks that the follower
// refuses a PreVote while it hears its leader. Otherwise one node with a bad
// link could depose a healthy leader.
//
// It reads only what the follower sends. An Appended may merely report a
// finished sync, so it does not prove that the leader was heard just then. But
// if the previous Appended left nothing to sync or apply, an Append must have
// arrived between the two.
type heardLeader struct {
	leader int
	epoch  op.Epoch      // a follower that promises a later one has no leader
	idle   bool          // the last Appended left nothing to do
	sentAt clock.Instant // of that Appended, by the node's clock
	until  clock.Instant // until then the follower must consider its leader alive

	// before is the value of until without the Appendeds that were sent at
	// sentAt. A turn's messages are read link by link, so a PreVoted may be
	// older than those.
	before clock.Instant

	// logEnd is the first entry that was not committed when the node told this
	// leader that it is a learner, or 0.
	logEnd op.Number
}

// observeLinks forgets the leader in a turn that may change a link to a peer.
func (h *heardLeader) observeLinks(n *simNode, reqs []net.Request) {
	if h.sentAt == 0 {
		return
	}
	if slices.ContainsFunc(n.events, func(e net.Event) bool { return e.Plane != net.PlaneClient && e.Kind == net.EventClosed }) ||
		slices.ContainsFunc(reqs, func(r net.Request) bool {
			return (r.Kind == net.RequestClose || r.Kind == net.RequestAbort) && n.clients[r.Conn] == nil
		}) {
		*h = heardLeader{}
	}
}

// onSent reads a message that the node sends.
func (h *heardLeader) onSent(n *simNode, m *replica.Message) {
	now := n.late.mono
	switch {
	case m.Kind == replica.KindPreVoted:
		until := h.until
		if now == h.sentAt {
			until = h.before
		}
		if m.Yes && m.To != h.leader && m.Epoch == h.epoch && now < until {
			n.w.Note(PropertyPreVote, "%s would vote for node%d, but has heard its leader node%d within the election timeout", n.net.Name(), m.To+1, h.leader+1)
		}
	case m.Kind != replica.KindAppended:
		*h = heardLeader{}
	default:
		if now != h.sentAt {
			h.before = h.until
		}
		if m.To != h.leader || m.Epoch != h.epoch {
			*h = heardLeader{leader: m.To, epoch: m.Epoch}
		} else if h.idle {
			h.until = h.sentAt.Add(n.w.knobs.electionTimeout)
		}
		if m.Learner && h.logEnd == 0 {
			h.logEnd = op.Number(len(n.w.replicas.log))
		}
		h.idle, h.sentAt = m.Last.Number > 0 && m.Prev == m.Last && m.Commit == m.Last, now
	}
}

// hasToldLearner reports whether the sender of an Append must have heard that
// the node is a learner: it knows of an entry that the node has applied since.
func (h *heardLeader) hasToldLearner(m *replica.Message) bool {
	return m.From == h.leader && m.Epoch == h.epoch && h.logEnd > 0 && m.Everywhere >= h.logEnd
}

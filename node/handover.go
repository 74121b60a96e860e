package node

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// handover passes the lead to a follower (cluster.md, "Handover"). The leader
// refuses new ops and answers those that it has. Then it asks a follower that
// has every entry to campaign. The handover ends when this node knows the
// leader of a later epoch, or after a lease and the syncs of an election.
type handover struct {
	active bool
	epoch  op.Epoch // that is to end
	to     uint16   // the node that is to lead, or 0 for any
	askAt  clock.Instant
	until  clock.Instant
}

// handoverAskEvery is the time after which a follower is asked again, or the
// other one: the first may stand still.
const handoverAskEvery = 600 * clock.Millisecond

// beginHandover begins a handover to a node, or to any for 0. It returns false
// if no such follower counts.
func (n *Node) beginHandover(to uint16) bool {
	c := &n.cluster
	if n.phase != phaseServing {
		return false
	}
	for place, p := range c.peers {
		if (to == 0 || to == p.ID) && n.counts(place) {
			c.handover = handover{active: true, epoch: n.epoch, to: to, askAt: n.now.Mono, until: n.now.Mono.Add(n.replica.Lease() + n.allowSyncs())}
			n.logf(LevelInfo, "handing over: leader epoch %d takes no more changes", n.epoch)
			return true
		}
	}
	return false
}

// advanceHandover continues a handover.
func (n *Node) advanceHandover() {
	h := &n.cluster.handover
	if !h.active {
		return
	}
	_, known := n.replica.Leader()
	switch {
	case (known || fault.On("handover_ends_early")) && n.replica.Epoch() > h.epoch:
		h.active = false
	case n.now.Mono >= h.until:
		h.active = false
		n.cluster.reports.count(wire.CodeElectionTimeout)
		n.logf(LevelWarn, "%s: no other node has taken over the lead", wire.CodeElectionTimeout)
	case n.now.Mono >= h.askAt && n.refs.n == 0:
		if place, ok := n.successor(); ok && n.replica.TransferTo(place) {
			h.askAt = n.now.Mono.Add(handoverAskEvery)
		}
	}
}

// successor returns the follower that is to lead. If two have every entry, it
// is the one that was heard last.
func (n *Node) successor() (best int, ok bool) {
	c := &n.cluster
	for place, p := range c.peers {
		switch {
		case p.ID == n.config.Store.NodeID, c.handover.to != 0 && c.handover.to != p.ID:
		case n.absence(place) != "", n.replica.Progress(place).Flushed < n.replica.Last():
		case !ok || c.watches[place].heard > c.watches[best].heard:
			best, ok = place, true
		}
	}
	return best, ok
}

// deadline returns when the handover goes on though nothing happened.
func (h *handover) deadline(now clock.Instant) clock.Instant {
	switch {
	case !h.active:
		return clock.Never
	case h.askAt > now:
		return min(h.askAt, h.until)
	}
	return h.until
}

// answerTransfer executes QueryTransfer. It returns false while the handover is
// under way.
func (n *Node) answerTransfer(q *waitingQuery, a *inspect.Answer) bool {
	c, self := &n.cluster, n.config.Store.NodeID
	info := source{n}.Broker()
	switch {
	case q.handingOver && c.handover.active:
		return false
	case q.handingOver:
		if info.LeaderID == 0 || info.LeaderID == self || q.Node != 0 && info.LeaderID != q.Node {
			a.Refuse(wire.CodeElectionTimeout, "the follower has not taken over in time: see mortarmq broker status --peers")
		}
	case c.plane == nil:
		a.Refuse(wire.CodeInSyncReplicasNotEnough, "a single node has no follower that could lead")
	case q.Node != 0 && c.place(q.Node) < 0:
		a.Refuse(wire.CodeMalformedPayload, fmt.Sprintf("node %d is not in peers", q.Node))
	case n.phase != phaseServing || c.handover.active:
		a.Refuse(source{n}.NotServing())
	case q.Node == self:
	case n.beginHandover(q.Node):
		q.handingOver = true
		n.advanceHandover()
		return false
	case q.Node != 0:
		a.Refuse(wire.CodeInSyncReplicasNotEnough, fmt.Sprintf("node %d cannot lead: it %s", q.Node, n.absence(c.place(q.Node))))
	default:
		a.Refuse(wire.CodeInSyncReplicasNotEnough, "no follower can lead: see mortarmq broker status --peers")
	}
	a.Broker = info
	return true
}

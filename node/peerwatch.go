package node

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/wire"
)

// A follower lags if it lacks an entry for so long, or while the leader writes
// so much (cluster.md, "Degradation").
const (
	lagTimeMax  = 10 * clock.Second
	lagBytesMax = 64 << 20
)

// peerWatch is what operators are told about a node. Neither votes nor commit
// depend on it.
type peerWatch struct {
	// Of its last message.
	met   bool
	heard clock.Instant
	epoch op.Epoch
	last  op.Number

	refusal string // why the last attempt to connect failed

	lied bool // the log has reported it
	lies uint64

	// The node is expected to reach goal, which was the leader's last entry at
	// goalAt. This node had written goalBytes by then.
	goal      op.Number
	goalOpen  bool // it did not have that entry then
	goalEpoch op.Epoch
	goalAt    clock.Instant
	goalBytes uint64
	lagging   bool

	took    clock.Duration // until it reached its last goal
	slowRun int            // goals in a row for which it was slow
}

// watchMessage notes a message that the replica has received.
func (n *Node) watchMessage(m *replica.Message) {
	w := &n.cluster.watches[m.From]
	w.met, w.heard, w.epoch, w.last = true, n.now.Mono, m.Epoch, m.Last.Number
	p := n.replica.Progress(m.From)
	if p.Lied && !w.lied {
		w.lies++
		n.logf(LevelError, "node %d had synced op %d, and came back with op %d: its disk loses synced data, or its directory is an older copy; it does not count until it has caught up",
			n.cluster.peers[m.From].ID, p.Flushed, m.Last.Number)
	}
	w.lied = p.Lied
}

// leaderPlace returns the leader, if it is this node or is heard.
func (n *Node) leaderPlace() (place int, ok bool) {
	place, ok = n.replica.Leader()
	return place, ok && (n.replica.Leads() || n.cluster.up[place] && n.hears(place))
}

// hears reports whether a node was heard within the lease.
func (n *Node) hears(place int) bool {
	w := &n.cluster.watches[place]
	return w.met && n.now.Mono.Sub(w.heard) < n.replica.Lease()
}

// progress returns what a node has flushed, and the leader's last entry. A
// follower knows that only of itself.
func (n *Node) progress(place int) (flushed, last op.Number, ok bool) {
	flushed = n.replica.Progress(place).Flushed
	if n.replica.Leads() {
		return flushed, n.replica.Last(), true
	}
	if leader, known := n.leaderPlace(); known {
		last = n.cluster.watches[leader].last
	}
	return flushed, last, n.cluster.peers[place].ID == n.config.Store.NodeID
}

// watchLag logs when a follower begins to lag, and when it has caught up: when
// it reaches a goal in time. Heartbeats cause the turns that it needs.
func (n *Node) watchLag() {
	written := n.meters.batchBytes.Sum
	for place, p := range n.cluster.peers {
		w := &n.cluster.watches[place]
		flushed, last, ok := n.progress(place)
		late := n.now.Mono.Sub(w.goalAt) > lagTimeMax || written-w.goalBytes > lagBytesMax
		switch {
		case !ok || last == 0 || w.goalEpoch != n.replica.Epoch():
			w.lagging = false
		case flushed < w.goal:
			if late && !w.lagging {
				w.lagging = true
				n.logf(LevelWarn, "%s: node %d is known to have op %d of %d", wire.CodeFollowerLag, p.ID, flushed, last)
			}
			continue
		case w.lagging && (!late || flushed >= last):
			w.lagging = false
			n.logf(LevelInfo, "node %d has caught up", p.ID)
		}
		n.timeGoal(place, ok && w.goalEpoch == n.replica.Epoch() && w.goalOpen)
		w.goalOpen = flushed < last
		w.goal, w.goalEpoch, w.goalAt, w.goalBytes = last, n.replica.Epoch(), n.now.Mono, written
	}
}

// timeGoal notes how long a node took for its goal, if it has reached one.
func (n *Node) timeGoal(place int, reached bool) {
	w := &n.cluster.watches[place]
	if w.goalEpoch != n.replica.Epoch() {
		w.slowRun = 0
	}
	if !reached {
		return
	}
	w.took = n.now.Mono.Sub(w.goalAt)
	w.slowRun++
	if !n.disk.isSlow(w.took) {
		w.slowRun = 0
	}
}

// absence says why a node does not count for a majority, as far as this one
// knows. It is empty if the node counts.
func (n *Node) absence(place int) string {
	self := n.cluster.peers[place].ID == n.config.Store.NodeID
	switch p := n.replica.Progress(place); {
	case !self && !n.cluster.up[place]:
		return "is not connected"
	case !self && !n.replica.Leads():
	case !self && !n.hears(place):
		return "does not answer"
	case p.Learner || p.Lied:
		return "is a learner, and does not count until it has a copy and has heard both other nodes"
	}
	return ""
}

// peerInfo returns what this node knows of the one at a place.
func (n *Node) peerInfo(place int) inspect.PeerInfo {
	c := &n.cluster
	w := &c.watches[place]
	info := inspect.PeerInfo{
		ID: c.peers[place].ID, ClientAddr: c.peers[place].ClientAddr, Connected: c.up[place],
		Met: w.met, Epoch: uint32(w.epoch), Silence: n.now.Mono.Sub(w.heard), Lagging: w.lagging, LostSyncs: w.lies,
	}
	self := info.ID == n.config.Store.NodeID
	if self {
		info.Connected, info.Met, info.Epoch, info.Silence = true, true, uint32(n.replica.Epoch()), 0
	}
	if n.phase < phaseFollowing {
		return info
	}
	flushed, last, ok := n.progress(place)
	if ok && info.Epoch == uint32(n.replica.Epoch()) {
		info.HasProgress, info.Flushed, info.Lag = true, uint64(flushed), uint64(last-min(last, flushed))
	}
	leader, known := n.leaderPlace()
	switch p := n.replica.Progress(place); {
	case known && leader == place:
		info.Role = inspect.RoleLeader
	case !ok || !info.Connected || !self && !n.hears(place):
	case p.Learner || p.Lied:
		info.Role = inspect.RoleLearner
	default:
		info.Role = inspect.RoleFollower
	}
	return info
}

// describeCluster sets what info says of a cluster of three.
func (n *Node) describeCluster(info *inspect.BrokerInfo) {
	c := &n.cluster
	for place := range c.peers {
		info.Peers = append(info.Peers, n.peerInfo(place))
	}
	info.Role, info.Reports = info.Peers[c.place(info.NodeID)].Role, c.reports.totals()
	leader, known := n.leaderPlace()
	if known {
		info.LeaderID = c.peers[leader].ID
	}
	info.Quorum = inspect.QuorumReadOnly
	switch {
	case c.forming.active:
		info.Degraded = c.forming.waits + c.refusals()
	case n.catchUp.rebuild.own != nil:
		info.Degraded = n.catchUp.rebuild.why + ": it takes another node's state as soon as both others run and vote" + c.refusals()
	case n.phase < phaseFollowing:
	case !known:
		info.Degraded = c.reports.leaderlessReason(n) + n.awaited() + c.refusals()
	case n.replica.Leads() && (!info.Serving || c.handover.active):
		info.Degraded = textLeaderChanges
	case c.quorum.refusing != wire.CodeOK:
		info.Degraded = c.quorum.refusing.String() + ": changes are refused until a majority of the nodes answers"
	default:
		info.Quorum = inspect.QuorumHealthy
		for place, p := range info.Peers {
			if why := n.absence(place); why != "" {
				info.Quorum, info.Degraded = inspect.QuorumSoft, fmt.Sprintf("node %d %s", p.ID, why)
			} else if c.fitness.damaged[place] && n.hears(place) {
				info.Quorum, info.Degraded = inspect.QuorumSoft, fmt.Sprintf("node %d has a damaged partition", p.ID)
			} else if p.ID != info.NodeID && n.replica.Leads() && c.fitness.room[place] == 0 {
				info.Quorum, info.Degraded = inspect.QuorumSoft, fmt.Sprintf("node %d has no room for publishes: delete a topic, or give it more disk space", p.ID)
			} else if c.reports.behind[place] {
				info.Quorum, info.Degraded = inspect.QuorumSoft, wire.CodeCatchupRequired.String()+": "+textBehind(p.ID)
			} else if p.Lagging {
				info.Quorum, info.Degraded = inspect.QuorumSoft, fmt.Sprintf("%s: node %d is %d entries behind", wire.CodeFollowerLag, p.ID, p.Lag)
			} else if w := &c.watches[place]; p.ID != info.NodeID && w.slowRun >= slowSyncs {
				info.Quorum, info.Degraded = inspect.QuorumSoft, fmt.Sprintf("node %d is slow: it takes %d ms to sync an entry", p.ID, w.took.Millis())
			}
		}
	}
}

// awaited says for which node this one waits after its restart, as the end of a
// sentence.
func (n *Node) awaited() string {
	place, ok := n.replica.Awaited(n.now.Mono)
	if !ok {
		return ""
	}
	return fmt.Sprintf("; this node has restarted, and waits for node %d before it takes part (restart_wait_ms)", n.cluster.peers[place].ID)
}

// refusals says why nodes are not connected, as the end of a sentence.
func (c *cluster) refusals() (text string) {
	for place, p := range c.peers {
		if why := c.watches[place].refusal; why != "" {
			text += fmt.Sprintf("; node %d: %s", p.ID, why)
		}
	}
	return text
}

const textLeaderChanges = "the next leader epoch is starting: try again in a moment"

// NotServing returns the refusal of what only a leader that serves can do.
func (s source) NotServing() (wire.Code, string) {
	n := s.n
	leader, known := n.leaderPlace()
	switch {
	case n.cluster.plane == nil || n.phase < phaseFollowing:
		return wire.CodeMetadataReadOnly, n.sessions.ReadOnlyText()
	case n.replica.Leads():
		return wire.CodeMetadataReadOnly, textLeaderChanges
	case !known:
		return wire.CodeStaleLeaderEpoch, "this node does not lead, and knows no leader"
	}
	p := &n.cluster.peers[leader]
	return wire.CodeStaleLeaderEpoch, fmt.Sprintf("this node does not lead: ask the admin port of node %d; for clients, leader=%s", p.ID, p.ClientAddr)
}

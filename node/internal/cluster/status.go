package cluster

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/wire"
)

// peerInfo returns what this node knows of a peer.
func (c *replicated) peerInfo(peerIndex int) inspect.PeerInfo {
	w := &c.watches[peerIndex]
	info := inspect.PeerInfo{
		ID: c.peers[peerIndex].ID, ClientAddr: c.peers[peerIndex].ClientAddr, Connected: c.up[peerIndex],
		Met: w.met, Epoch: uint32(w.epoch), Silence: c.node.Now().Sub(w.heard), Lagging: w.lagging, LostSyncs: w.lies,
	}
	self := info.ID == c.config.Self
	if self {
		info.Connected = true
		info.Met = true
		info.Epoch = uint32(c.node.Replica().Epoch())
		info.Silence = 0
	}
	if c.node.Phase() < host.Following {
		return info
	}
	flushed, last, ok := c.progress(peerIndex)
	if ok && info.Epoch == uint32(c.node.Replica().Epoch()) {
		info.HasProgress = true
		info.Flushed = uint64(flushed)
		info.Lag = uint64(last - min(last, flushed))
	}
	leader, known := c.leaderIndex()
	switch p := c.node.Replica().Progress(peerIndex); {
	case known && leader == peerIndex:
		info.Role = inspect.RoleLeader
	case !ok, !info.Connected, !self && !c.hears(peerIndex):
		// Its role is not known.
	case p.Learner || p.Lied:
		info.Role = inspect.RoleLearner
	default:
		info.Role = inspect.RoleFollower
	}
	return info
}

func (c *replicated) Describe(info *inspect.BrokerInfo) {
	for peerIndex := range c.peers {
		info.Peers = append(info.Peers, c.peerInfo(peerIndex))
	}
	info.Role = info.Peers[c.self].Role
	info.Reports = c.reports.totals()
	info.CatchingUp = !c.caughtUp.done
	leader, known := c.leaderIndex()
	if known {
		info.LeaderID = c.peers[leader].ID
	}

	info.Quorum = inspect.QuorumReadOnly
	switch {
	case c.bootstrap.active:
		info.Degraded = c.bootstrap.waits + c.refusals()
	case c.repairs.Rebuilding() != "":
		info.Degraded = c.repairs.Rebuilding() + ": it takes another node's state as soon as both others run and vote" + c.refusals()
	case c.node.Phase() < host.Following:
	case !known:
		info.Degraded = c.reports.leaderlessReason(c) + c.awaited() + c.refusals()
	case c.node.Replica().Leads() && (!info.Serving || c.handover.active):
		info.Degraded = textLeaderChanges
	case c.majority.refusing != wire.CodeOK:
		info.Degraded = c.majority.refusing.String() + ": changes are refused until a majority of the nodes answers"
	default:
		info.Quorum = inspect.QuorumHealthy
		for peerIndex := range info.Peers {
			if why := c.weakness(peerIndex, &info.Peers[peerIndex]); why != "" {
				info.Quorum = inspect.QuorumSoft
				info.Degraded = why
			}
		}
	}
}

// weakness describes what is wrong with one node of a working cluster, or
// returns "".
func (c *replicated) weakness(peerIndex int, p *inspect.PeerInfo) string {
	if why := c.absence(peerIndex); why != "" {
		return fmt.Sprintf("node %d %s", p.ID, why)
	}
	other, w := peerIndex != c.self, &c.watches[peerIndex]
	switch {
	case c.fitness.damaged[peerIndex] && c.hears(peerIndex):
		return fmt.Sprintf("node %d has a damaged partition", p.ID)
	case other && c.node.Replica().Leads() && c.fitness.room[peerIndex] == 0:
		return fmt.Sprintf("node %d has no room for publishes: delete a topic, or give it more disk space", p.ID)
	case c.reports.behind[peerIndex]:
		return wire.CodeCatchupRequired.String() + ": " + textBehind(p.ID)
	case p.Lagging:
		return fmt.Sprintf("%s: node %d is %d entries behind", wire.CodeFollowerLag, p.ID, p.Lag)
	case other && w.slowRun.IsSlow(c.node.Now()):
		return fmt.Sprintf("node %d is slow: it takes %d ms to sync an entry", p.ID, w.took.Millis())
	}
	return ""
}

// awaited names the node that this one waits for after its restart. The text is
// appended to a reason.
func (c *replicated) awaited() string {
	peerIndex, ok := c.node.Replica().Awaited(c.node.Now())
	if !ok {
		return ""
	}
	return fmt.Sprintf("; this node has restarted, and waits for node %d before it takes part (restart_wait_ms)", c.peers[peerIndex].ID)
}

// refusals explains why nodes are not connected. The text is appended to a
// reason.
func (c *replicated) refusals() (text string) {
	for peerIndex, p := range c.peers {
		if why := c.watches[peerIndex].refusal; why != "" {
			text += fmt.Sprintf("; node %d: %s", p.ID, why)
		}
	}
	return text
}

const textLeaderChanges = "the next leader epoch is starting: try again in a moment"

func (c *replicated) NotServing() (wire.Code, string) {
	leader, known := c.leaderIndex()
	switch {
	case c.node.Phase() < host.Following:
		return wire.CodeMetadataReadOnly, c.node.Sessions().ReadOnlyText()
	case c.node.Replica().Leads():
		return wire.CodeMetadataReadOnly, textLeaderChanges
	case !known:
		return wire.CodeStaleLeaderEpoch, "this node does not lead, and knows no leader"
	}
	p := &c.peers[leader]
	return wire.CodeStaleLeaderEpoch, fmt.Sprintf("this node does not lead: ask the admin port of node %d; for clients, leader=%s", p.ID, p.ClientAddr)
}

func (c *replicated) Routes() (r Routes) {
	if leader, known := c.leaderIndex(); known && c.node.Phase() >= host.Following {
		r.Leader = c.peers[leader].ID
	}
	for peerIndex, p := range c.peers {
		if c.up[peerIndex] {
			r.Linked[peerIndex] = p.ID
			r.Addrs[peerIndex], r.ClientAddrs[peerIndex] = p.Addr, p.ClientAddr
		}
	}
	r.Relays = c.node.View().Settings().Version >= feature.Relays
	r.RelaysSoon = c.versions.common(c) >= feature.Relays
	return r
}

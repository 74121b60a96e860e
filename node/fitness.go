package node

import (
	"cmp"
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// fitness is what the other nodes said last about their disks (cluster.md,
// "Degradation").
type fitness struct {
	room    [replica.NodesMax]int64 // bytes of publishes
	damaged [replica.NodesMax]bool

	overfull bool // this node is: see limitHeld

	log        waitLog       // of refused publishes
	handoverAt clock.Instant // when an unfit leader may try again
	roomAt     clock.Instant // when this node had room last, or did not lead
}

// unfitHandoverEvery is the pause after a handover that failed. The leader
// takes no changes while it tries.
const unfitHandoverEvery = 30 * clock.Second

// fullHandoverAfter is how long a leader without room waits. A checkpoint may
// make some, or the followers may turn out to be as full.
const fullHandoverAfter = 2 * clock.Second

// describeFitness puts the state of this node's disk into m.
func (n *Node) describeFitness(m *replica.Message) {
	m.Damaged = len(n.damages.list) > 0
	m.RoomKiB = uint32(min(n.store.Room()>>10, math.MaxUint32))
}

func (f *fitness) note(m *replica.Message) {
	f.room[m.From], f.damaged[m.From] = int64(m.RoomKiB)<<10, m.Damaged
}

// counts reports whether the node at a place is a follower that makes a
// majority with this leader.
func (n *Node) counts(place int) bool {
	return n.cluster.peers[place].ID != n.config.Store.NodeID && n.absence(place) == ""
}

// followerHasRoom reports whether a follower that counts can take publishes of
// so many bytes. If none counts, that is for the quorum to refuse.
func (n *Node) followerHasRoom(bytes int64) bool {
	f, full := &n.cluster.fitness, uint16(0)
	for place, p := range n.cluster.peers {
		if !n.counts(place) {
			continue
		}
		if f.room[place] > bytes {
			return true
		}
		full = p.ID
	}
	if full != 0 && f.log.due(n.now.Mono) {
		n.config.Coverage.Reach("node.followers_full")
		n.logf(LevelWarn, "publishes are refused, because no follower has room for them: free some disk space on node %d", full)
	}
	return full == 0
}

// onlyLeaderFull reports whether this leader has had no room for a while, and
// the other two nodes could take publishes without it.
func (f *fitness) onlyLeaderFull(n *Node) bool {
	if n.phase != phaseServing || !n.space.low {
		f.roomAt = n.now.Mono
		return false
	}
	fit := 0
	for place := range n.cluster.peers {
		if n.counts(place) && f.room[place] > 0 {
			fit++
		}
	}
	return fit == 2 && n.now.Mono.Sub(f.roomAt) >= fullHandoverAfter
}

// unfit returns why this leader should hand over, or "". state names that for
// the simulator.
func (n *Node) unfit() (why, state string) {
	switch {
	case n.cluster.fitness.onlyLeaderFull(n):
		return "only this node has no room for publishes", "node.full_leader_hands_over"
	case len(n.damages.list) > 0:
		return "this node has a damaged partition", "node.damaged_leader_hands_over"
	case n.replica.Outpaced() && !fault.On("slow_leader_stays"):
		return "this node's disk is much slower than those of both followers", "node.slow_leader_hands_over"
	case n.disk.info(n.now.Mono).State == inspect.DiskHung && n.replica.Followers() == replica.NodesMax-1:
		// Checkpoints or reads hang. The replica sees only the journal.
		return "this node's disk hangs", "node.hung_leader_hands_over"
	}
	return "", ""
}

// handOverIfUnfit passes the lead to a node that can serve every partition, if
// this one is damaged, full or slow.
func (n *Node) handOverIfUnfit() {
	c := &n.cluster
	if n.phase != phaseServing {
		c.fitness.handoverAt = 0
	}
	why, state := n.unfit()
	if why == "" || c.handover.active || n.now.Mono < c.fitness.handoverAt {
		return
	}
	// The follower that is furthest: the other one may need entries that this
	// node's disk does not give.
	best, flushed := uint16(0), op.Number(0)
	for place, p := range c.peers {
		// A leader cannot switch to repaired segments: any follower will do.
		whole := !c.fitness.damaged[place] || n.catchUp.repair.mender.Ready()
		has := n.replica.Progress(place).Flushed
		if whole && n.counts(place) && !c.watches[place].lagging && (best == 0 || has > flushed) {
			best, flushed = p.ID, has
		}
	}
	if best != 0 && n.beginHandover(best) {
		n.config.Coverage.Reach(state)
		n.logf(LevelWarn, "%s: node %d is to lead", why, best)
		c.fitness.handoverAt = n.now.Mono.Add(unfitHandoverEvery)
	}
}

// limitHeld has a follower take no entries while its damaged partitions keep
// too much in memory. It cannot write their records, and cannot refuse them as
// a leader does.
func (n *Node) limitHeld() {
	f, held := &n.cluster.fitness, int64(0)
	if n.phase == phaseFollowing {
		held = n.store.HeldBytes()
	}
	before := f.overfull
	if f.overfull = held > cmp.Or(n.config.HeldBytesMax, 256<<20); f.overfull && !before {
		n.logf(LevelError, "this node cannot write the records of a damaged partition, and keeps %d bytes of them in memory: it takes no entries until that is repaired (runbook RB-1)", held)
	}
}

// compareSettings warns if the present leader has other settings than this
// node.
func (n *Node) compareSettings(epoch op.Epoch, s *op.Settings) {
	own := n.config.Settings
	own.Version = s.Version
	if _, follows := n.replica.Leader(); follows && epoch == n.replica.Epoch() && *s != own {
		n.logf(LevelWarn, "the leader's settings count, and would change if this node led: the leader has %+v, this node has %+v", *s, own)
	}
}

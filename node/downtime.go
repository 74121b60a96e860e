package node

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// downtime measures for how long log time has stood still before an epoch of
// this node (broker.md, "Delayed messages"). It reads this machine's clocks
// alone: the monotonic one while the process lives, and the wall clock from its
// last entry to its next start.
//
// The origin of an entry is the time at which this node appended it, less its
// log time. It stays the same while log time runs, and moves by as much as log
// time stands still. A follower appends an entry after it was made, so it may
// measure too little, and never too much.
type downtime struct {
	known    bool
	origin   int64    // of the last entry, in ms of the monotonic clock
	epoch    op.Epoch // the last one that this node has begun
	millis   int64    // before that epoch
	unknown  bool     // no entry told how long that was
	restored bool     // the node has started on a backup, and not on a copy from a peer
}

// downtimeRounding is what the four readings of a measurement lose, in ms.
const downtimeRounding = 3

func monoMillis(now clock.Reading) int64 { return now.Mono.Sub(0).Millis() }

// load takes the origin from the journal. The journal of a copy or
// of a restored backup has none.
func (d *downtime) load(n *Node) {
	wall := int64(n.store.Origin())
	d.known = wall != 0
	sb, _ := n.store.Superblock()
	d.restored = !d.known && (n.config.single() || sb.Joins == membership.AcceptsJoins || sb.Lineage.Growing())
	d.origin = monoMillis(n.now) - (int64(n.now.Wall) - wall)
}

// measure is called before entries are appended. h is the last of them.
func (d *downtime) measure(n *Node, h *op.Header) {
	logTime := h.LogTime
	own := n.replica.Leads() && h.Epoch == n.replica.Epoch()
	if own {
		// The entry may have waited for a slow or full disk since it was
		// sealed. Log time ran meanwhile.
		logTime = n.replica.LogTime(n.now.Mono)
	}
	origin := monoMillis(n.now) - int64(logTime)
	if own && h.Epoch != d.epoch {
		d.epoch = h.Epoch
		d.millis = 0
		d.unknown = !d.known
		if d.known {
			d.millis = origin - d.origin - downtimeRounding
		}
	}
	d.known = true
	d.origin = origin
	if n.view.Settings().Version >= feature.Downtime {
		n.store.SetOrigin(uint64(max(0, int64(n.now.Wall)-int64(logTime))))
	}
}

// stampLag is how long an op may take from its timestamp into the log, in ms.
const stampLag = 1000

// proposeRestore tells the workflows of a restored backup its age and its new
// cluster. Like propose, it comes before any publish of the epoch.
func (d *downtime) proposeRestore(n *Node) {
	id, _, _ := n.store.Known()
	c := op.WorkflowChange{Action: op.WorkflowRestore, Cluster: wire.ClusterTag(id.ClusterID), Timestamp: uint64(n.now.Wall)}
	cluster, counted, hasSteps := n.view.WorkflowStamp(n.replica.LogTime(n.now.Mono))
	if !hasSteps || cluster == c.Cluster && !(d.restored && d.unknown) {
		return
	}
	// If this is not the first epoch since, propose has counted a part.
	counted += uint64(max(d.millis, 0)) + stampLag
	c.Millis = c.Timestamp - min(c.Timestamp, counted)
	if n.replica.Propose(&op.Op{Kind: op.KindWorkflow, Workflow: c.Append(nil)}) {
		n.refs.Push(noRef)
	}
}

// propose is called when the node begins to serve. The op comes before
// any publish of the epoch, which it would make due early, and before any
// member, whose deferred messages it would move.
func (d *downtime) propose(n *Node) {
	if d.epoch != n.epoch || n.view.Settings().Version < feature.Downtime || !n.view.HasDueTimes() {
		return
	}
	propose := func(o op.Op) bool {
		ok := n.replica.Propose(&o)
		if ok {
			n.refs.Push(noRef)
		}
		return ok
	}

	// One op holds 49 days. More than the longest delay would change nothing.
	millis := min(max(d.millis, 0), int64(wire.MaxLongDelayMillis)+1)
	for left := millis; left > 0; left -= math.MaxUint32 {
		if !propose(op.Op{Kind: op.KindDowntime, DelayMillis: uint32(min(left, math.MaxUint32))}) {
			return
		}
		n.config.Coverage.Reach("node.downtime_counted")
	}

	// The work grows with the messages, as that of a start does. A failover
	// must be quick, and the clocks of a cluster need not agree.
	if !n.cluster.IsOnlyVoter() && !d.unknown {
		return
	}
	now := n.replica.LogTime(n.now.Mono) + n.view.Downtime() + op.LogMillis(millis)
	for o := range n.view.Retimes(now, uint64(n.now.Wall)) {
		if !propose(o) {
			return
		}
	}
}

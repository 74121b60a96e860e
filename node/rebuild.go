package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
)

// rebuild replaces a journal, checkpoint or metadata with which the node cannot
// start (cluster.md, "Damaged nodes"), or the data that it has dropped ("Full
// disks"). No store runs meanwhile.
type rebuild struct {
	own    *format.Superblock // nil: there is nothing to replace
	why    string             // for people
	closed bool               // the old store is, and dropped files are gone
	first  int                // the place that is asked first
	voters [replica.NodesMax]bool
	last   [replica.NodesMax]op.Number // of their logs
	askAt  clock.Instant
}

// begin takes fatal damage. It reports false if no peer can help: without
// a superblock nobody knows whose files these are.
func (r *rebuild) begin(c *catchUp, ev *store.Event) bool {
	n := c.n
	own, _ := n.store.Superblock()
	if n.identify(); n.cluster.plane == nil || n.phase != phaseRecovering || !n.identified || !n.cluster.open || n.config.Store.Membership == store.MembershipGrow && !own.Clustered {
		return false
	}
	n.config.Coverage.Reach("repair.rebuild")
	n.logDamage("%s offset %d sequence %d: %s; this node takes another node's state as soon as both others run and vote (runbook RB-1)", ev.Path, ev.Offset, ev.Sequence, ev.What)
	// It gives up entries that it has acknowledged.
	own.Learner = !fault.On("rebuilt_node_votes")
	*r = rebuild{own: &own, why: "this node is damaged", askAt: n.now.Mono.Add(formingAskEvery)}
	c.abandon(func() { r.closed = true })
	return true
}

// resumeDrop goes on when the superblock says that the data is dropped: after a
// permit, and at each start until a copy has replaced it.
func (n *Node) resumeDrop() {
	if n.cluster.plane == nil {
		n.exit(true, "this node of a cluster has dropped its data, and cannot run alone")
		return
	}
	c, r := n.catchUp, &n.catchUp.rebuild
	own, _ := n.store.Superblock()
	n.identify()
	// The leader has measured its own files, so its copy is known to fit.
	*r = rebuild{own: &own, why: "this node has dropped its data to make room", first: r.first, askAt: n.now.Mono}
	c.abandon(func() { c.swap.Clear(func() { r.closed = true }) })
}

// sources returns the nodes whose state may replace this one's. Both others
// must have their logs: then each committed entry is on one of them. A source
// must have reached this node's checkpoint, or whole segments would be lost.
func (r *rebuild) sources() (places []int) {
	voters := 0
	for i := range r.voters {
		place := (r.first + i) % len(r.voters)
		if !r.voters[place] {
			continue
		}
		if voters++; r.last[place] >= r.own.CheckpointOp {
			places = append(places, place)
		}
	}
	if voters < replica.NodesMax-1 {
		return nil
	}
	return places
}

// tick asks the other nodes whether they vote, and then for a checkpoint.
func (r *rebuild) tick(c *catchUp) {
	n := c.n
	if n.now.Mono < r.deadline() {
		return
	}
	r.askAt = n.now.Mono.Add(formingAskEvery)
	for place, up := range n.cluster.up {
		if up && (!r.voters[place] || r.last[place] < r.own.CheckpointOp) {
			n.sendMessage(&replica.Message{Kind: replica.KindPreVote, To: place, Learner: true})
		}
	}
	if sources := r.sources(); sources != nil && r.closed {
		c.fetchFrom(sources, r.why)
	}
}

// note takes any message of another replica. In an Append, Learner is about the
// receiver.
func (r *rebuild) note(m *replica.Message) {
	r.voters[m.From] = !m.Learner || m.Kind == replica.KindAppend
	r.last[m.From] = m.Last.Number
}

func (r *rebuild) deadline() clock.Instant {
	if r.own == nil {
		return clock.Never
	}
	return r.askAt
}

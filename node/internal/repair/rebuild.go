package repair

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/host"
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
	first  int                // the peer that is asked first
	voters [replica.NodesMax]bool
	last   [replica.NodesMax]op.Number // of their logs
	askAt  clock.Instant
}

// begin takes fatal damage. It reports false if no peer can help: without
// a superblock nobody knows whose files these are.
func (r *rebuild) begin(m *Manager, ev *store.Event) bool {
	n := m.node
	own, _ := n.Store().Superblock()
	identified := n.Identify()
	if m.alone() || n.Phase() != host.Recovering || !identified || !m.peers.Open() {
		return false
	}
	if m.config.Membership == store.MembershipGrow && !own.Clustered {
		return false // the directory is still a single node's
	}

	n.Coverage().Reach("repair.rebuild")
	n.LogDamage("%s offset %d sequence %d: %s; this node takes another node's state as soon as both others run and vote (runbook RB-1)", ev.Path, ev.Offset, ev.Sequence, ev.What)
	// It gives up entries that it has acknowledged.
	own.Learner = !fault.On("rebuilt_node_votes")
	*r = rebuild{own: &own, why: "this node is damaged", askAt: n.Now().Add(ProbeEvery)}
	m.abandon(func() { r.closed = true })
	return true
}

// resumeDrop goes on when the superblock says that the data is dropped: after a
// permit, and at each start until a copy has replaced it.
func (r *rebuild) resumeDrop(m *Manager) {
	n := m.node
	if m.alone() {
		n.Fail("this node of a cluster has dropped its data, and cannot run alone")
		return
	}
	own, _ := n.Store().Superblock()
	n.Identify()
	// The leader has measured its own files, so its copy is known to fit.
	*r = rebuild{own: &own, why: "this node has dropped its data to make room", first: r.first, askAt: n.Now()}
	m.abandon(func() { m.swap.Clear(func() { r.closed = true }) })
}

// sources returns the nodes whose state may replace this one's. Both others
// must have their logs: then each committed entry is on one of them. A source
// must have reached this node's checkpoint, or whole segments would be lost.
func (r *rebuild) sources() (peerIndexes []int) {
	voters := 0
	for i := range r.voters {
		peerIndex := (r.first + i) % len(r.voters)
		if !r.voters[peerIndex] {
			continue
		}
		voters++
		if r.last[peerIndex] >= r.own.CheckpointOp {
			peerIndexes = append(peerIndexes, peerIndex)
		}
	}
	if voters < replica.NodesMax-1 {
		return nil
	}
	return peerIndexes
}

// tick asks the other nodes whether they vote, and then for a checkpoint.
func (r *rebuild) tick(m *Manager) {
	n := m.node
	if n.Now() < r.deadline() {
		return
	}
	r.askAt = n.Now().Add(ProbeEvery)
	for peerIndex, up := range m.peers.Up() {
		if up && (!r.voters[peerIndex] || r.last[peerIndex] < r.own.CheckpointOp) {
			m.peers.Probe(peerIndex)
		}
	}
	if sources := r.sources(); sources != nil && r.closed {
		m.Fetch(sources, r.why)
	}
}

// note takes any message of another replica. In an Append, Learner is about the
// receiver.
func (r *rebuild) note(m *replica.Message) {
	r.voters[m.From] = !m.Learner || m.Kind == replica.KindAppend
	r.last[m.From] = m.Last.Number
}

// forget drops what a peer has said.
func (r *rebuild) forget(peerIndex int) { r.voters[peerIndex] = false }

func (r *rebuild) deadline() clock.Instant {
	if r.own == nil {
		return clock.Never
	}
	return r.askAt
}

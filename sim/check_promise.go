package sim

import (
	"cmp"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/wire/msgtrans"
)

// promiseWatch reads what the nodes of a cluster send to each other, and checks
// the rules of cluster.md that keep acknowledged data. A broken rule loses data
// only when several faults meet. This check reports the broken rule at once,
// without waiting for a loss.
type promiseWatch struct {
	blindCheck
	w      *world
	epochs map[op.Epoch]*watchedEpoch
	nodes  [twinSlot + 1]promiser
	// committable is the highest entry that enough followers for a majority
	// have flushed in the entry's own epoch.
	committable op.Number
	won         int             // epochs in which a node has sent as the leader
	message     replica.Message // reused
}

// candidacy is the campaign of one node in one epoch.
type candidacy struct {
	members   *membership.Membership // the last in its log, or nil before its first request
	lastEpoch op.Epoch               // of its log
	last      op.Number
	askedAt   [twinSlot]clock.Instant // when it last asked each node for its vote
	votes     membership.IDs
}

// watchedEpoch is the election of one epoch, and what its leader was told.
type watchedEpoch struct {
	// A removed voter may not know that another one has its epochs now.
	candidates [twinSlot]candidacy
	led        bool
	leader     int                 // its slot
	flushed    [twinSlot]op.Number // by slot, of the entries of this epoch
	everywhere op.Number           // the most that the leader has said all followers have
	// By slot: the node has said that it has fewer entries, or that it
	// is a learner.
	lost, learner [twinSlot]bool
}

// epochOffsets is the modulus by which voters divide the epochs.
const epochOffsets = 6

// owns reports whether a membership lets a node campaign in an epoch.
func owns(m *membership.Membership, id uint16, e op.Epoch) bool {
	return m.Node(id).Role == membership.Voter && op.Epoch(m.Node(id).Offset) == e%epochOffsets
}

// promiser is what one node has promised.
type promiser struct {
	durable format.Superblock // as it was read last
	epoch   op.Epoch          // the highest epoch in which another node may rely on it
	flushed op.Number         // what it has reported in that epoch
	owes    op.Number         // the last entry that it knew to be committed, or that was when its disk was wiped

	// Since its process began:
	learns  bool           // it was a learner after its last turn
	votes   bool           // it was a voter after its last turn
	ready   bool           // it has recovered once
	running bool           // it had recovered after its last turn
	met     membership.IDs // the nodes that have sent it a message
	hears   heardLeader

	members    *membership.Membership // the last in its log, as far as that is known
	peerOf     map[net.ConnID]uint16
	revision   uint64 // of the membership that was applied at its start
	startedAt  clock.Instant
	learnsFrom op.Number // the first entry that was not committed when it last voted or started
}

// The layout of a packet (peers.md, "The bytes").
const (
	packetMessage    = 4 // its biz_type
	packetReceiverAt = msgtrans.HeaderBytes + 18
)

// beforeEffects reads what a turn of a node sends to its peers.
func (p *promiseWatch) beforeEffects(n *simNode, reqs []net.Request, _ []disk.Request) {
	p.checkLearner(n)
	p.checkRecovered(n)
	p.nodes[n.slot].hears.observeLinks(n, reqs)
	for i := range reqs {
		r := &reqs[i]
		if r.Kind != net.RequestSend || n.clients[r.Conn] != nil {
			continue
		}
		b, part := r.Data, n.peerBytes[r.Conn]
		if len(part) > 0 {
			part = append(part, b...)
			b = part
		}
		if rest := p.readPackets(n, r.Conn, b); len(rest) != len(part) {
			n.peerBytes[r.Conn] = append(part[:0], rest...)
		} else if len(part) > 0 {
			n.peerBytes[r.Conn] = part
		}
	}
}

// readPackets reads the whole packets in b, and returns the rest.
func (p *promiseWatch) readPackets(n *simNode, conn net.ConnID, b []byte) []byte {
	for len(b) >= msgtrans.HeaderBytes {
		h, err := msgtrans.ParseHeader(b)
		if err != nil {
			p.w.Fail(PropertyProtocol, "%s sends to a peer: %v", n.net.Name(), err)
		}
		if err != nil || h.PacketBytes() > int64(len(b)) {
			break
		}
		to, payload := binary.BigEndian.Uint16(b[packetReceiverAt:]), b[msgtrans.HeaderBytes+h.ExtBytes:h.PacketBytes()]
		if to != 0 {
			p.nodes[n.slot].peerOf[conn] = to
		}
		if h.Biz == packetMessage && p.message.Decode(payload, int(n.id)-1, int(to)-1) == nil {
			p.onMessage(n, &p.message)
		}
		b = b[h.PacketBytes():]
	}
	return b
}

func (p *promiseWatch) onMessage(n *simNode, m *replica.Message) {
	e := p.epochs[m.Epoch]
	if e == nil {
		e = new(watchedEpoch)
		p.epochs[m.Epoch] = e
	}
	if to := &p.nodes[m.To]; !to.met.Has(n.id) {
		to.met = append(to.met, n.id)
	}
	p.noteLogEnd(n, m.Last.Hash)
	p.nodes[n.slot].hears.onSent(n, m)
	p.w.slow.onSent(n, m)
	if m.Kind == replica.KindAppended {
		e.learner[m.From] = e.learner[m.From] || m.Learner
		// A standby may have been no member when all others got these entries.
		isVoter := p.w.members.current().Node(n.id).Role == membership.Voter
		e.lost[m.From] = e.lost[m.From] || isVoter && m.Last.Number < e.everywhere
	}
	switch {
	case m.Kind == replica.KindPreVote && !m.Learner && int(m.Last.Number) < len(p.w.replicas.log)-1:
		p.w.Coverage.Reach("sim.laggard_asks")
	case m.Kind == replica.KindVote:
		p.checkRequest(n, m, &e.candidates[m.From])
	case m.Kind == replica.KindVoted && m.Yes:
		p.checkVote(n, m, e)
	case m.Kind == replica.KindAppend:
		p.checkAppend(n, m, e)
	case m.Kind != replica.KindAppended || m.Prev.Number == 0:
	case !e.led || m.To != e.leader:
		p.fail(n, m, "the node that it follows does not lead that epoch")
	case m.Learner:
		p.checkSaved(n, m)
	default:
		p.noteFlush(m, e)
		p.checkVoter(n, m)
	}
}

// noteLogEnd notes the membership of a node whose log ends with an entry.
func (p *promiseWatch) noteLogEnd(n *simNode, last op.Hash) {
	if m, isWritten := p.w.members.inForce[last]; isWritten {
		p.nodes[n.slot].members = m
	}
}

// noteFlush advances committable after a follower's report.
func (p *promiseWatch) noteFlush(m *replica.Message, e *watchedEpoch) {
	written := p.w.replicas.written
	if written[m.Prev.Hash].epoch != m.Epoch {
		return
	}
	e.flushed[m.From] = max(e.flushed[m.From], m.Prev.Number)
	for at := m.Prev; at.Number > p.committable && written[at.Hash].epoch == m.Epoch; at.Number-- {
		members, count := p.w.members.at(at.Hash), 0
		for _, n := range members.Nodes {
			if slot := int(n.ID) - 1; n.Role == membership.Voter && (slot == e.leader || e.flushed[slot] >= at.Number) {
				count++
			}
		}
		if count > members.Count(membership.Voter)/2 {
			p.committable = at.Number
		}
		at.Hash = written[at.Hash].before
	}
}

// checkRequest checks a request for a vote.
func (p *promiseWatch) checkRequest(n *simNode, m *replica.Message, c *candidacy) {
	c.members, c.lastEpoch, c.last = p.nodes[n.slot].members, m.LastEpoch, m.Last.Number
	c.askedAt[m.To] = p.w.Now
	if !owns(c.members, n.id, m.Epoch) {
		p.fail(n, m, "that epoch is not its own")
	}
	p.checkSaved(n, m)
}

// checkElection checks the first Append of an epoch.
func (p *promiseWatch) checkElection(n *simNode, m *replica.Message, e *watchedEpoch) {
	c := &e.candidates[m.From]
	switch members := cmp.Or(c.members, p.nodes[n.slot].members); {
	case !owns(members, n.id, m.Epoch):
		p.fail(n, m, "that epoch is not its own")
	case !members.IDs(membership.Voter).HasMajorityIn(append(c.votes, n.id)):
		p.fail(n, m, "no majority of its voters has voted for it")
	}
	if int(n.process.Applied()) < len(p.w.replicas.log)-1 {
		p.w.Coverage.Reach("sim.leads_before_replay")
	}
	e.led, e.leader = true, m.From
	p.won++
}

// checkVote checks a vote that is granted. A promise alone is no vote: a
// restarted node also promises epochs that it has only heard of.
func (p *promiseWatch) checkVote(n *simNode, m *replica.Message, e *watchedEpoch) {
	c := &e.candidates[m.To]
	switch {
	case c.askedAt[m.From] <= p.nodes[n.slot].startedAt:
		p.fail(n, m, "the receiver has not asked this process for its vote")
	case !e.led && cmp.Or(cmp.Compare(c.lastEpoch, m.LastEpoch), cmp.Compare(c.last, m.Last.Number)) < 0:
		p.fail(n, m, "the log of the candidate is behind its own")
	}
	c.votes = append(c.votes, n.id)
	p.checkVoter(n, m)
}

// checkAppend checks what a leader sends.
func (p *promiseWatch) checkAppend(n *simNode, m *replica.Message, e *watchedEpoch) {
	if !e.led {
		p.checkElection(n, m, e)
	}
	v := &p.nodes[n.slot]
	toVoter := v.members.Node(uint16(m.To+1)).Role == membership.Voter
	switch {
	case m.From != e.leader:
		p.fail(n, m, "another node leads that epoch")
	case v.members.Node(n.id).Role != membership.Voter:
		p.fail(n, m, "its own log calls it no voter")
	case len(m.Entries) == 0:
		if m.Prev.Number > 0 && !p.w.replicas.leadsTo(m.Prev, m.Last) {
			p.fail(n, m, "the entry that it vouches for is not in its log")
		}
	case !toVoter: // it may have joined after all others had these entries
	case e.lost[m.To] && m.Prev.Number < e.everywhere && !m.Learner && !e.learner[m.To] && !p.waived(n, "a follower that has lost entries is made a learner"):
		p.fail(n, m, "the follower had flushed these entries, has lost them, and is not made a learner")
	}
	if m.Everywhere > e.candidates[m.From].last { // otherwise an earlier leader may have said so
		e.everywhere = max(e.everywhere, m.Everywhere)
	}
	if m.Learner && toVoter && p.nodes[m.To].hears.hasToldLearner(m) {
		p.fail(n, m, "it has heard that the follower is a learner, and still holds its loss against it")
	}
	v.owes = max(v.owes, n.process.Applied())
}

// checkLearner checks a node that has become a voter in this turn.
func (p *promiseWatch) checkLearner(n *simNode) {
	v, votes := &p.nodes[n.slot], n.process.Votes()
	// A learner that loads a copy forgets no further promise, so the entries
	// that are committed before and during that recovery still count.
	if v.votes {
		v.learnsFrom = op.Number(len(p.w.replicas.log))
	}
	// It may go by an older membership than the last one.
	heardAll := func(m *membership.Membership) bool {
		return len(m.IDs(membership.Voter).Without(append(v.met, n.id))) == 0
	}
	heardMajority := func(m *membership.Membership) bool { return m.IDs(membership.Voter).HasMajorityIn(v.met) }
	if v.learns && votes && !p.w.members.anySince(v.revision, heardAll) && n.slot != twinSlot {
		p.w.Coverage.Reach("sim.learner_recovers_by_commit")
		// Only a commit without it shows that no promise it forgot still
		// counts.
		if p.committable < v.learnsFrom {
			p.w.Fail(PropertyPromise, "%s is a learner no more, but has neither heard all members nor seen a commit without it", n.net.Name())
		}
		v.owes = max(v.owes, v.learnsFrom)
	}
	if !v.ready && votes && n.process.Reloads() > 0 {
		p.w.Fail(PropertyPromise, "%s could not recover and has given up its log, but is no learner", n.net.Name())
	}
	if !v.ready && n.process.Ready() && n.process.Reloads() > 0 && !p.w.members.anySince(v.revision, heardMajority) && n.slot != twinSlot {
		p.w.Fail(PropertyPromise, "%s could not recover, and has given up its log before it heard a majority of the voters", n.net.Name())
	}
	v.learns, v.votes = n.process.Ready() && !votes, votes
	v.ready = v.ready || n.process.Ready()
}

// mayBeCommitted reports whether the voters have done all that the commit of an
// entry needs.
func (p *promiseWatch) mayBeCommitted(number op.Number, hash op.Hash) bool {
	if log := p.w.replicas.log; int(number) < len(log) {
		return log[number] == hash || p.w.replicas.waiveLoss()
	}
	return number <= p.committable && p.w.onMajority(p.w.members.at(hash), func(t *journalTracker) bool { return t.entries[hash] })
}

// checkVoter checks a vote, or a reported flush, that counts towards a quorum.
func (p *promiseWatch) checkVoter(n *simNode, m *replica.Message) {
	p.checkSaved(n, m)
	v := &p.nodes[n.slot]
	switch {
	case p.waived(n, "a voter has what it has promised"):
	case m.Epoch < v.epoch:
		p.fail(n, m, "it has taken part in a later epoch")
	case m.Last.Number < v.owes:
		p.fail(n, m, "it lacks entries that it knew to be committed, or that were before its disk was wiped")
	case m.Epoch == v.epoch && m.Last.Number < v.flushed:
		p.fail(n, m, "it lacks entries that it has reported as flushed")
	}
	if m.Epoch > v.epoch {
		v.epoch, v.flushed = m.Epoch, 0
	}
	v.flushed, v.owes = max(v.flushed, m.Prev.Number), max(v.owes, m.Commit.Number)
}

// checkSaved checks that what a message claims about its sender would survive a
// power loss.
func (p *promiseWatch) checkSaved(n *simNode, m *replica.Message) {
	s := &p.nodes[n.slot].durable
	saved := func() bool { return s.Promised >= m.Epoch && s.Learner == m.Learner }
	if p.waived(n, "a promise is durable") || saved() {
		return
	}
	if *s = n.durableSuperblock(); !saved() {
		p.fail(n, m, "its promise, or whether it is a learner, is not durable")
	}
}

// checkRecovered reads the promise of a node that begins or ends a recovery in
// this turn. The promised epoch must not decrease, even if the files may be
// those of another node.
func (p *promiseWatch) checkRecovered(n *simNode) {
	v, ready := &p.nodes[n.slot], n.process.Ready()
	if ready != v.running && n.slot != twinSlot && !p.waived(n, "a recovery keeps the promise") {
		before := v.durable.Promised
		if v.durable = n.durableSuperblock(); v.durable.Promised < before {
			p.w.Fail(PropertyPromise, "%s had promised epoch %d, and recovers with a promise of epoch %d", n.net.Name(), before, v.durable.Promised)
		}
	}
	if v.running = ready; !ready {
		v.hears = heardLeader{}
	}
}

// started forgets the state of the previous process.
func (p *promiseWatch) started(n *simNode) {
	v := &p.nodes[n.slot]
	v.learns, v.ready, v.running, v.met, v.hears = false, false, false, nil, heardLeader{}
	v.votes, v.learnsFrom = false, op.Number(len(p.w.replicas.log))
	v.startedAt, v.peerOf = p.w.Now, map[net.ConnID]uint16{}
	v.members, v.revision = cmp.Or(v.members, p.w.members.current()), p.w.members.current().Revision
}

// onWiped runs when a node loses its disk.
func (p *promiseWatch) onWiped(n *simNode) {
	v := &p.nodes[n.slot]
	v.durable, v.flushed, v.owes = format.Superblock{}, 0, op.Number(len(p.w.replicas.log)-1)
}

// waived reports whether a node cannot keep a rule, because of its disk.
func (p *promiseWatch) waived(n *simNode, rule string) bool {
	return p.w.Waived(PropertyPromise, rule, p.w.model.ifSpoiled(n))
}

func (p *promiseWatch) fail(n *simNode, m *replica.Message, why string) {
	p.w.Fail(PropertyPromise, "%s sends %v in epoch %d, but %s", n.net.Name(), m.Kind, m.Epoch, why)
}

package repair

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// permits is both ends of the permission to drop a data directory (cluster.md,
// "Full disks"): a follower that is stuck on a full disk asks, and the leader
// answers.
//
// Invariants:
//
//  1. A permit names an entry that is committed, and that all other voters have
//     flushed. There are at least two of them, in a committed membership.
//  2. A node drops only a log that ends below that entry, and only if it has
//     promised no later epoch than the permit's. It checks that in the turn in
//     which it ceases to answer, so a late permit is as safe as a prompt one.
//
// So two nodes never drop at the same time, whichever leaders they ask: each
// would have to have flushed more than the other. No leader remembers a permit.
type permits struct {
	m      *Manager
	survey *catchup.Survey

	// What the other nodes have said.
	version uint8                           // of the log
	flushes [quorum.IndexesMax]countedFlush // on their present links

	// Of a follower.
	end   op.Number     // of its log, when it was looked at last
	askAt clock.Instant // unless its log grows before

	log host.Throttle // of a leader's refusals
}

// countedFlush is how far a voter has flushed the log of an epoch's leader.
type countedFlush struct {
	epoch  op.Epoch
	number op.Number
}

const (
	// DropAfter is how long a follower is stuck before it asks. A checkpoint or
	// an operator may make room meanwhile, which is cheaper than a copy.
	DropAfter    = 10 * clock.Second
	dropAskEvery = clock.Second
)

// The first bytes of its messages (peers.md, "Permission to drop"). A byte and
// two numbers make one.
const (
	kindAskDeleted = 96 // of a node with format version 3; it gets no answer
	kindAskPermit  = 98 // the end of the log, and the bytes that a copy may have
	kindPermit     = 99 // the entry of invariant 1, and the leader's epoch

	permitMessageBytes = 17
)

var errPermitMessage = errors.New("malformed message about a drop")

func isPermitMessage(b []byte) bool {
	return len(b) > 0 && (b[0] == kindAskDeleted || b[0] == kindAskPermit || b[0] == kindPermit)
}

func (p *permits) send(peerIndex int, kind byte, entry op.Number, value uint64) {
	b := binary.BigEndian.AppendUint64([]byte{kind}, uint64(entry))
	p.m.send(peerIndex, binary.BigEndian.AppendUint64(b, value), nil)
}

// receive takes a message of a peer.
func (p *permits) receive(peerIndex int, b []byte) error {
	if b[0] == kindAskDeleted && len(b) == 1 {
		return nil
	}
	if b[0] == kindAskDeleted || len(b) != permitMessageBytes {
		return errPermitMessage
	}
	entry, value := op.Number(binary.BigEndian.Uint64(b[1:])), binary.BigEndian.Uint64(b[9:])
	if b[0] == kindAskPermit {
		p.consider(peerIndex, entry, value)
	} else {
		p.use(peerIndex, entry, value)
	}
	return nil
}

// note sees every message of another replica. Only the last one counts: a node
// that sends anything but a report of its flushes may have lost its log.
func (p *permits) note(m *replica.Message) {
	p.version = max(p.version, m.Version)
	p.flushes[m.From] = countedFlush{}
	if m.Kind == replica.KindAppended && !m.Learner && !m.Damaged {
		p.flushes[m.From] = countedFlush{m.Epoch, m.Prev.Number}
	}
}

// forget drops what a peer has said.
func (p *permits) forget(peerIndex int) { p.flushes[peerIndex] = countedFlush{} }

// stuck reports whether this node cannot take the next entry for lack of space,
// or will not for its damage. It also returns the last entry that it may have
// acknowledged.
func (p *permits) stuck() (end op.Number, stuck bool) {
	m, n := p.m, p.m.node
	if n.Phase() < host.Following {
		// The end is known once the journal is checked.
		end, _ = n.Store().Last()
		return end, m.startWaits && end > 0
	}
	m.startWaits = false
	// The store's own flag is off during each retry, which would begin the wait
	// anew every second.
	noWrite := m.Throttled() || m.intake.closed || (n.LowSpace() && n.JournalStalled())
	noCopy := m.copy.lacksRoom()
	return n.Store().Flushed(), !n.Replica().Leads() && (noWrite || noCopy)
}

// mayDrop reports whether this node is stuck, and no copy or repair is running
// that might free space.
func (p *permits) mayDrop() bool {
	_, stuck := p.stuck()
	return stuck && p.version >= feature.DropPermits && p.m.copy.fetcher.Idle() && p.m.segments.repairer.Idle()
}

// tick asks for a permit when it is time. Pings cause the turns that it needs.
func (p *permits) tick() {
	now := p.m.node.Now()
	if end, stuck := p.stuck(); !stuck || end != p.end {
		p.end = end
		p.askAt = now.Add(DropAfter)
	}
	if now >= p.askAt && p.mayDrop() {
		p.askAt = now.Add(dropAskEvery)
		p.survey.Begin(p.ask)
	}
}

// ask asks all voters: a start that waits does not know which one leads.
func (p *permits) ask(s catchup.Sizes) {
	n := p.m.node
	overhead := n.Store().Overhead(s.Total)
	if n.Phase() < host.Following && s.Free >= overhead {
		return // the start waits no longer, it only takes long
	}
	for peerIndex := range (p.m.peers.Up() & p.m.peers.Voters()).All() {
		p.send(peerIndex, kindAskPermit, p.end, uint64(max(0, s.Free+s.Own-overhead)))
	}
}

// redundantTo returns up to which entry the cluster can do without the log of a
// peer (invariant 1). It is 0 unless the other voters are undamaged.
func (p *permits) redundantTo(peerIndex int) op.Number {
	n := p.m.node
	if n.Phase() != host.Serving || p.m.HasDamage() || n.View().Settings().Version < feature.DropPermits {
		return 0
	}
	others := p.m.peers.Voters().Without(p.m.peers.Self()).Without(peerIndex)
	if _, settled := n.Replica().Membership(); !settled || others == 0 {
		return 0
	}
	everywhere := n.Applied()
	for other := range others.All() {
		flush := p.flushes[other]
		if !p.m.peers.Counts(other) || flush.epoch != n.Epoch() {
			return 0
		}
		everywhere = min(everywhere, flush.number)
	}
	return everywhere
}

// consider answers a request for a permit. The peer's log ends at end, and it
// has room for a copy of so many bytes. A refusal is not sent: the peer asks
// again.
func (p *permits) consider(peerIndex int, end op.Number, room uint64) {
	n := p.m.node
	id := p.m.peers.ID(peerIndex)
	if p.m.peers.Voters().Len() == 1 && p.log.Due(n.Now()) {
		n.Logf(host.Warn, "the disk of node %d is full, and a standby of one voter never drops its data: give it more space", id)
	}
	if redundant := p.redundantTo(peerIndex); redundant <= end {
		if redundant > 0 && n.Replica().Last() == end {
			// A permit needs an entry that the peer lacks, and the log is idle.
			host.ExtendLog(n)
			return
		}
		if n.Phase() == host.Serving && n.Replica().Last() > end && p.log.Due(n.Now()) {
			n.Logf(host.Warn, "the disk of node %d is full, and it keeps its data until all other voters are whole and ahead of it", id)
		}
		return
	}
	p.survey.Begin(func(s catchup.Sizes) {
		if size := uint64(s.Copy + n.Store().Stats().DirtyBytes); size > room {
			n.Coverage().Reach("node.copy_would_not_fit")
			if p.log.Due(n.Now()) {
				n.Logf(host.Warn, "the disk of node %d is too small: it has room for %d bytes, and the cluster stores %d; "+
					"delete a topic, or give it more space", id, room, size)
			}
			return
		}
		// The survey took time, so the conditions are checked again.
		if entry := p.redundantTo(peerIndex); entry > end {
			p.send(peerIndex, kindPermit, entry, uint64(n.Epoch()))
		}
	})
}

// use drops this node's data, if the permit covers it (invariant 2).
func (p *permits) use(leader int, entry op.Number, epoch uint64) {
	m, n := p.m, p.m.node
	own, _ := n.Store().Superblock()
	end, _ := p.stuck()
	if !p.mayDrop() || end != p.end {
		return // the node has made progress since it asked
	}
	promised := max(own.Promised, n.Replica().Epoch())
	if end >= entry || epoch < uint64(promised) {
		return
	}

	n.Coverage().Reach("node.dropped")
	why := "the disk is full"
	if m.intake.closed {
		n.Coverage().Reach("repair.dropped_for_holes")
		why = "a damaged partition cannot be repaired"
	}
	n.Logf(host.Warn, "%s, and all other voters have more than this one: "+
		"with the permission of node %d it drops its data, and takes a copy", why, p.m.peers.ID(leader))
	m.rebuild.first = leader
	m.copy.fetcher.Forget()
	m.abandon(m.swap.Start)
	n.Store().Drop()
}

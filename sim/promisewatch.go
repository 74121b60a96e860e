package sim

import (
	"cmp"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// promiseWatch reads what the nodes of a cluster send to each other, and checks
// the rules of cluster.md that keep acknowledged data. A broken rule loses data
// only when several faults meet. Here it shows at once.
type promiseWatch struct {
	w      *world
	epochs map[op.Epoch]*watchedEpoch
	nodes  [replica.NodesMax]promiser
	// committable is the highest entry that a follower has flushed in the
	// entry's own epoch.
	committable op.Number
	message     replica.Message // reused
}

// watchedEpoch is the election of one epoch.
type watchedEpoch struct {
	lastEpoch  op.Epoch // of the candidate's log
	last       op.Number
	voted, led bool
}

// promiser is what one node has promised.
type promiser struct {
	durable format.Superblock // as it was read last
	epoch   op.Epoch          // the highest in which another node may count on it
	owes    op.Number         // what was committed when its disk was wiped
}

// The layout of a packet (peers.md, "The bytes").
const (
	packetKindAt, packetMessage = 3, 4
	packetLengthAt              = 10
	packetPayloadAt             = 40
)

// observeSent reads what a turn of a node sends to its peers.
func (p *promiseWatch) observeSent(n *simNode, reqs []net.Request) {
	for i := range reqs {
		r := &reqs[i]
		if r.Kind != net.RequestSend || n.clients[r.Conn] != nil {
			continue
		}
		whole := append(n.peerBytes[r.Conn], r.Data...)
		b := whole
		for len(b) >= packetPayloadAt {
			end := packetPayloadAt + int(binary.BigEndian.Uint32(b[packetLengthAt:]))
			if end > len(b) {
				break
			}
			if b[packetKindAt] == packetMessage && p.message.Decode(b[packetPayloadAt:end], 0, 0) == nil {
				p.onMessage(n, &p.message)
			}
			b = b[end:]
		}
		n.peerBytes[r.Conn] = append(whole[:0], b...)
	}
}

func (p *promiseWatch) onMessage(n *simNode, m *replica.Message) {
	e := p.epochs[m.Epoch]
	if e == nil {
		e = new(watchedEpoch)
		p.epochs[m.Epoch] = e
	}
	switch {
	case m.Kind == replica.KindVote:
		e.lastEpoch, e.last = m.LastEpoch, m.Last.Number
		p.checkSaved(n, m)
	case m.Kind == replica.KindVoted && m.Yes:
		if !e.led && cmp.Or(cmp.Compare(e.lastEpoch, m.LastEpoch), cmp.Compare(e.last, m.Last.Number)) < 0 {
			p.fail(n, m, "the log of the candidate is behind its own")
		}
		e.voted = true
		p.checkVoter(n, m)
	case m.Kind == replica.KindAppend:
		if e.led = true; !e.voted {
			p.fail(n, m, "no other node has voted for it")
		}
		if len(m.Entries) == 0 && m.Prev.Number > 0 && !p.w.replicas.leadsTo(m.Prev, m.Last) {
			p.fail(n, m, "the entry that it vouches for is not in its log")
		}
	case m.Kind != replica.KindAppended || m.Prev.Number == 0:
	case m.Learner:
		p.checkSaved(n, m)
	default:
		if p.w.replicas.written[m.Prev.Hash].epoch == m.Epoch {
			p.committable = max(p.committable, m.Prev.Number)
		}
		p.checkVoter(n, m)
	}
}

// checkVoter checks a vote or a flush that counts.
func (p *promiseWatch) checkVoter(n *simNode, m *replica.Message) {
	p.checkSaved(n, m)
	v := &p.nodes[n.id-1]
	switch {
	case p.w.model.spoiled(n):
	case m.Epoch < v.epoch:
		p.fail(n, m, "it has taken part in a later epoch")
	case m.Last.Number < v.owes:
		p.fail(n, m, "it lacks entries that were committed before its disk was wiped")
	}
	v.epoch = max(v.epoch, m.Epoch)
}

// checkSaved checks that no power loss can take back what a message says of its
// sender.
func (p *promiseWatch) checkSaved(n *simNode, m *replica.Message) {
	s := &p.nodes[n.id-1].durable
	saved := func() bool { return s.Promised >= m.Epoch && s.Learner == m.Learner }
	if saved() || p.w.model.spoiled(n) {
		return
	}
	*s = format.Superblock{}
	b := make([]byte, format.SuperblockSlotSize)
	for slot := range uint8(2) {
		n.disk.ReadDurable(format.SuperblockName, int64(slot)*format.SuperblockSlotSize, b)
		if read, err := format.DecodeSuperblock(b, slot); err == nil && read.Revision >= s.Revision {
			*s = read
		}
	}
	if !saved() {
		p.fail(n, m, "its promise, or whether it is a learner, is not durable")
	}
}

// onWiped runs when a node loses its disk.
func (p *promiseWatch) onWiped(n *simNode) {
	v := &p.nodes[n.id-1]
	v.durable, v.owes = format.Superblock{}, op.Number(len(p.w.replicas.log)-1)
}

func (p *promiseWatch) fail(n *simNode, m *replica.Message, why string) {
	p.w.fail(PropertyPromise, "%s sends %v in epoch %d, but %s", n.net.Name(), m.Kind, m.Epoch, why)
}

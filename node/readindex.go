package node

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// readIndex keeps a leader that was replaced, and does not know it, from
// answering operators out of its old state (cluster.md, "Current reads").
//
// A leader applies an op before it acknowledges it. So its state is current if
// no later epoch had a leader when the query came. It asks its followers in
// numbered rounds, and a query waits for a round that began after it. No clock
// is trusted.
//
// Invariant 1: confirmed <= asked.
type readIndex struct {
	asked     uint64 // the last round that has begun
	confirmed uint64 // the last round that a majority has answered
	wanted    bool   // a query waits for a round that has not begun
	repeatAt  clock.Instant
}

const (
	// roundRepeat is when a new round replaces one without an answer. Its
	// messages may have been dropped with a link.
	roundRepeat = 250 * clock.Millisecond
	// roundWaitMax is how long a question waits. The admin port waits 5 s.
	roundWaitMax = 3 * clock.Second
)

// The messages of a round (peers.md, "Current reads"): kind, epoch, round.
const (
	kindAskLeads = 112
	kindLeads    = 113
	roundBytes   = 1 + 4 + 8
)

// refRound is the Kind of a Ref whose Arg is a round.
const refRound = refChange + 1

const textUnconfirmed = "no other node confirms that this one still leads, so its state may be outdated: try again, or ask another node"

func isRoundMessage(b []byte) bool {
	return len(b) > 0 && (b[0] == kindAskLeads || b[0] == kindLeads)
}

// readsState reports whether the outcome of q depends on the replicated state.
func (q *waitingQuery) readsState() bool {
	switch q.Kind {
	case inspect.QueryBroker, inspect.QueryTransfer, inspect.QueryBackupRead, inspect.QueryBackupEnd:
		return false
	case inspect.QueryBarrier:
		return false // its own op is the proof
	case inspect.QueryStats:
		return !q.NoTopics
	default:
		return true
	}
}

// admit reports whether q may go on. If not, it waits, or a has its refusal.
func (x *readIndex) admit(n *Node, q *waitingQuery, a *inspect.Answer) bool {
	if n.cluster.plane == nil || !q.readsState() {
		return true
	}
	if q.round != 0 && q.round <= x.confirmed {
		return true
	}

	code, text := x.refusal(n, q)
	if code == wire.CodeOK {
		if q.round == 0 {
			q.round = x.asked + 1
		}
		x.wanted = x.wanted || q.round > x.asked || n.now.Mono >= x.repeatAt
		q.wait.Next = x.repeatAt
		if x.wanted {
			q.wait.Next = n.now.Mono.Add(roundRepeat)
		}
		return false
	}

	// A scrape still gets the metrics of this node. Those of topics and groups
	// are for the real leader to export.
	if q.Kind == inspect.QueryStats && q.Topic == "" && q.Group == "" {
		q.NoTopics = true
		return true
	}
	a.Refuse(code, text)
	return false
}

// refusal returns why q should not wait for a round, or CodeOK.
func (x *readIndex) refusal(n *Node, q *waitingQuery) (wire.Code, string) {
	refusing := n.cluster.quorum.refusing
	// A majority whose disks stand still answers messages all the same.
	answers := refusing == wire.CodeOK || refusing == wire.CodeReadOnlyDegraded && n.knowsRounds()
	switch {
	case n.phase != phaseServing:
		return source{n}.NotServing()
	case !q.isQuestion():
		return refusing, "" // as its op would be
	case !answers, n.now.Mono.Sub(q.wait.Since) >= roundWaitMax:
		return wire.CodeStaleLeaderEpoch, textUnconfirmed
	}
	return wire.CodeOK, ""
}

// ask begins one round for all queries that want one in this turn.
func (x *readIndex) ask(n *Node) {
	if !x.wanted {
		return
	}
	x.wanted = false
	x.asked++
	x.repeatAt = n.now.Mono.Add(roundRepeat)

	// Older nodes do not know the messages. A commit proves the same, at the
	// price of a sync. If the op is refused, the next round tries again.
	if !n.knowsRounds() {
		broker{n}.Propose(barrier(), session.Ref{Kind: refRound, Arg: x.asked})
		return
	}
	for _, p := range n.cluster.peers {
		if p.ID != n.config.Store.NodeID {
			n.cluster.plane.Send(p.ID, false, roundMessage(kindAskLeads, n.epoch, x.asked))
		}
	}
}

func roundMessage(kind byte, epoch op.Epoch, round uint64) []byte {
	b := append(make([]byte, 0, roundBytes), kind)
	b = binary.BigEndian.AppendUint32(b, uint32(epoch))
	return binary.BigEndian.AppendUint64(b, round)
}

// receive takes a message of a round from the node at a place.
func (x *readIndex) receive(n *Node, place int, data []byte) error {
	if len(data) != roundBytes {
		return replica.ErrMessage
	}
	epoch := op.Epoch(binary.BigEndian.Uint32(data[1:]))
	round := binary.BigEndian.Uint64(data[5:])
	if n.phase < phaseFollowing || epoch != n.replica.Epoch() {
		return nil
	}

	// The promises of a node that does not count are worth nothing: it may have
	// forgotten a later one. So may one that has restarted, until it follows.
	leader, follows := n.replica.Leader()
	self := n.cluster.place(n.config.Store.NodeID)
	switch {
	case data[0] == kindAskLeads:
		if follows && leader == place && n.absence(self) == "" {
			n.cluster.plane.Send(n.cluster.peers[place].ID, false, roundMessage(kindLeads, epoch, round))
		}
	case round > x.asked:
		return replica.ErrMessage
	case n.counts(place):
		x.confirmed = max(x.confirmed, round)
	}
	return nil
}

// onOutcome takes the outcome of the op of a round.
func (x *readIndex) onOutcome(n *Node, round uint64, res *machine.Result) {
	if res.Code == wire.CodeSeqExpired { // what Apply says to a barrier
		x.confirmed = max(x.confirmed, round)
		n.queries.read = true
	}
}

// knowsRounds reports whether all nodes know the messages of a round.
func (n *Node) knowsRounds() bool { return n.view.Settings().Version >= format.VersionFourth }

package session

import (
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// answerKind is the kind of an answer. The comments name what the fields id, a,
// b and c of the answer stand for.
type answerKind uint8

const (
	answerNone    answerKind = iota // the request is undecided
	answerOK                        // an OK without a result
	answerErr                       // code, text; a: credit bytes needed, for MESSAGE_EXCEEDS_CREDIT
	answerConnect                   // what the client flags ask for
	answerDeclare                   // id: topic, a: partitions, b: created
	answerPub                       // id: partition, a: sequence, b: leader epoch, c: last sequence
	answerSub                       // id: subscription, a: member, b: lease and membership epoch, c: attempts and assignment epoch
	answerCredit                    // id: subscription, a and b: balance plus what was ever sent, c: credit epoch
)

// Flags of an answer.
const (
	flagWantPartition uint8 = 1 << iota // the PUB asks for its partition
	flagDeduplicated                    // the PUB was a repeat
	flagClose                           // the connection closes behind the answer
	flagBarrier                         // the frames behind the request wait for its outcome
	flagShareCredit                     // the SUB asks for that
	flagSettings                        // the SUB asks for them
	flagOrdered                         // the SUB asks for that
)

// answer is the place of one request in a connection's ring, from when the
// request is read until its answer is written. An answer that is decided early
// waits here for its turn.
type answer struct {
	op    wire.Op // of the request
	kind  answerKind
	flags uint8
	code  wire.Code
	id    uint16
	size  uint32 // of the request's frame in bytes
	text  string
	a     uint64
	b     uint64
	c     uint64
}

// setDeclared makes the answer that names a topic.
func (a *answer) setDeclared(topic op.TopicID, partitions uint16, created wire.DeclareOutcome) {
	a.kind, a.id, a.a, a.b = answerDeclare, uint16(topic), uint64(partitions), uint64(created)
}

// setPublished makes the answer to a PUB, whose partition is in a.id already.
func (a *answer) setPublished(seq op.Sequence, epoch op.Epoch, last op.Sequence, deduplicated bool) {
	a.kind = answerPub
	if deduplicated {
		a.flags |= flagDeduplicated
	}
	a.a, a.b, a.c = uint64(seq), uint64(epoch), uint64(last)
}

// setJoined makes the answer to a SUB.
func (a *answer) setJoined(m *member) {
	a.kind, a.id = answerSub, m.subID
	a.a, a.b, a.c = uint64(m.id), uint64(m.told.leaseMillis)<<32|uint64(m.membership), uint64(m.told.attempts)<<32|uint64(m.assignment)
}

// setCredit makes the answer to a CREDIT.
func (a *answer) setCredit(m *member) {
	b := m.balance()
	a.kind, a.id = answerCredit, m.subID
	a.a, a.b, a.c = b.count+m.sent.count, b.bytes+m.sent.bytes, m.creditEpoch
}

// writeAnswers writes the answers whose turn it is. Some of them close the
// connection.
func (c *conn) writeAnswers() {
	for c.ring.len() > 0 && c.state != connClosing {
		a := c.ring.at(c.ring.head)
		if a.kind == answerNone {
			break
		}
		c.writeAnswer(a)
		a.text = ""
		c.unansweredBytes -= int(a.size)
		closes, subscribed, id := a.flags&flagClose != 0, a.kind == answerSub, a.id
		c.ring.pop()
		c.conns.stats.Unanswered--
		if subscribed {
			if m := c.member(id); m != nil {
				m.beginNotices()
			}
		}
		if closes {
			c.close()
		}
	}
	assert(c.ring.len() > 0 || c.unansweredBytes == 0, "conn invariant 4: bytes of no request are unanswered")
	if c.hold&holdLimit != 0 && c.ring.len() < wire.MaxUnansweredRequests/2 && c.unansweredBytes < wire.MaxUnansweredBytes/2 {
		c.endHold(holdLimit)
	}
	c.closeDrained()
}

// writeAnswer appends one answer to the connection's output.
func (c *conn) writeAnswer(a *answer) {
	b := c.output()
	switch a.kind {
	case answerOK:
		b = wire.AppendOKEmpty(b, a.op)
	case answerErr:
		b = c.appendErr(b, a)
	case answerPub:
		b = appendPublished(b, a, c.conns.cfg.Quorum)
	case answerDeclare:
		m := wire.DeclareResult{TopicID: a.id, PartitionCount: uint16(a.a), Created: wire.DeclareOutcome(a.b)}
		b = m.AppendOK(b)
	case answerSub:
		m := wire.SubResult{SubscriptionID: a.id, MemberID: a.a, MembershipEpoch: uint32(a.b), AssignmentEpoch: uint32(a.c)}
		m.HasSettings, m.LeaseMillis, m.Attempts = a.flags&flagSettings != 0, uint32(a.b>>32), uint16(a.c>>32)
		b = m.AppendOK(b)
	case answerCredit:
		b = c.appendCredit(b, a)
	case answerConnect:
		b = c.appendConnected(b)
	case answerNone:
		panic("session: ring invariant 2: an undecided request is answered")
	}
	c.out = b
}

// appendErr appends an ERR, with its tail if the client understands that.
func (c *conn) appendErr(b []byte, a *answer) []byte {
	if c.asksFor(wire.FlagConnectServerInfo) {
		switch a.code {
		case wire.CodeMessageExceedsCredit:
			return wire.AppendErrNeed(b, a.op, a.text, uint32(a.a))
		case wire.CodeStaleLeaderEpoch:
			hint := c.conns.leader.hint(c.conns.cfg.NodeID)
			m := wire.Err{Code: a.code, RequestOp: a.op, Message: []byte(a.text), Tail: hint.Append(nil)}
			return m.Append(b)
		}
	}
	return wire.AppendErr(b, a.code, a.op, a.text)
}

// appendPublished appends PUB's OK.
func appendPublished(b []byte, a *answer, quorum bool) []byte {
	m := wire.PubResult{Sequence: a.a, LeaderEpoch: a.b, CommitSeq: a.c, HasPartition: a.flags&flagWantPartition != 0, Partition: a.id}
	if quorum {
		m.Durability = wire.DurabilityQuorum
	}
	if a.flags&flagDeduplicated != 0 {
		m.ResultFlags = wire.ResultDeduplicated
	}
	return m.AppendOK(b)
}

// appendCredit appends CREDIT's OK. The MSGs that were sent since the CREDIT
// was executed are taken off the balance: the client has them before this
// answer.
func (c *conn) appendCredit(b []byte, a *answer) []byte {
	r := wire.CreditResult{CreditEpoch: a.c}
	if m := c.member(a.id); m != nil {
		r.GrantedCount = uint16(a.a - min(a.a, m.sent.count))
		r.GrantedBytes = uint32(a.b - min(a.b, m.sent.bytes))
		r.OutstandingCount = uint16(min(m.out.count, math.MaxUint16))
		r.OutstandingBytes = uint32(min(m.out.bytes, math.MaxUint32))
	}
	return r.AppendOK(b)
}

package session

import (
	"cmp"
	"math"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// The kinds of answers other than ERR. The comments say what the answer's
// fields ID and A to D hold. In a MESSAGE_EXCEEDS_CREDIT, A is the credit that
// the message needs, in bytes.
const (
	answerOK          = conn.KindOwner + iota // an OK without a result
	answerConnect                             // CONNECT's OK, with the fields that the client's flags ask for
	answerDeclare                             // ID: topic, A: partitions, B: created
	answerPub                                 // ID: partition, A: sequence, B: leader epoch, C: last sequence, D: job tag
	answerSub                                 // ID: subscription, A: member, B: lease and membership epoch, C: attempts and assignment epoch
	answerCredit                              // ID: subscription, A and B: free plus total sent messages and bytes, C: credit epoch
	answerFinalCredit                         // CREDIT's OK for a removed member. A and B: balance, C: credit epoch
	answerPoll                                // ID: group, A and B: the first and the last delivery
)

// Flags of an answer.
const (
	flagWantPartition uint8 = 1 << iota // the PUB asks for its partition
	flagDeduplicated                    // the PUB was a repeat
	flagShareCredit                     // the SUB has SHARE_CREDIT
	flagSettings                        // the SUB asks for the group's settings
	flagOrdered                         // the SUB has ORDERED
	flagFinish                          // the SUB has FINISH
	flagResumable                       // the SUB has RESUME, and the log's format allows it
	flagReleases                        // the request's op releases the job, and the request then fails with Text
)

// answer is the response to one request, stored in the connection's ring until
// it is written. Its methods fill the generic fields of conn.Answer for each
// kind of response.
type answer conn.Answer

// setDeclared makes a the OK of a DECLARE, LOOKUP or DELETE.
func (a *answer) setDeclared(topic op.TopicID, partitions uint16, created wire.DeclareOutcome) {
	a.Kind = answerDeclare
	a.ID = uint16(topic)
	a.A = uint64(partitions)
	a.B = uint64(created)
}

// setPublished makes a the OK of a PUB. The partition must already be in a.ID.
func (a *answer) setPublished(seq op.Sequence, epoch op.Epoch, last op.Sequence, deduplicated bool) {
	a.Kind = answerPub
	a.A = uint64(seq)
	a.B = uint64(epoch)
	a.C = uint64(last)
	if deduplicated {
		a.Flags |= flagDeduplicated
	}
}

// setJob replaces the topic's tag in a.D with the tag of the published job's
// id. It must be called after setPublished. If a.D is 0, the response has no
// job id.
func (a *answer) setJob(v machine.View, topic op.TopicID) {
	if a.D != 0 {
		a.D = uint64(v.JobID(wire.JobTag(a.D), topic, op.PartitionID(a.ID), op.Sequence(a.A)).Tag)
	}
}

// setJoined makes a the OK of the SUB that created the member m.
func (a *answer) setJoined(m *member) {
	a.Kind = answerSub
	a.ID = m.subID
	a.A = uint64(m.id)
	a.B = uint64(m.told.leaseMillis)<<32 | uint64(m.membership)
	a.C = uint64(m.told.attempts)<<32 | uint64(m.assignment)
}

// setCredit makes a the OK of a CREDIT, with the free credit of the member m.
func (a *answer) setCredit(m *member) {
	balance := m.balance()
	a.Kind = answerCredit
	a.ID = m.subID
	a.A = balance.count + m.sent.count
	a.B = balance.bytes + m.sent.bytes
	a.C = m.creditEpoch
}

// WriteAnswers writes the decided answers at the head of the ring. Some of them
// close the connection.
func (c *clientConn) WriteAnswers() {
	for {
		a := (*answer)(c.NextAnswer())
		if a == nil {
			break
		}
		subscribed, subID := a.Kind == answerSub, a.ID
		c.PopAnswer(c.appendAnswer(c.Output(), a))

		// NOTICEs have waited for SUB's OK (doc.go, invariant 6).
		if subscribed {
			if m := c.member(subID); m != nil {
				m.beginNotices()
			}
		}
	}
	c.EndAnswers()
}

// appendAnswer appends the frame of an answer.
func (c *clientConn) appendAnswer(b []byte, a *answer) []byte {
	switch a.Kind {
	case answerOK:
		return wire.AppendOKEmpty(b, a.Op)
	case conn.KindErr:
		return c.appendErr(b, a)
	case answerPub:
		return appendPublished(b, a, c.conns.hasOtherVoters())
	case answerDeclare:
		m := wire.DeclareResult{TopicID: a.ID, PartitionCount: uint16(a.A), Created: wire.DeclareOutcome(a.B)}
		return m.AppendOK(b)
	case answerSub:
		m := wire.SubResult{
			SubscriptionID: a.ID, MemberID: a.A, MembershipEpoch: uint32(a.B), AssignmentEpoch: uint32(a.C),
			HasSettings: a.Flags&flagSettings != 0, LeaseMillis: uint32(a.B >> 32), Attempts: uint16(a.C >> 32),
			Resumable: a.Flags&flagResumable != 0,
		}
		return m.AppendOK(b)
	case answerCredit:
		return c.appendCredit(b, a)
	case answerFinalCredit:
		m := wire.CreditResult{GrantedCount: uint16(a.A), GrantedBytes: uint32(a.B), CreditEpoch: a.C}
		return m.AppendOK(b)
	case answerPoll:
		return c.appendPolled(b, a)
	case answerConnect:
		return c.appendConnected(b)
	default:
		panic("session: an undecided request is answered")
	}
}

// appendErr appends an ERR. For a client that asked for SERVER_INFO, some codes
// have an extra field: the credit that a message needs, or a hint at the
// leader.
func (c *clientConn) appendErr(b []byte, a *answer) []byte {
	if c.asksFor(wire.FlagConnectServerInfo) {
		switch a.Code {
		case wire.CodeMessageExceedsCredit:
			return wire.AppendErrNeed(b, a.Op, a.Text, uint32(a.A))
		case wire.CodeStaleLeaderEpoch:
			hint := c.conns.leader.hint(c.conns.cfg.NodeID)
			m := wire.Err{Code: a.Code, RequestOp: a.Op, Message: []byte(a.Text), Tail: hint.Append(nil)}
			return m.Append(b)
		}
	}
	return wire.AppendErr(b, a.Code, a.Op, a.Text)
}

// appendPublished appends PUB's OK.
func appendPublished(b []byte, a *answer, quorum bool) []byte {
	m := wire.PubResult{Sequence: a.A, LeaderEpoch: a.B, CommitSeq: a.C, HasPartition: a.Flags&flagWantPartition != 0, Partition: a.ID}
	if quorum {
		m.Durability = wire.DurabilityQuorum
	}
	if a.Flags&flagDeduplicated != 0 {
		m.ResultFlags = wire.ResultDeduplicated
	}
	if a.D != 0 {
		m.ResultFlags |= wire.ResultJob
		m.JobTag = wire.JobTag(a.D)
	}
	return m.AppendOK(b)
}

// appendCredit appends CREDIT's OK. MSGs sent since the CREDIT was executed are
// subtracted from the balance, because the client gets them before this answer.
func (c *clientConn) appendCredit(b []byte, a *answer) []byte {
	r := wire.CreditResult{CreditEpoch: a.C}
	if m := c.member(a.ID); m != nil {
		r.GrantedCount = uint16(a.A - min(a.A, m.sent.count))
		r.GrantedBytes = uint32(a.B - min(a.B, m.sent.bytes))
		r.OutstandingCount = uint16(min(m.inFlight.count, math.MaxUint16))
		r.OutstandingBytes = uint32(min(m.inFlight.bytes, math.MaxUint32))
	}
	return r.AppendOK(b)
}

// finishCredits computes the final balances in m's CREDIT responses that still
// wait behind an earlier request. It is called just before m is removed, after
// which appendCredit could not compute them.
func (c *clientConn) finishCredits(m *member) {
	for n, waits := c.Oldest(); waits && n < m.lastCredit; n++ {
		if a := (*answer)(c.Answer(n)); a.Kind == answerCredit && a.ID == m.subID {
			a.Kind = answerFinalCredit
			a.A -= min(a.A, m.sent.count)
			a.B -= min(a.B, m.sent.bytes)
		}
	}
}

// JobTag returns the tag from which the job ids of a topic are made, or 0 if
// the topic has no shared group.
func (s *Sessions) JobTag(topic op.TopicID) wire.JobTag { return s.conns.jobTag(topic) }

func (cs *connections) jobTag(topic op.TopicID) wire.JobTag {
	return cs.view.JobTag(topic, cs.clusterOfJobs())
}

// SetJobCluster sets the wire.ClusterTag from which job ids are made. After a
// restore it is that of the former cluster, unlike the tag in receipts.
func (s *Sessions) SetJobCluster(tag uint64) { s.jobCluster = tag }

func (cs *connections) clusterOfJobs() uint64 {
	return cmp.Or(cs.jobCluster, wire.ClusterTag(cs.cluster))
}

// LineageSalt returns a number that changes with each restore or promotion,
// although job ids stay. It is 0 for a cluster that has had neither.
func (s *Sessions) LineageSalt() uint32 { return s.conns.lineageSalt() }

func (cs *connections) lineageSalt() uint32 {
	// A restore as a new cluster begins a first lineage, which has no salt.
	return cs.nodeStatus.Lineage().Salt() ^ uint32(cs.clusterOfJobs()^wire.ClusterTag(cs.cluster))
}

// jobTag returns the tag from which the topic's job ids are made, or 0 if the
// client has not asked for job ids.
func (c *clientConn) jobTag(topic op.TopicID) wire.JobTag {
	if !c.asksFor(wire.FlagConnectJobs) {
		return 0
	}
	return c.conns.jobTag(topic)
}

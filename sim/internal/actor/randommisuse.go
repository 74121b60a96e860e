package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// misuse sends a request that no good client sends, and expects the right
// error.
func (m *randomRole) misuse(r *rawClient, rand *prng.Rand) {
	i := rand.Intn(len(m.producers))
	p := &m.producers[i]
	pub := wire.Pub{TopicID: r.topicID(), Partition: uint16(i), Value: []byte("not to be kept")}
	switch rand.Intn(14) {
	case 0, 1, 2: // a publish once more
		if n := len(p.sent); n > 0 && !p.rewinding {
			if sequence := uint64(max(1, n-rand.Intn(6))); sequence < p.next {
				m.publishSequence(r, i, sequence)
			}
		}
	case 3: // a gap in the sequences, after all that may be in the log
		sequence := uint64(len(p.sent)) + 3 + uint64(rand.Intn(2000))
		m.publish(r, i, sequence, nil, stage.Content(r.w.Rec.NextMessage(), 20), rawRequest{wantCode: wire.CodeSeqGap, alsoCode: wire.CodeSeqExpired})
	case 4: // a new producer that does not begin at 1
		pub.ProducerID, pub.ProducerSeq = rand.Uint64()|1, 2+uint64(rand.Intn(9))
		r.sendPub(&pub, rawRequest{index: -1, wantCode: wire.CodeSeqExpired})
	case 5: // a sequence without a producer id
		pub.ProducerSeq = 1
		r.sendPub(&pub, rawRequest{index: -1, wantCode: wire.CodeProducerSeqInvalid})
	case 6:
		pub.TopicID, pub.Partition = 60_001, 0
		r.sendPub(&pub, rawRequest{index: -1, wantCode: wire.CodeUnknownTopic})
	case 7:
		pub.Partition = uint16(len(m.producers))
		r.sendPub(&pub, rawRequest{index: -1, wantCode: wire.CodeUnknownPartition})
	case 8: // a dead letter, which only the broker writes
		pub.TopicID, pub.Partition = r.topicID()+1, 0
		r.sendPub(&pub, rawRequest{index: -1, wantCode: wire.CodeInvalidTopic})
	case 9: // the topic with another number of partitions
		d := wire.Declare{Topic: []byte(r.w.Plan.Topics[r.spec.Int("topic")].Name), PartitionCount: uint16(len(m.producers) + 1)}
		r.sendBuf = d.Append(r.sendBuf)
		r.expectAnswer(rawRequest{op: wire.OpDeclare, index: -1, wantCode: wire.CodeTopicExistsMismatch})
	default:
		if r.member.joined {
			m.misuseMembership(r, rand)
		}
	}
}

// misuseMembership does what a good member of a group does not do.
func (m *randomRole) misuseMembership(r *rawClient, rand *prng.Rand) {
	s := &r.member
	switch rand.Intn(11) {
	case 0: // settle once more what is settled
		if len(m.settledBefore) > 0 {
			d := m.settledBefore[rand.Intn(len(m.settledBefore))]
			r.settle(&d, checker.Ack, d.OwnershipEpoch, 0, rawRequest{})
		}
	case 1: // an ownership epoch that it does not have
		if len(m.unsettled) > 0 {
			d := m.unsettled[0]
			r.settle(&d, checker.Ack, d.OwnershipEpoch+1+uint64(rand.Intn(3)), 0, rawRequest{wantCode: wire.CodeStaleOwner, alsoCode: wire.CodeUnknownDelivery})
		}
	case 2: // another member's heartbeat
		h := wire.Heartbeat{SubscriptionID: s.SubscriptionID, MemberID: s.MemberID + 1, MembershipEpoch: s.MembershipEpoch, AssignmentEpoch: s.AssignmentEpoch}
		r.sendBuf = h.Append(r.sendBuf)
		r.expectAnswer(rawRequest{op: wire.OpHeartbeat, index: -1, wantCode: wire.CodeUnknownMember, alsoCode: wire.CodeStaleGeneration})
	case 3: // another subscription's credit
		c := wire.Credit{SubscriptionID: s.SubscriptionID + 7, MembershipEpoch: s.MembershipEpoch, Mode: wire.CreditAdd, CreditCount: 1}
		r.sendBuf = c.Append(r.sendBuf)
		r.expectAnswer(rawRequest{op: wire.OpCredit, index: -1, wantCode: wire.CodeUnknownMember})
	case 4, 5: // settle what another member may have by now
		if len(m.revokedBefore) > 0 {
			d := m.revokedBefore[rand.Intn(len(m.revokedBefore))]
			r.settle(&d, checker.Ack, d.OwnershipEpoch, 0, rawRequest{wantCode: wire.CodeStaleOwner, alsoCode: wire.CodeUnknownDelivery})
		}
	case 6: // a membership epoch that it does not have
		m.pull(r, s.MembershipEpoch+1, rawRequest{wantCode: wire.CodeStaleGeneration})
	case 7, 8:
		m.lookUp(r, rand)
	case 9:
		s.credit.narrow(rand)
	default: // a delivery that does not exist
		a := wire.Ack{SubscriptionID: s.SubscriptionID + 9, TopicID: r.topicID(), Seq: 1, DeliveryID: rand.Uint64(), OwnershipEpoch: 1}
		r.sendBuf = a.Append(r.sendBuf)
		r.expectAnswer(rawRequest{op: wire.OpAck, index: -1, wantCode: wire.CodeUnknownMember})
	}
}

// lookUp asks for the id of a topic: its own, its dead-letter topic, or one
// that does not exist.
func (m *randomRole) lookUp(r *rawClient, rand *prng.Rand) {
	t := r.spec.Int("topic")
	name, id := r.w.Plan.Topics[t].Name, r.w.TopicIDs[t]
	var q rawRequest
	switch rand.Intn(3) {
	case 0:
		q.wantTopic = id
	case 1:
		name, q.wantTopic = name+".dlq", id+1
	default:
		name, q.wantCode = name+".nobody", wire.CodeUnknownTopic
	}
	r.sendLookup(name, uint16(rand.Intn(2000)), q)
}

// sendLookup sends a DECLARE with LOOKUP. The broker must ignore partitions.
func (r *rawClient) sendLookup(name string, partitions uint16, q rawRequest) {
	d := wire.Declare{Topic: []byte(name), PartitionCount: partitions, Flags: wire.FlagDeclareLookup}
	r.sendBuf = d.Append(r.sendBuf)
	q.op, q.index = wire.OpDeclare, -1
	r.expectAnswer(q)
}

func (m *randomRole) checkLookupResult(r *rawClient, q *rawRequest, result []byte) error {
	var res wire.DeclareResult
	if err := res.Decode(result); err != nil {
		return err
	}
	if res.Created != wire.DeclareIdempotent || res.TopicID != q.wantTopic || int(res.PartitionCount) != r.w.Plan.Topics[r.spec.Int("topic")].Partitions {
		return fmt.Errorf("topic %d was looked up, and the answer is %+v", q.wantTopic, res)
	}
	r.w.Coverage.Reach("sim.looked_up")
	return nil
}

// dialedForLookup reports whether the last dial is for lookUpChurned.
func (r *rawClient) dialedForLookup() bool {
	return r.random() && r.dials <= uint64(r.spec.Int("lookups"))
}

// lookUpChurned spends each of the client's first connections on one LOOKUP of
// a topic that topic_churn makes and deletes. So it also asks nodes that do not
// lead any more. It reports whether this is such a connection.
func (m *randomRole) lookUpChurned(r *rawClient) bool {
	switch {
	case !r.dialedForLookup():
		return false
	case m.lastLookupDial != r.dials:
		m.lastLookupDial = r.dials
		r.sendLookup(churnedTopic(r.rand), 0, rawRequest{alsoCode: wire.CodeUnknownTopic})
	case r.unanswered.Len() == 0:
		r.abort()
	}
	return true
}

package session

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/shared"
	"github.com/mortarmq/mortarmq/wire"
)

// receipts executes the ACKs and NACKs that name a delivery of a shared group.
// Apply decides what they do, so a deposed leader cannot answer one wrongly.
type receipts struct {
	*env
	shared      *shared.Groups
	conns       *connections
	deadLetters *deadLetters
}

const textNoReceipt = "the queue or group of this receipt does not exist: it was deleted, or the receipt is not from a MSG"

// admit reports whether a receipt names a shared group of this cluster that the
// user may consume, or else refuses the request.
func (rs *receipts) admit(r request, x wire.Receipt) bool {
	topic := op.TopicID(x.TopicID)
	g, _ := rs.view.Group(op.GroupID(x.GroupID))
	switch {
	case x.Cluster != wire.ClusterTag(rs.conns.cluster):
		r.refuse(wire.CodeUnknownDelivery, "the receipt is from another cluster, or from before a restore: send it to the broker that delivered the message")
	case g.Shared && g.Topic == topic && r.c.mayByID(access.Consume, topic):
		return true
	case g.Shared && g.Topic == topic && r.c.mayByID(access.Any, topic):
		r.refuse(wire.CodeNotPermitted, textNoConsume)
	default:
		rs.refuseUnknownAs(r, wire.CodeUnknownDelivery, textNoReceipt)
	}
	return false
}

// prepare makes env.proposal an op that names the delivery of a receipt.
func (rs *receipts) prepare(kind op.Kind, x wire.Receipt) *op.Op {
	rs.proposal = op.Op{
		Kind: kind, Group: op.GroupID(x.GroupID), Partition: op.PartitionID(x.Partition),
		Sequence: op.Sequence(x.Sequence), Delivery: op.DeliveryID(x.DeliveryID),
	}
	return &rs.proposal
}

func (rs *receipts) proposeFor(r request) {
	if code := rs.propose(r.ref()); code != wire.CodeOK {
		r.refuse(code, "")
		return
	}
	rs.shared.OnReceiptProposed(&rs.proposal)
}

// ack executes an ACK with RECEIPT: ack, or extend.
func (rs *receipts) ack(r request, m *wire.Ack) {
	x, lease := m.Receipt(), wire.LeaseOfGroup
	if m.Flags&wire.FlagAckLease != 0 {
		lease = m.LeaseMillis
	}
	if !r.takesLease(lease) || !rs.admit(r, x) {
		return
	}
	switch {
	case m.Flags&wire.FlagAckPoll != 0:
		rs.poll(r, m)
		return
	case m.Flags&(wire.FlagAckProgress|wire.FlagAckWorking|wire.FlagAckLease) == 0:
		rs.prepare(op.KindAck, x)
	case lease == 0: // the deadline passes now
		rs.prepare(op.KindNack, x).Flags = op.FlagDelay
	case rs.refusesCancelled(r, x):
		return
	default:
		rs.prepare(op.KindExtend, x).DelayMillis = rs.shared.LeaseOf(op.GroupID(x.GroupID), lease)
	}
	rs.proposeFor(r)
}

// ackWithResult executes an ACK with RESULT.
func (rs *receipts) ackWithResult(r request, payload []byte) {
	var m wire.ResultAck
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	x := m.Receipt()
	if !rs.admit(r, x) || !r.hasVersion("the result of a job", op.VersionFifth) {
		return
	}
	topic := op.TopicID(x.TopicID)
	switch {
	case len(m.Result) > wire.MaxJobResult:
		r.refuse(wire.CodeMutationNotPackable, wire.ResultTooLarge(len(m.Result)))
	case rs.broker.Damaged(topic, op.ResultsPartition):
		r.refuse(wire.CodeInternal, rs.broker.Unreadable(topic, op.ResultsPartition, 0))
	default:
		o := rs.prepare(op.KindAck, x)
		o.HasResult, o.Value, o.Timestamp = true, m.Result, uint64(rs.wall)
		rs.work.Copy(len(m.Result))
		rs.proposeFor(r)
	}
}

// nack executes a NACK with RECEIPT.
func (rs *receipts) nack(r request, m *wire.Nack) {
	x := m.Receipt()
	if !rs.admit(r, x) {
		return
	}
	m.Text = rs.errorText(m.Text)
	o := rs.prepare(op.KindNack, x)
	if m.Reason == wire.NackReject {
		// Without such a delivery there is no record to read. Then the Nack is
		// proposed, and Apply says why it is refused.
		if d, ok := rs.view.Delivery(o.Group, o.Partition, o.Sequence); ok && d.Delivery == o.Delivery {
			rs.deadLetters.proposeReject(r, &deadLetter{
				ref: r.ref(), group: o.Group, part: o.Partition, cause: op.CauseReject, attempts: d.Attempts,
				seq: d.Sequence, id: d.Delivery, text: m.Text,
			})
			return
		}
	}
	if m.Reason == wire.NackRelease {
		o.Reason = op.NackRelease
		if m.Flags&wire.FlagNackUnseen != 0 {
			o.Reason = op.NackUnseen
			if m.Flags&wire.FlagNackUnlessRepeated != 0 {
				o.Reason = op.NackUnseenUnlessRepeated
			}
		}
	}
	o.Text = m.Text
	if m.Flags&wire.FlagNackDelay != 0 {
		o.Flags = op.FlagDelay
		o.DelayMillis = min(m.DelayMs, nackDelayMax)
	}
	rs.proposeFor(r)
}

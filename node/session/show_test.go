package session

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// show returns a frame as text.
func show(f wire.Frame) string {
	var b strings.Builder
	switch f.Op {
	case wire.OpErr:
		var m wire.Err
		must(m.DecodeTailed(f.Payload))
		fmt.Fprintf(&b, "ERR %v %v: %s", m.Code, m.RequestOp, m.Message)
		showTail(&b, &m)
		if m.RequestOp == wire.OpNone {
			return strings.Replace(b.String(), "OP_00", "-", 1)
		}
	case wire.OpOK:
		var m wire.OK
		must(m.Decode(f.Payload))
		fmt.Fprintf(&b, "OK %v", m.RequestOp)
		showResult(&b, m)
	case wire.OpMsg:
		var m wire.Msg
		must(m.Decode(f.Payload))
		fmt.Fprintf(&b, "MSG sub=%d topic=%d part=%d seq=%d delivery=%s attempt=%d own=%d", m.SubscriptionID, m.TopicID, m.Partition,
			m.Sequence, showID(m.DeliveryID), m.Attempt, m.OwnershipEpoch)
		if m.ProducerID != 0 {
			fmt.Fprintf(&b, " producer=%d/%d", m.ProducerID, m.ProducerSeq)
		}
		b.WriteString(showSettings(m.LeaseMillis, m.MaxAttempts))
		if m.Flags&wire.FlagMsgRedelivered != 0 {
			b.WriteString(" REDELIVERED")
		}
		if m.Flags&wire.FlagMsgFromDLQ != 0 {
			b.WriteString(" FROM_DLQ")
		}
		if m.Flags&wire.FlagMsgSuspect != 0 {
			b.WriteString(" SUSPECT")
		}
		if len(m.Key) > 0 {
			fmt.Fprintf(&b, " key=%s", m.Key)
		}
		if len(m.Value) > 40 {
			fmt.Fprintf(&b, " value=(%d bytes)", len(m.Value))
		} else {
			fmt.Fprintf(&b, " value=%s", m.Value)
		}
		if m.Flags&wire.FlagMsgTime != 0 {
			fmt.Fprintf(&b, " time=%d", m.Timestamp)
		}
	case wire.OpNotice:
		var m wire.Notice
		must(m.Decode(f.Payload))
		kind := [...]string{"ASSIGN", "REVOKE"}[m.Kind]
		fmt.Fprintf(&b, "NOTICE %d %s group=%d epochs=%d/%d own=%d topic=%d part=%d member=%s", m.NoticeID, kind, m.GroupID,
			m.MembershipEpoch, m.AssignmentEpoch, m.OwnershipEpoch, m.TopicID, m.Partition, showID(m.MemberID))
	default:
		fmt.Fprintf(&b, "%v", f.Op)
	}
	return b.String()
}

func showTail(b *strings.Builder, m *wire.Err) {
	if len(m.Tail) == 0 {
		return
	}
	if m.Code == wire.CodeStaleLeaderEpoch {
		var h wire.LeaderHint
		must(h.Decode(m.Tail))
		fmt.Fprintf(b, " | node=%d leader=%d epoch=%d addr=%s", h.NodeID, h.LeaderID, h.LeaderEpoch, h.Addr)
		return
	}
	fmt.Fprintf(b, " | need=%d", m.Need())
}

func showResult(b *strings.Builder, m wire.OK) {
	switch m.RequestOp {
	case wire.OpConnect:
		var r wire.ConnectResult
		must(r.Decode(m.Result, wire.FlagConnectServerInfo))
		if r.HasHint {
			fmt.Fprintf(b, " node=%d leader=%d epoch=%d addr=%s", r.Hint.NodeID, r.Hint.LeaderID, r.Hint.LeaderEpoch, r.Hint.Addr)
		}
		if i := &r.Info; r.HasInfo {
			fmt.Fprintf(b, " cluster=%x lease=%d silence=%d poll=%d attempts=%d credit=%d/%d version=%s", i.ClusterID, i.DeliveryLeaseMillis,
				i.MemberTimeoutMillis, i.PollMaxWaitMillis, i.DeliveryMaxAttempts, i.CreditCount, i.CreditBytes, i.Version)
		}
	case wire.OpDeclare:
		var r wire.DeclareResult
		must(r.Decode(m.Result))
		fmt.Fprintf(b, " topic=%d parts=%d created=%d", r.TopicID, r.PartitionCount, r.Created)
	case wire.OpPub:
		var r wire.PubResult
		must(r.Decode(m.Result, len(m.Result) > 26))
		fmt.Fprintf(b, " seq=%d durability=%d epoch=%d commit=%d", r.Sequence, r.Durability, r.LeaderEpoch, r.CommitSeq)
		if r.ResultFlags != 0 {
			b.WriteString(" DEDUPLICATED")
		}
		if r.HasPartition {
			fmt.Fprintf(b, " part=%d", r.Partition)
		}
	case wire.OpSub:
		var r wire.SubResult
		must(r.DecodeTailed(m.Result))
		fmt.Fprintf(b, " sub=%d member=%s epochs=%d/%d", r.SubscriptionID, showID(r.MemberID), r.MembershipEpoch, r.AssignmentEpoch)
		b.WriteString(showSettings(r.LeaseMillis, r.Attempts))
		if r.Resumable {
			b.WriteString(" resumable")
		}
	case wire.OpCredit:
		var r wire.CreditResult
		must(r.Decode(m.Result))
		fmt.Fprintf(b, " granted=%d/%d outstanding=%d/%d epoch=%d", r.GrantedCount, r.GrantedBytes, r.OutstandingCount, r.OutstandingBytes, r.CreditEpoch)
	default:
		if len(m.Result) > 0 {
			fmt.Fprintf(b, " result=%x", m.Result)
		}
	}
}

func showID(id uint64) string {
	return fmt.Sprintf("%d.%d", id>>op.IDCounterBits, id&(1<<op.IDCounterBits-1))
}

package node

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Retention frees space only in whole segments, and on a full disk no new
// publish closes a partition's last segment. So the leader seals segments at a
// smaller size as the disk fills. The newest messages, which retention keeps,
// then keep little other data on disk (storage.md, "Retention").
const (
	// A segment is sealed when it reaches 1/sealRoomShare of the room for
	// publishes, or of its tenant's quota.
	sealRoomShare = 32
	// No segment is sealed early below sealBytesMin. Low disk space alone,
	// unlike a quota, seals no segment below 1/sealSizeShare of its usual size.
	sealBytesMin  = 256 << 10
	sealSizeShare = 64
)

// sealing is the set of partitions for which an op that seals the active
// segment (a Trim with VariantSeal) is proposed but not yet applied.
type sealing map[sealedPartition]bool

type sealedPartition struct {
	topic op.TopicID
	part  op.PartitionID
}

// onApplied is called after each op of this leader is applied. If the op
// appended a record, it seals the record's segment if that segment is large
// compared with the remaining disk space or the tenant's quota.
func (s sealing) onApplied(n *Node) {
	if n.op.Kind == op.KindTrim && n.op.Variant == op.VariantSeal {
		delete(s, sealedPartition{n.op.Topic, n.op.Partition})
	}
	settings := n.view.Settings()
	if n.drain.active {
		return
	}
	if a := &n.result.Append; a.Present {
		forDisk := max(n.space.roomForPublishes(n)/sealRoomShare, int64(settings.SegmentMaxBytes)/sealSizeShare)
		s.sealAt(n, a, min(forDisk, n.tenants.Quota(a.Topic)/sealRoomShare))
	}
	if a := &n.result.StepRecord; a.Present {
		s.sealAt(n, a, n.tenants.Quota(a.Topic)/sealRoomShare)
	}
	for _, r := range n.view.History().Records() {
		s.sealAt(n, &r.Append, n.tenants.Quota(r.Append.Topic)/sealRoomShare)
	}
}

// sealAt proposes to seal the segment to which a was appended, if the segment
// has reached limit bytes.
func (s sealing) sealAt(n *Node, a *machine.Append, limit int64) {
	limit = max(limit, sealBytesMin)
	key := sealedPartition{a.Topic, a.Partition}
	if limit >= int64(n.view.Settings().SegmentMaxBytes) || n.store.ActiveBytes(a.Topic, a.Partition) < limit || s[key] {
		return
	}
	// A Trim up to sequence 0 removes nothing, and only seals. If it is
	// rejected, the partition's next record causes another attempt.
	if (broker{n}).Propose(&op.Op{Kind: op.KindTrim, Variant: op.VariantSeal, Topic: a.Topic, Partition: a.Partition}, noRef) == wire.CodeOK {
		n.config.Coverage.Reach("node.sealed_early")
		s[key] = true
	}
}

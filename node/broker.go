package node

import (
	"bytes"

	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/cluster/quorum"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

// noRef stands in for the proposer of an op whose result nobody waits for.
var noRef session.Ref

// broker adapts Node to the interface session.Broker.
type broker struct{ n *Node }

func (b broker) Lineage() lineage.Info             { return b.n.lineage }
func (b broker) ForkEpoch() op.Epoch               { return b.n.forkEpoch }
func (b broker) Detachment() membership.Detachment { return b.n.cluster.Detachment() }

// Propose appends o to the log, or returns the code with which it is rejected.
// Rejections that depend on this node alone, such as a full disk, are decided
// here, because Apply must give the same result on every node (architecture.md,
// "One idea").
func (b broker) Propose(o *op.Op, ref session.Ref) wire.Code {
	n := b.n
	if code := b.Refusing(); code != wire.CodeOK {
		return code
	}
	if n.view.Erasures().Any() && !b.dropErasedContent(o) {
		return wire.CodeUnknownDelivery
	}
	charged := b.writeOf(o)
	if b.exceedsQuota(charged) {
		n.config.Coverage.Reach("node.beyond_quota")
		if !b.doWithoutRecord(o) {
			n.refused = charged
			return wire.CodeQuotaExceeded
		}
		cutRefusedValue(o)
		charged = write{}
	}
	if isWrite(o) {
		b.dropChunksWithoutRoom(o)
		if b.isBackedUp(o) {
			return wire.CodeBackpressure
		}
	}
	if needsRoom(o) && !b.fitsDisk(o) {
		if n.trimmer.GiveWay() {
			return wire.CodeBackpressure // job history is about to free space, and clients retry on this code
		}
		n.config.Coverage.Reach("node.no_room")
		return wire.CodeStorageHighWatermark
	}
	if needsRoom(o) {
		if code := b.checkDamage(o); code != wire.CodeOK {
			return code
		}
		if b.isBackedUp(o) && !b.admitsResult(o) {
			return wire.CodeBackpressure
		}
	}
	n.allowReuse(o)
	o.Older = format.IsOlder(n.view.Settings().Version)
	if !n.replica.Propose(o) {
		return wire.CodeMetadataReadOnly
	}
	n.refs.Push(ref)
	if charged.topic != 0 {
		n.tenants.OnProposed(charged.topic, charged.part, recordBytes(o), o.Delay() > 0, n.refs.Len())
	}
	n.sessions.OnProposed(o)
	n.retention.OnProposed(o.Kind)
	if n.config.OnProposed != nil {
		n.config.OnProposed(o, b.LogTime())
	}
	switch o.Kind {
	case op.KindDeliver:
		n.meters.observeDeliver(n, o)
	case op.KindDeal:
		n.meters.observeDispatch(n, o)
	default:
		n.trimmer.OnProposed(o)
	}
	return wire.CodeOK
}

func isWrite(o *op.Op) bool {
	return o.Kind == op.KindWorkflow && o.WorkflowChange().Action == op.WorkflowWrite
}

// dropChunksWithoutRoom strips the chunks from o, a write to a job's stream, if
// they cannot be stored. The write then leaves a gap in the stream instead of
// failing, because the job must continue.
func (b broker) dropChunksWithoutRoom(o *op.Op) {
	c := o.WorkflowChange()
	queue, _ := b.n.view.Group(b.n.view.Workflows().StreamOwner(c.Job).Group)
	if c.Flags&op.WorkflowNoRoom != 0 || !b.hasRoom(o) || b.Damaged(queue.Topic, op.StreamsPartition) {
		dropChunks(o)
	}
}

func dropChunks(o *op.Op) {
	c := o.WorkflowChange()
	c.Flags |= op.WorkflowNoRoom
	// Apply only counts the lines, so the journal need not hold their content.
	c.Value = bytes.Repeat([]byte("\n"), bytes.Count(c.Value, []byte("\n")))
	o.Workflow = c.Append(nil)
}

// fitsDisk reports whether o may be proposed with the disk space that is left.
// On a full disk, some ops may use the reserve, and an op that can do without
// its record is modified to store none.
func (b broker) fitsDisk(o *op.Op) bool {
	switch {
	case b.hasRoom(o):
		return true
	case o.Kind == op.KindWorkflow:
		return b.borrowForStep(o) || b.doWithoutRecord(o)
	case o.HasResult:
		return b.borrowForResult(o) || b.doWithoutRecord(o)
	}
	return hasParent(o) && b.fitsReserve(o)
}

// isNull reports whether a job's result is empty or JSON null, so that dropping
// it loses no information.
func isNull(result []byte) bool { return len(result) == 0 || string(result) == "null" }

// dropResult removes the result from the ack o, and marks the ack so that the
// loss is recorded.
func (b broker) dropResult(o *op.Op) {
	b.n.config.Coverage.Reach("node.result_dropped")
	if !isNull(o.Result()) {
		b.n.meters.resultsDropped++
		o.Reason = op.AckResultDropped
	}
	o.HasResult, o.Value, o.Timestamp = false, nil, 0
}

// stepsTopic returns the topic in which o may store a workflow step or a child
// job's outcome (in op.StepsPartition), or 0 if there is none.
func (b broker) stepsTopic(o *op.Op) op.TopicID {
	var job op.Origin
	switch {
	case len(o.Workflow) > 0:
		job = o.WorkflowChange().Job
	case o.HasResult || o.Kind == op.KindDeadLetter:
		parent, _ := b.n.view.Workflows().Parent(op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence})
		job = parent.Job
	}
	if job.Group == 0 {
		return 0
	}
	g, _ := b.n.view.Group(job.Group)
	return g.Topic
}

// LacksRoom reports whether publishes are refused for lack of space.
func (b broker) LacksRoom() bool { return b.n.space.low || !b.n.cluster.HasRoom(0) }

// isBackedUp reports whether o should get backpressure, because too many
// proposed ops are waiting, the journal is full, or the segment writes are
// behind.
func (b broker) isBackedUp(o *op.Op) bool {
	switch n := b.n; {
	case n.replica.Pending() > n.config.PendingBytesMax:
		n.config.Coverage.Reach("node.pending_full")
	case n.store.JournalFull():
		n.config.Coverage.Reach("node.journal_full")
	case o.Kind != op.KindTick && n.store.Behind(): // a Tick has no record
		n.config.Coverage.Reach("node.segments_behind")
	default:
		n.resultBytesAhead = 0
		return false
	}
	return true
}

// resultBytesAheadMax limits the bytes that admitsResult lets through during
// one period of backpressure.
const resultBytesAheadMax = 8 << 20

// admitsResult reports whether o is accepted despite backpressure, which
// applies to an ack with a result and to a workflow's step. If these had to
// compete with retried publishes, they could keep losing until the job's lease
// expired, and the job would run again.
func (b broker) admitsResult(o *op.Op) bool {
	if !o.HasResult && o.Kind != op.KindWorkflow || b.n.resultBytesAhead >= resultBytesAheadMax {
		return false
	}
	b.n.resultBytesAhead += recordBytes(o)
	return true
}

// hasRoom reports whether the content of o fits on this node's disk and on
// enough followers' disks, without using their reserves.
func (b broker) hasRoom(o *op.Op) bool {
	size := int64(b.n.replica.Pending() + o.ContentSize() + len(o.Workflow))
	return b.n.store.HasRoom(size) && b.n.cluster.HasRoom(size)
}

// needsRoom reports whether o is subject to rejection while the disk or the
// queue of proposed ops is full. The other kinds of op either free space or are
// rare.
func needsRoom(o *op.Op) bool {
	switch o.Kind {
	case op.KindPublish, op.KindDeadLetter, op.KindRedrive, op.KindMove, op.KindTick:
		return true
	case op.KindWorkflow:
		switch action := o.WorkflowChange().Action; action {
		case op.WorkflowFail, op.WorkflowStatus, op.WorkflowWaitFirst, op.WorkflowRestart, op.WorkflowPatch, op.WorkflowDiverge, op.WorkflowBeginStep:
			return true
		default:
			return action < op.WorkflowSkipFailed
		}
	default:
		return o.HasResult
	}
}

// checkDamage returns CodeOK if the partition that o appends to can take a
// record. A dead letter goes to the dead-letter topic, and a redriven one to
// its destination.
func (b broker) checkDamage(o *op.Op) wire.Code {
	n := b.n
	if t := b.stepsTopic(o); t != 0 && n.repairs.Damaged(t, op.StepsPartition) {
		if o.Kind == op.KindDeadLetter {
			return wire.CodeDLQUnavailable
		}
		return wire.CodeInternal
	}
	switch {
	case o.Flags&op.FlagTarget != 0:
		if n.repairs.Damaged(o.Target, o.TargetPartition) {
			return wire.CodeDLQUnavailable
		}
	case o.Kind == op.KindDeadLetter && !o.Topic.IsTwin() && n.repairs.Damaged(o.Topic.Twin(), o.Partition):
		return wire.CodeDLQUnavailable
	case o.Kind == op.KindRedrive && n.repairs.Damaged(o.Destination()),
		o.Kind == op.KindPublish && n.repairs.Damaged(o.Topic, o.Partition):
		return wire.CodeInternal
	}
	return wire.CodeOK
}

// Refusing returns why changes are refused at the moment, or CodeOK.
func (b broker) Refusing() wire.Code {
	if !b.n.replica.Serving() {
		return wire.CodeMetadataReadOnly
	}
	return b.n.cluster.Refusing()
}

// Mark, LedAt and Rounds forward to cluster.Cluster, which documents them.
func (b broker) Mark() quorum.Mark                  { return b.n.cluster.Mark() }
func (b broker) LedAt(m quorum.Mark) bool           { return b.n.cluster.LedAt(m) }
func (b broker) Rounds() (needed, confirmed uint64) { return b.n.cluster.Rounds() }

// Pending returns how many proposed ops are not applied yet.
func (b broker) Pending() int { return b.n.refs.Len() }

// Record looks a record up, see Node.record.
func (b broker) Record(topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, session.Lookup) {
	return b.n.record(segment.ForDelivery, topic, part, seq)
}

// CachedRecord is like Record, but never starts a disk read.
func (b broker) CachedRecord(topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, session.Lookup) {
	return b.n.record(segment.ForMetric, topic, part, seq)
}

// LogTime returns the log time of an op that is proposed now.
func (b broker) LogTime() op.LogMillis { return b.n.replica.LogTime(b.n.now.Mono) }

// Damaged reports whether a partition is damaged.
func (b broker) Damaged(t op.TopicID, p op.PartitionID) bool { return b.n.repairs.Damaged(t, p) }

// Unreadable returns the message of the INTERNAL error for a damaged record;
// see repair.Manager.Unreadable.
func (b broker) Unreadable(t op.TopicID, p op.PartitionID, seq op.Sequence) string {
	return b.n.repairs.Unreadable(t, p, seq)
}

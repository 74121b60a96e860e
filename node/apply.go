package node

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/steps"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// applying is the progress through the committed entry that is being applied,
// which may take several turns.
type applying struct {
	entry op.Entry
	rest  []byte // the encoded ops that have not been applied yet
	left  uint32 // the number of ops in rest
	own   bool   // this node proposed the entry, in the epoch in which it still serves
}

// applyCommitted applies committed entries until this turn's work budget is
// used up. If it stops within an entry, the next turn continues there before it
// does anything else.
func (n *Node) applyCommitted() {
	for {
		if n.applying.left > 0 && !n.applyOps() {
			return
		}
		e, ok := n.replica.NextCommitted()
		if !ok {
			return
		}
		n.meters.entryOps.Observe(uint64(e.Header.Ops), 1)
		n.beginEntry(&e)
	}
}

// finishEntry applies the remaining ops of a partly applied entry, and ignores
// the turn's work budget.
func (n *Node) finishEntry() {
	n.unbounded = true
	if n.applying.left > 0 {
		n.applyOps()
	}
	n.unbounded = false
}

// apply applies every op of an entry.
func (n *Node) apply(e *op.Entry) {
	n.beginEntry(e)
	n.applyOps()
}

// beginEntry begins to apply a committed entry (invariant 2). If the entry is
// from this node's own epoch, the result of each op goes to its proposer in
// n.refs.
func (n *Node) beginEntry(e *op.Entry) {
	h := &e.Header
	if h.Number != n.appliedHeader.Number+1 {
		panic("node: invariant 2: entries are not applied in order")
	}
	n.applying = applying{entry: *e, rest: e.Body, left: h.Ops, own: h.Epoch == n.epoch}
}

// appliesAtOnce reports whether ops are applied without a work budget, as they
// are during recovery.
func (n *Node) appliesAtOnce() bool {
	if n.unbounded || n.phase < host.Following {
		return true
	}
	// A single node keeps no client and no peer waiting before it serves, so a
	// long turn does no harm.
	return n.phase == host.Following && n.config.single()
}

// applyToGroups applies n.op to as many groups as this turn's work budget
// allows. It reports whether budget is left to apply the rest of the op.
func (n *Node) applyToGroups() bool {
	if n.appliesAtOnce() {
		return true
	}
	for n.machine.GroupsLeft(&n.op) && !n.work.Full(work.Apply) {
		n.work.Step(work.Apply, n.op.Kind.String())
		n.sessions.OnGroupRemoved(n.now, n.machine.ApplyToGroup(&n.applying.entry.Header, &n.op))
	}
	return !n.work.Full(work.Apply)
}

// applyOps applies the remaining ops of the current entry. It returns false if
// it stopped early, because the turn's work budget is used up or the node
// exits.
func (n *Node) applyOps() bool {
	a := &n.applying
	h := &a.entry.Header
	for ; a.left > 0; a.left-- {
		if n.work.Full(work.Apply) && !n.appliesAtOnce() {
			return false
		}
		rest, err := n.op.Decode(a.rest)
		if err != nil {
			panic("node: an entry with a valid checksum does not decode: " + err.Error())
		}
		if n.refusesVersion(n.op.Settings.Version) {
			return false
		}
		// An op that touches many groups takes several turns. Each turn decodes
		// the op again, because a.rest has not advanced.
		if n.machine.GroupsLeft(&n.op) && !n.applyToGroups() {
			return false
		}

		encoded := a.rest[:len(a.rest)-len(rest)]
		a.rest = rest
		n.work.Step(work.Apply, n.op.Kind.String())
		n.work.Visit(1)
		n.machine.Apply(h, &n.op, &n.result)
		n.storeResult(h, encoded)
		if n.config.OnApplied != nil {
			n.config.OnApplied(h, &n.op, &n.result)
			if n.checkpoint.phase == checkpointPieces && n.result.Code == wire.CodeOK {
				n.config.Coverage.Reach("checkpoint." + n.op.Kind.String())
			}
		}
		if n.op.Kind == op.KindMembership {
			n.sessions.SetOnlyVoter(n.cluster.IsOnlyVoter())
		}
		if n.op.Kind == op.KindEpochStart {
			n.downtime.onEpochStart(n, h)
			n.queries.OnEpochStart()
		}
		if a.own {
			n.reportResult(h)
		}
	}

	n.appliedHeader = *h
	n.appliedHash = a.entry.Hash()
	if n.phase == host.Following && n.replica.Serving() {
		n.beginEpoch()
	}
	return true
}

// Applied returns the number of the last entry that was applied completely.
func (n *Node) Applied() op.Number { return n.appliedHeader.Number }

// reportResult passes the result of the op that was applied last to its
// proposer.
func (n *Node) reportResult(h *op.Header) {
	n.reportOutcome(h, &n.result)
	n.retention.OnApplied(&n.op, &n.result)
	n.queries.NoteApplied(&n.op)
	n.sealing.onApplied(n)
	if n.op.Kind == op.KindDeal {
		n.meters.observeEarlyLeases(n, &n.op)
	}
	if n.op.Kind == op.KindWorkflow && n.Serving() {
		n.limitLog.reportDroppedChunks(n)
	}
	if n.result.Code == wire.CodeDLQPathOverflow {
		n.logQuarantine()
	}
}

// reportOutcome passes the result of n.op to its proposer. Ops are applied in
// the order of proposal, so the proposer is the oldest element of n.refs
// (invariant 3).
func (n *Node) reportOutcome(h *op.Header, res *machine.Result) {
	if n.refs.Empty() {
		panic("node: invariant 3: an op was applied that was not proposed")
	}
	ref := n.refs.Pop()
	if n.op.Kind == op.KindDrop && ref.Kind != host.RefChange && res.Count > 0 { // an operator's own purge needs no warning
		n.limitLog.noteLoss(n, n.op.Group)
	}
	n.tenants.OnOutcome()
	broker{n}.nameQuota(&n.op, res)
	n.sessions.OnApplied(n.now, h, &n.op, res, ref)
	switch {
	case ref.Kind == host.RefChange:
		n.queries.OnApplied(ref.Arg, &n.op, res)
	case ref.Kind == host.RefSchedule:
		n.scheduler.OnOutcome(res)
	case ref.Kind == host.RefHistory:
		n.trimmer.OnOutcome()
	case ref.Kind == host.RefErase:
		n.eraser.OnOutcome(res)
	}
}

// logQuarantine logs that a dead letter has failed again. There is no further
// dead-letter topic for it, so only an operator can deal with it.
func (n *Node) logQuarantine() {
	g, _ := n.view.Group(n.op.Group)
	t, _ := n.view.Topic(n.op.Topic)
	n.logf(LevelWarn, "DLQ_PATH_OVERFLOW: dead letter %d of %s partition %d failed again in group %s: "+
		"it is settled, and stays in quarantine for an operator to inspect",
		n.op.Sequence, t.Name, n.op.Partition, g.Name)
}

// storeResult passes the effects of the op that was applied last to the store:
// a record for a segment, or an op for the metadata log. The journal has
// already made them durable, so the store writes both in the background.
// encoded is the op's encoding within its entry.
func (n *Node) storeResult(h *op.Header, encoded []byte) {
	if a := &n.result.Append; a.Present {
		flags, settings := uint16(0), n.view.Settings()
		if n.op.Flags&op.FlagKey != 0 {
			flags = format.RecordFlagKey
		}
		key := n.op.Key
		if n.op.HasResult {
			flags = format.RecordFlagKey
			of := format.ResultKey{Group: n.op.Group, Partition: n.op.Partition, Sequence: n.op.Sequence, Previous: a.Previous, Publisher: a.Publisher}
			key = of.Append(make([]byte, 0, format.ResultKeyMax))
		}
		envelope := n.op.Envelope
		if format.RecordKind(a.Kind) != format.RecordDeadLetter && n.op.Variant != op.VariantFailedGroup {
			envelope = nil // a redriven message comes back as it was published
		}
		n.appendRecord(a, &format.Record{
			Kind:        format.RecordKind(a.Kind),
			Flags:       flags,
			Priority:    n.op.Priority,
			Older:       format.IsOlder(settings.Version),
			First:       a.First,
			SegmentMax:  settings.SegmentMaxBytes,
			Sequence:    a.Sequence,
			ProducerID:  a.ProducerID,
			ProducerSeq: a.ProducerSeq,
			Timestamp:   a.Timestamp,
			LeaderEpoch: a.LeaderEpoch,
			Key:         key,
			Envelope:    envelope,
			Headers:     n.op.Headers,
			Value:       n.op.Value,
		})
	}
	if n.result.StepRecord.Present {
		content := steps.Content(&n.op)
		if n.result.StepRecord.Partition == op.StreamsPartition {
			content.Value = n.view.Workflows().StreamRecord()
		}
		n.storeOwn(&n.result.StepRecord, &content)
	}
	n.storeHistory()
	if (n.op.Kind == op.KindTrim || n.op.Removes()) && n.result.Code == wire.CodeOK {
		n.storeTrim()
	}
	if n.op.Kind == op.KindEpochStart {
		n.store.SetLogVersion(n.view.Settings().Version)
	}
	if n.op.Kind.Metadata() && n.result.Code == wire.CodeOK {
		n.store.AppendMetadata(*h, encoded)
		n.dropStoredTopic()
		n.onTopicMade(&n.result)
	}
}

// storeOwn appends a record that the broker generates itself: a workflow's
// step, a child's outcome, or an event of a job's history.
func (n *Node) storeOwn(a *machine.Append, content *format.Record) {
	rec := format.Record{
		Kind: format.RecordKind(a.Kind), First: a.First, SegmentMax: n.view.Settings().SegmentMaxBytes,
		Sequence: a.Sequence, Timestamp: a.Timestamp, LeaderEpoch: a.LeaderEpoch, Key: content.Key, Headers: content.Headers, Value: content.Value,
		ProducerID: a.ProducerID, ProducerSeq: a.ProducerSeq,
	}
	if len(rec.Key) > 0 {
		rec.Flags = format.RecordFlagKey
	}
	n.appendRecord(a, &rec)
}

func (n *Node) appendRecord(a *machine.Append, rec *format.Record) {
	if n.tenants.HasTenants() && n.phase >= host.Following {
		n.tenants.OnAppend(a.Topic, a.Partition, rec.Size(), n.op.Delay() > 0)
	}
	if a.Generation != 0 {
		n.store.SetGeneration(a.Topic, a.Generation)
	}
	n.store.AppendRecord(a.Topic, a.Partition, rec)
}

// storeTrim tells the store what a Trim or an erasure has removed.
func (n *Node) storeTrim() {
	o, res := &n.op, &n.result
	if res.Gap.Last > 0 {
		n.store.AddGap(o.Topic, o.Partition, res.Gap)
	}
	if o.HasHoles() {
		n.store.AddHoles(o.Topic, o.Partition, format.SparseSegment{Gap: o.Gap(), Holes: o.Holes()})
	} else if o.Removes() && n.view.Erasures().ErasedHoles() != "" {
		n.store.AddHoles(o.Topic, o.Partition, format.SparseSegment{Gap: o.Erasure.Segment, Holes: n.view.Erasures().ErasedHoles()})
	}
	// When the partition's first sequence has moved past a gap (a range that
	// retention removed earlier), the store can also cut up to the end of that
	// gap. The store knows only the gaps that consist of whole segments.
	gaps := n.store.Gaps(o.Topic, o.Partition)
	passed := gaps[:len(gaps)-len(gaps.Above(res.Sequence))]
	if cut := max(res.Cut, passed.End()); cut > 0 {
		n.store.Cut(o.Topic, o.Partition, cut)
	}
}

// dropStoredTopic drops the partitions of a deleted topic, and of its
// dead-letter topic, from the store. Creating a topic needs no counterpart,
// because the store creates each partition with its first record.
func (n *Node) dropStoredTopic() {
	if n.op.Kind == op.KindTopicDelete && n.result.Created == machine.CreatedDeleted {
		id := n.result.TopicID
		n.tenants.OnDeleted(id)
		n.store.DropTopic(id)
		n.store.DropTopic(id.Twin())
		n.repairs.ForgetTopic(id)
		n.repairs.ForgetTopic(id.Twin())
	}
}

package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// source adapts Node to the interface inspect.Source.
type source struct{ n *Node }

var _ inspect.Source = source{}

func (s source) Now() clock.Reading    { return s.n.now }
func (s source) LogTime() op.LogMillis { return s.n.replica.LogTime(s.n.now.Mono) }
func (s source) Serving() bool         { return s.n.phase == host.Serving }
func (s source) JournalStalled() bool  { return s.n.stalled }
func (s source) LowSpace() bool        { return s.n.space.low }

func (s source) Record(t op.TopicID, p op.PartitionID, seq op.Sequence) (format.Record, session.Lookup) {
	if s.n.view.Erasures().Any() && s.n.view.Retention().GapSet(t, p).Has(seq) { // the file has it until it is compacted
		return format.Record{}, session.LookupMissing
	}
	return s.n.record(segment.ForQuestion, t, p, seq)
}

func (s source) Encoded(t op.TopicID, p op.PartitionID, from, end op.Sequence) ([]byte, int) {
	return s.n.store.Encoded(t, p, from, end)
}

func (s source) StoredBytes(t op.TopicID, p op.PartitionID) int64 { return s.n.store.Bytes(t, p) }
func (s source) DelaysOf(t op.TopicID) int                        { return s.n.view.Delays().CountOf(t) }
func (s source) Retention() op.Overrides                          { return s.n.keptKeys().defaults }

func (s source) Damage(t op.TopicID) []api.Damage {
	return s.n.repairs.Describe(s.n.repairs.DamagesOf(t))
}

func (s source) Unreadable(t op.TopicID, p op.PartitionID, seq op.Sequence) string {
	return s.n.repairs.Unreadable(t, p, seq)
}

func (s source) NotServing() (wire.Code, string) { return s.n.cluster.NotServing() }

// Broker returns a summary of the node's state.
func (s source) Broker() inspect.BrokerInfo {
	n := s.n
	info := inspect.BrokerInfo{
		NodeID:       n.config.Store.NodeID,
		Version:      n.config.Version,
		Lineage:      n.lineage,
		Serving:      n.phase == host.Serving,
		Stopping:     n.drain.active,
		Uptime:       n.now.Mono.Sub(n.startedAt.Mono),
		Connections:  n.sessions.Connections(),
		LeaderEpoch:  uint32(n.replica.Epoch()),
		Quorum:       inspect.QuorumReadOnly,
		LastOp:       uint64(n.appliedHeader.Number),
		FreeBytes:    n.space.free,
		TotalBytes:   n.space.total,
		ReserveBytes: n.space.reserve,
		LowSpace:     n.space.low,
		JournalStall: n.stalled,
		Disk:         n.disk.Describe(n.now.Mono),
		Damaged:      n.repairs.Describe(n.repairs.Damages()),
	}
	if info.Serving {
		info.LeaderID, info.Quorum = info.NodeID, inspect.QuorumHealthy
	}
	if n.Ready() {
		info.Tenants = n.tenants.Describe()
		info.Limits = n.portLimits(tenantLimits(n.sessions.Limits(nil), info.Tenants))
	}
	n.cluster.Describe(&info)
	return info
}

// Measure copies the node's own metrics into out.
func (s source) Measure(out *inspect.Stats) {
	n, m := s.n, &s.n.meters
	out.FlushMicros, out.BatchBytes, out.EntryOps, out.E2EMillis = m.flush, m.batchBytes, m.entryOps, m.e2e
	out.JobWaits, out.ResultsDropped = n.queries.Waits(), m.resultsDropped
	out.ChunksDropped = m.chunksDropped
	out.HistoryTrims = n.trimmer.EarlyTrims()
	out.TurnEntriesMax = m.turnEntriesMax
	out.Latency, out.LatencyCount = m.latency.quantiles(n.now.Mono, [3]uint64{500, 900, 990})
	out.Journal = inspect.JournalStats{
		LastOp:         uint64(n.appliedHeader.Number),
		PendingBytes:   n.replica.Pending(),
		Stalled:        n.stalled,
		CheckpointOp:   uint64(m.checkpoint),
		Checkpointing:  n.checkpoint.phase != checkpointNone,
		Partitions:     n.view.Partitions(),
		Producers:      n.view.Duplicates().Producers(),
		WindowBytes:    n.view.Duplicates().WindowBytes(),
		WaitingQueries: n.queries.Len(),
	}
	if n.Ready() {
		out.Journal.FlushedOp, out.Journal.Full = uint64(n.store.Flushed()), n.store.JournalFull()
	}
	if m.checkpoint > 0 {
		out.Journal.CheckpointAge = n.now.Mono.Sub(m.checkpointAt)
	}
}

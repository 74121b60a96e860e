package node

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/maintenance/historytrim"
	"github.com/mortarmq/mortarmq/node/maintenance/tenants"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// trimmerHost adapts Node to the interface historytrim.Host.
type trimmerHost struct{ operatorHost }

func trimmerConfig(c *Config, kept keptKeys) historytrim.Config {
	return historytrim.Config{
		Millis:       kept.defaults.Value(op.SettingHistory),
		KeepsSteps:   kept.defaults.Value(op.SettingHistorySteps) != 0,
		KeepsDefault: c.RetentionPausedBy != "",
		MaxBytes:     c.HistoryMaxBytes,
		KeptBytes:    int64(kept.historyBytes),
		// With less than one journal file of free space, the store hurries to
		// remove data that is already trimmed. That should happen before more
		// history is trimmed, hence the lower threshold.
		RoomMin: cmp.Or(c.Store.JournalFileBytes, 64<<20) / 2,
	}
}

func (h trimmerHost) Accepts() bool { return h.Node.Accepts() && !h.drain.active }

func (h trimmerHost) Space() (room, total int64) {
	return h.space.roomForPublishes(h.Node), h.space.total
}

func (h trimmerHost) Tenants() *tenants.Accounts { return h.tenants }

func (h trimmerHost) Damaged(t op.TopicID, p op.PartitionID) bool { return h.repairs.Damaged(t, p) }

func (h trimmerHost) BytesFrom(t op.TopicID, first op.Sequence) (bytes int64, pending bool) {
	rec, status := h.store.ReadFor(segment.ForChange, t, op.HistoryPartition, first)
	if status == segment.Pending {
		return 0, true
	}
	if status != segment.Hit {
		return h.store.Bytes(t, op.HistoryPartition), false
	}
	after := h.store.BytesAfter(t, op.HistoryPartition, &rec)
	if after == segment.Moved {
		return 0, false
	}
	return after + int64(rec.Size()), false
}

// storeHistory stores the job history events of the op that was applied last.
func (n *Node) storeHistory() {
	var bytes int64
	for _, r := range n.view.History().Records() {
		n.storeOwn(&r.Append, &format.Record{Value: r.Value})
		bytes += int64(format.RecordHeaderSize + len(r.Value))
	}
	if n.applying.own {
		n.trimmer.OnApplied(&n.op, bytes)
	}
}

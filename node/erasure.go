package node

import (
	"github.com/mortarmq/mortarmq/node/cluster"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// eraserHost adapts Node to the interface eraser.Host.
type eraserHost struct{ trimmerHost }

func (h eraserHost) JobTag(t op.TopicID) wire.JobTag { return h.sessions.JobTag(t) }

func (h eraserHost) Unclean(removed, applied op.Number) []uint16 {
	return h.cluster.Unclean(removed, applied)
}

func (h eraserHost) CleaningTrouble(id uint16) string {
	if id == h.config.Store.NodeID && h.repairs.HasDamage() {
		return cluster.TextDamagedCleaner
	}
	return h.cluster.CleaningTrouble(id)
}

func (s source) ErasureWaitsFor(e *machine.Erasure) []string { return s.n.eraser.WaitsFor(e) }

func (s source) IsRepeatingErasures() bool {
	_, newest := s.n.view.Erasures().Count()
	return newest < s.n.lastRepeated
}

// repeatErasures proposes the erasures of Config.Erasures that the state lacks.
// They precede every op of a client, so no job that they match starts, and
// they get the numbers that the restore has given them.
func (n *Node) repeatErasures() {
	if len(n.config.Erasures) == 0 {
		return
	}
	lacked := inspect.LackedErasures(inspect.Receipts(n.view), n.config.Erasures)
	if len(lacked) > 0 {
		n.logf(LevelInfo, "repeating the erasures that the restored backup lacks: %d", len(lacked))
	}
	_, n.lastRepeated = n.view.Erasures().Count()
	for _, listed := range lacked {
		r, _ := inspect.ParseReceipt(listed) // New has checked it

		o := n.inspector.BeginErasure(r, func(wire.Code, string) {}) // its job may be younger than the backup
		if n.proposeOwn(o) {
			n.sessions.OnProposed(o)
			n.lastRepeated++
		}
	}
}

// dropErasedContent keeps what a worker sends about a removed job out of the
// journal, which may already be wiped. Apply would not store it anyway. It
// returns false if o must be rejected instead.
func (b broker) dropErasedContent(o *op.Op) bool {
	job, c := op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}, o.WorkflowChange()
	if c.Delivery != 0 {
		job = c.Job
	} else if o.Kind != op.KindAck && o.Kind != op.KindNack {
		return true
	}
	view := b.n.view
	g, ok := view.Group(job.Group)
	if !ok || !view.Settled(job.Group, job.Partition, job.Sequence) || view.Erasures().IsKept(g.Topic, job.Partition, job.Sequence) {
		return true
	}
	o.HasResult, o.Value, o.Timestamp, o.Text, o.History = false, nil, 0, nil, nil
	return c.Delivery == 0
}

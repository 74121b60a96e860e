package node

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// Record is record, for checkers. A read begins with the next turn.
func (n *Node) Record(topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, session.Lookup) {
	return n.record(segment.ForQuestion, topic, part, seq)
}

// record looks a record up in the store. One that is in memory is returned at
// once and borrowed until the turn ends. For any other a read from disk begins,
// if the purpose allows it, and store.EventReadReady follows.
func (n *Node) record(purpose segment.Purpose, topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, session.Lookup) {
	rec, status := n.store.ReadFor(purpose, topic, part, seq)
	switch status {
	case segment.Hit:
		return rec, session.LookupHit
	case segment.Pending:
		return format.Record{}, session.LookupPending
	case segment.Missing:
		return format.Record{}, session.LookupMissing
	default:
		return format.Record{}, session.LookupDamaged
	}
}

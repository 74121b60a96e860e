package session

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const textNoReplace = "replacing a job cancels it, and this user lacks the right operate on this topic: ask the operator"

// admitsName reports whether a PUB may have its name, or else refuses it. The
// rest depends on the name's jobs, so Apply decides it.
func (r request) admitsName(m *wire.Pub) bool {
	if m.Flags&wire.FlagPubReplace != 0 && !r.permit(access.Operate, op.TopicID(m.TopicID), textNoReplace) {
		return false
	}
	return r.hasVersion("a job's name", op.VersionFifth)
}

// keptJob returns the answer to a repeated PUB with a name, if that was a job
// of another partition.
func (ts *topics) keptJob(m *wire.Pub, part op.PartitionID) (machine.StoredView, bool) {
	o := op.Op{Topic: op.TopicID(m.TopicID), Partition: part, ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq}
	return ts.view.KeptJob(&o, ts.broker.LogTime())
}

package actor

import (
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// addResult gives an input that acks a job the job's result, if it has one.
func addResult(in *core.Input, q *stage.Queue, partition uint16, sequence uint64) {
	if in.Settle == core.SettleAck {
		in.Value = q.Result(partition, sequence)
		in.HasResult = in.Value != nil
	}
}

// ackFrame returns the ACK of a receipt, which may be of any queue or of none.
func (w *Actors) ackFrame(r wire.Receipt) []byte {
	m := wire.ResultAck{Ack: r.Ack()}
	for _, q := range w.Queues {
		if q.Ready && q.TopicID == r.TopicID {
			m.Result = q.Result(r.Partition, r.Sequence)
		}
	}
	if m.Result == nil {
		return m.Ack.Append(nil)
	}
	return m.Append(nil)
}

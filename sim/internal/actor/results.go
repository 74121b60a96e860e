package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// errorPrefix begins the error of a handler.
const errorPrefix = "the handler fails: "

// addResult gives an input that settles a job the job's result or error, if it
// has one. Some errors are longer than format version 4 keeps them.
func addResult(in *core.Input, q *stage.Queue, partition uint16, sequence uint64) {
	if in.Settle == core.SettleAck {
		in.Value = q.Result(partition, sequence)
		in.HasResult = in.Value != nil
	} else if in.Settle == core.SettleRetry && sequence%3 > 0 {
		in.Value = fmt.Appendf(nil, "%s%*d", errorPrefix, 300*(sequence%3-1), in.Delivery)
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

package sim

import (
	"cmp"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// idModel has the message ids of all queues, each with the last log time at
// which it must be known. Package checker finds an id with two records. This
// also finds one that is forgotten after it was answered with a named job.
type idModel map[op.MessageID]op.LogMillis

// publish follows a Publish with an id. isRepeat says that its producer has
// sent it before.
func (ids idModel) publish(w *world, now op.LogMillis, o *op.Op, res *machine.Result, isRepeat bool) {
	switch until, known := ids[o.ID]; {
	case known && now <= until:
		if res.Append.Present && !w.Waived(checker.PropertyOneRecord, "an id is known within its window", w.model.IfLoss()) {
			w.Fail(checker.PropertyOneRecord, "topic %d stores sequence %d, and its id is known for %d ms more", o.Topic, res.Append.Sequence, until-now)
		}
	case res.Append.Present || len(o.Name) > 0 && !isRepeat:
		ids[o.ID] = now + op.LogMillis(cmp.Or(o.WindowMillis, machine.RetryIDMillis))
	}
}

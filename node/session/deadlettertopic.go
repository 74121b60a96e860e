package session

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// redirect sends a DeadLetter to a named topic instead of NAME.dlq. It
// arrives as an ordinary message, with its origin in headers. redirect
// reports whether that topic exists.
func (dl *deadLetters) redirect(o *op.Op, name string, origin *format.Envelope) bool {
	target, ok := dl.view.TopicByName([]byte(name))
	if !ok {
		return false
	}
	dl.headers = wire.Headers(o.Headers).AppendWithoutOrigin(dl.appendOrigin(dl.headers[:0], origin, o.ContentSize()-len(o.Key)))
	if len(dl.headers)+len(o.Value) > wire.MaxValueLen {
		return true // it is too large with its origin, so it goes to NAME.dlq
	}
	o.Flags |= op.FlagTarget
	o.Target = target.ID
	o.TargetPartition = o.Partition % op.PartitionID(target.Partitions)
	if len(o.Key) > 0 {
		o.TargetPartition = op.PartitionID(wire.Partition(o.Key, target.Partitions))
	}
	o.Headers = dl.headers
	o.Envelope = nil
	o.Timestamp = origin.Time // its age there begins now
	if dl.cfg.Quorum {
		o.Flags |= op.FlagQuorum
	}
	return true
}

// whyUnavailable returns the text of a DLQ_UNAVAILABLE for a group, or "" for
// the usual one.
func (dl *deadLetters) whyUnavailable(group op.GroupID) string {
	g, _ := dl.view.Group(group)
	t, _ := dl.view.Topic(g.Topic)
	if _, ok := dl.view.TopicByName([]byte(t.DeadLetterTopic)); t.DeadLetterTopic != "" && !ok {
		return machine.TextNoDeadLetterTopic
	}
	return ""
}

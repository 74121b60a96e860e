package operator

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// A QueryMove is the redrive of a named dead-letter topic. It goes through the
// messages that the topic's default group has not settled, and proposes a Move
// for each, which settles it there and appends it to its destination. Its
// progress is a redrive, whose twin is that topic.

const textNoQueue = "the topic has no default group, which would record what is redriven: make it a queue (mortarmq topics create NAME --queue)"

func (c *change) beginMove(q *waitingQuery) {
	t, exists := c.view.TopicByName([]byte(q.Topic))
	g, isQueue := c.view.DefaultGroup(q.Topic)
	to, hasTo := c.view.TopicByName([]byte(q.Letters.To))
	switch {
	case !exists:
		c.end(wire.CodeUnknownTopic, inspect.TextNoTopic)
	case !isQueue:
		c.end(wire.CodeUnknownGroup, textNoQueue)
	case q.Letters.To == "":
	case !hasTo:
		c.end(wire.CodeUnknownTopic, "the topic to redrive to does not exist: create it first")
	case to.IsTwin || to.ID == t.ID:
		c.end(wire.CodeInvalidTopic, "the topic to redrive to must be another topic, and no twin")
	}
	if c.ended {
		return
	}

	c.group = g.ID
	r := &c.redrive
	r.twin = t.ID
	r.left = min(max(q.Max, 1), redriveMax)
	c.work.Visit(int(t.Partitions))
	for p := range t.Partitions {
		cursor, _ := c.view.Cursor(g.ID, op.PartitionID(p))
		last := uint64(cursor.LastSeq)
		if int(p) < len(q.Until) {
			last = min(last, q.Until[p])
		}
		// A Move cannot pass a message that the group has not come to.
		from := min(q.FromOf(p), cursor.NextFirst)
		r.next = append(r.next, uint64(max(from, cursor.Floor+1)))
		r.until = append(r.until, last)
	}
}

// continueMove continues until a limit is reached, every partition is done, a
// record has to be read first, or the turn has done enough.
func (c *change) continueMove(q *waitingQuery) {
	r := &c.redrive
	if g, ok := c.view.DefaultGroup(q.Topic); !ok || g.ID != c.group || g.Topic != r.twin {
		c.end(wire.CodeUnknownGroup, "the queue was deleted")
		return
	}
	for p := range r.next {
		kept := func(seq uint64) uint64 { return uint64(c.view.NextKept(r.twin, op.PartitionID(p), op.Sequence(seq))) }
		for r.next[p] = kept(r.next[p]); r.next[p] <= r.until[p]; r.next[p] = kept(r.next[p] + 1) {
			if r.left == 0 || r.bytes >= RedriveBytesMax || r.reads >= redriveReadsMax {
				c.ended = true
				return
			}
			if c.work.Full(work.Queries) {
				q.Wait.Next = c.node.Now()
				return
			}
			c.work.Visit(1)
			if !c.moveOne(q, op.PartitionID(p), op.Sequence(r.next[p])) {
				return
			}
			r.reads++
		}
	}
	c.ended = true
}

// moveOne proposes one message if it can be moved. It returns what redriveOne
// does.
func (c *change) moveOne(q *waitingQuery, part op.PartitionID, seq op.Sequence) bool {
	r := &c.redrive
	if c.view.Settled(c.group, part, seq) {
		return true
	}
	if d, ok := c.view.Delivery(c.group, part, seq); ok && d.State == machine.DeliveryOut {
		r.skipped++
		return true
	}
	rec, found := c.node.Record(r.twin, part, seq)
	switch found {
	case session.LookupHit:
	case session.LookupPending:
		return false
	default:
		c.end(wire.CodeInternal, c.node.Unreadable(r.twin, part, seq))
		return false
	}

	o := op.Op{
		Kind: op.KindMove, Flags: op.FlagTarget, Group: c.group, Topic: r.twin, Partition: part, Sequence: seq, Timestamp: uint64(c.node.Wall()),
		ProducerID: rec.ProducerID, ProducerSeq: rec.ProducerSeq, Key: rec.Key, Value: rec.Value,
	}
	origin, own := inspect.SplitOrigin(rec.Headers)
	if !c.aim(q, &o, &origin) {
		r.bytes += rec.ContentSize()
		return c.leaveInPlace(part, seq)
	}
	o.Headers = own
	if rec.Flags&format.RecordFlagKey != 0 {
		o.Flags |= op.FlagKey
	}
	if c.node.NeedsQuorum() {
		o.Flags |= op.FlagQuorum
	}
	return c.proposeCopy(q, &o, &rec, o.Target, o.TargetPartition)
}

// aim sets the target of a Move, and reports whether it has one.
func (c *change) aim(q *waitingQuery, o *op.Op, origin *inspect.Origin) bool {
	to, ok := c.view.TopicByName([]byte(q.Letters.To))
	if q.Letters.To == "" {
		to, ok = q.RedriveTarget(c.view, origin)
	}
	if !ok || to.IsTwin || to.ID == o.Topic {
		return false
	}

	o.Target = to.ID
	switch {
	case to.Name == origin.Topic && uint16(origin.Partition) < to.Partitions:
		o.TargetPartition = origin.Partition
	case len(o.Key) > 0:
		o.TargetPartition = op.PartitionID(wire.Partition(o.Key, to.Partitions))
	default:
		o.TargetPartition = o.Partition % op.PartitionID(to.Partitions)
	}
	return true
}

// leaveInPlace skips a message that has no target. If the group has not come to
// it, a Skip defers it: it stays ready, and those behind it can be moved.
func (c *change) leaveInPlace(part op.PartitionID, seq op.Sequence) bool {
	if cursor, _ := c.view.Cursor(c.group, part); seq >= cursor.NextFirst {
		if code, why := c.node.Sessions().ReserveKept(1, 0); code != wire.CodeOK {
			c.end(code, fmt.Sprintf("message %d of partition %d has no topic to go back to, and cannot be passed over: %s", seq, part, why))
			return false
		}
		o := op.Op{Kind: op.KindSkip, Group: c.group, Partition: part, Sequence: seq, Cut: seq}
		o.AppendKept(seq)
		if !c.proposeOrEnd(&o) {
			c.node.Sessions().ReserveKept(-1, 0)
			return false
		}
	}
	c.redrive.skipped++
	return true
}

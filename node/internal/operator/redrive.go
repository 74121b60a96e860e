package operator

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// redriveMax bounds the dead letters that one QueryRedrive publishes back.
	redriveMax = 1000
	// RedriveBytesMax ends a QueryRedrive: nothing more is proposed once it
	// has read that many bytes of keys and values.
	RedriveBytesMax = 8 << 20
	// redriveReadsMax ends one that reads dead letters of other groups.
	redriveReadsMax = 4 * redriveMax
)

// redrive is the progress of a QueryRedrive through the dead letters of a twin.
// It reads each live one and proposes a Redrive op, which appends the message
// to its source partition and marks the dead letter. That is one op, so a
// redrive that is killed half way has done each dead letter completely or not
// at all, and the next redrive skips those that are done. A QueryPurge with a
// selection goes the same way, with a Purge op for each dead letter.
type redrive struct {
	twin     op.TopicID
	to       op.TopicID // where they go, 0 for their source
	reads    int
	next     []uint64 // per partition, the dead letter to look at next
	until    []uint64 // per partition, the last one
	left     int      // how many may still be proposed
	bytes    int      // of keys and values read
	redriven uint64
	skipped  uint64

	// Either topic may be deleted between two turns, and its id given again.
	twinGeneration, toGeneration op.Generation
}

func (c *change) beginRedrive(q *waitingQuery, t machine.TopicView) {
	r := &c.redrive
	r.twin = t.ID
	r.twinGeneration = t.Generation
	r.left = min(max(q.Max, 1), redriveMax)
	if q.Letters.Some && !c.checkSelection(&q.Letters, t) {
		return
	}
	for p := range t.Partitions {
		last := uint64(c.view.LastSeq(t.ID, op.PartitionID(p)))
		if int(p) < len(q.Until) {
			last = min(last, q.Until[p])
		}
		next := q.FromOf(p)
		if next == 0 { // all up to the last purge are purged or redriven
			v, _ := c.view.Partition(t.ID, op.PartitionID(p))
			next = v.PurgedTo + 1
		}
		if !q.Letters.Partitions.Has(p) {
			last = 0
		} else if q.Letters.Last > 0 {
			last = min(last, q.Letters.Last)
		}
		r.next = append(r.next, max(uint64(next), q.Letters.First))
		r.until = append(r.until, last)
	}
}

// continueRedrive continues until the limit is reached, every partition is
// done, a record has to be read first, or the turn has done enough.
func (c *change) continueRedrive(q *waitingQuery) {
	r := &c.redrive
	t, ok := c.view.Topic(r.twin)
	if !ok || t.Generation != r.twinGeneration {
		c.end(wire.CodeUnknownTopic, "the topic was deleted")
		return
	}
	for p := range r.next {
		r.next[p] = max(r.next[p], uint64(c.view.FirstSeq(t.ID, op.PartitionID(p))))
		for ; r.next[p] <= r.until[p]; r.next[p]++ {
			if r.left == 0 || r.bytes >= RedriveBytesMax || r.reads >= redriveReadsMax {
				c.ended = true
				return
			}
			if c.work.Full(work.Queries) {
				q.Wait.Next = c.node.Now() // continue in the next turn
				return
			}
			if !c.redriveOne(q, t, uint16(p), op.Sequence(r.next[p])) {
				return
			}
			c.work.Visit(1)
		}
	}
	c.ended = true
}

// redriveOne proposes one dead letter if it is live. It returns false when the
// dead letter has to be tried again in a later turn, or when the change has
// ended.
func (c *change) redriveOne(q *waitingQuery, t machine.TopicView, p uint16, seq op.Sequence) bool {
	r := &c.redrive
	part := op.PartitionID(p)
	state := c.view.DeadLetter(t.ID, part, seq)
	purges := q.Kind == inspect.QueryPurge
	// A redrive counts those that an earlier one has done.
	skips := state == machine.DeadLetterRedriven && !purges
	if state != machine.DeadLetterLive && !skips {
		return true
	}

	// Without a group to compare, only a redrive reads the record. So a damaged
	// one can be purged.
	anyGroup := q.Letters.Group == ""
	if anyGroup && skips {
		r.skipped++
		return true
	}
	if anyGroup && purges {
		return c.purgeOne(part, seq)
	}

	rec, found := c.node.Record(t.ID, part, seq)
	switch found {
	case session.LookupHit:
	case session.LookupPending:
		return false
	default:
		c.end(wire.CodeInternal, c.node.Unreadable(t.ID, part, seq))
		return false
	}
	selected := anyGroup || gaveUp(q.Letters.Group, &rec)
	if selected && !skips && !purges {
		return c.proposeRedrive(q, part, seq, &rec)
	}

	// The record was read only for its group. That has limits too.
	r.reads++
	r.bytes += rec.ContentSize()
	switch {
	case !selected:
		return true
	case skips:
		r.skipped++
		return true
	default:
		return c.purgeOne(part, seq)
	}
}

// proposeRedrive proposes a dead letter that was read. It returns what
// redriveOne does.
func (c *change) proposeRedrive(q *waitingQuery, part op.PartitionID, seq op.Sequence, rec *format.Record) bool {
	r := &c.redrive
	// The message comes back as it was published, except for its time: a reset
	// to a time relies on timestamps that never fall within a partition.
	o := op.Op{
		Kind: op.KindRedrive, Topic: r.twin, Partition: part, Sequence: seq, Timestamp: uint64(c.node.Wall()),
		ProducerID: rec.ProducerID, ProducerSeq: rec.ProducerSeq, Key: rec.Key, Value: rec.Value, Headers: rec.Headers,
	}
	if fault.On("redrive_drops_headers") {
		o.Headers = nil
	}
	if fault.On("redrive_drops_producer") {
		o.ProducerID, o.ProducerSeq = 0, 0
	}
	if rec.Flags&format.RecordFlagKey != 0 {
		o.Flags |= op.FlagKey
	}
	if c.node.NeedsQuorum() {
		o.Flags |= op.FlagQuorum
	}
	if q.Letters.Some && !c.direct(&o) {
		return false
	}
	if q.Letters.OnlyFailedGroup && r.to == 0 {
		o.Cause = op.CauseFailedGroup
		o.Envelope = rec.Envelope
	}
	to, toPart := o.Destination()
	return c.proposeCopy(q, &o, rec, to, toPart)
}

// proposeCopy proposes an op that appends a record to a partition. It returns
// what redriveOne does.
func (c *change) proposeCopy(q *waitingQuery, o *op.Op, rec *format.Record, to op.TopicID, toPart op.PartitionID) bool {
	r := &c.redrive
	switch code := c.propose(o); code {
	case wire.CodeOK:
		c.work.Copy(rec.ContentSize())
		r.left--
		r.bytes += rec.ContentSize()
		return true
	case wire.CodeBackpressure:
		q.Wait.Next = c.node.Now().Add(changePause)
	case wire.CodeInternal: // the destination is damaged
		c.end(code, c.node.Unreadable(to, toPart, 0))
	default:
		c.end(code, "")
	}
	return false
}

// report sets in a what was done and where the next QueryRedrive begins.
func (r *redrive) report(a *inspect.Answer) {
	a.Next = r.next
	a.Until = r.until
	a.Redriven = r.redriven
	a.Skipped = r.skipped
	a.SetDone()
}

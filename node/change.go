package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// change is the progress of a query that puts ops into the log for an operator.
//
// Its life: it is checked against the applied state, reads the records that it
// needs (a reset to a time their timestamps, a redrive the dead letters),
// proposes its ops, and is answered when the last of them is applied. What was
// begun is completed even if the caller has gone meanwhile.
//
// Invariants:
//
//  1. inFlight is how many of its ops are proposed and not applied. Each has a
//     ref of the kind refChange with the change's id.
//  2. It is answered only when inFlight is 0. When the outcome of an op is
//     unknown, that of the others is too: then inFlight is set to 0, and what
//     is applied of them later belongs to no change.
type change struct {
	id       uint64
	inFlight int
	ended    bool // it proposes nothing more
	code     wire.Code
	message  string // of the refusal that is kept

	group     op.GroupID // reset, delete
	searches  []search   // reset to a time
	sequences []uint64   // reset: the result of each partition's op
	reset     resetPlan

	partitions []uint16 // publish: where the message went, as in sequences

	settings []inspect.SettingValue // set: as its op has left them

	redrive redrive
	purged  uint64
}

// changePause is how long a change waits after its op was refused with
// BACKPRESSURE.
const changePause = 100 * clock.Millisecond

// refChange is the Kind of a Ref whose Arg is the id of a change. Session
// ignores refs of kinds that are not its own.
const refChange uint8 = 128

const textStopping = "the broker is stopping"

// executeChange begins a change or continues it, and answers it into a. It
// returns false while the change is not done.
func (n *Node) executeChange(q *waitingQuery, a *inspect.Answer) bool {
	c := q.change
	if c == nil {
		if n.stopping {
			a.Refuse(wire.CodeMetadataReadOnly, textStopping)
			return true
		}
		n.queries.lastChange++
		c = &change{id: n.queries.lastChange}
		q.change = c
		n.beginChange(q, c)
	}
	switch {
	case c.ended:
	case n.stopping: // the drain waits only for ops that were proposed
		c.end(wire.CodeMetadataReadOnly, textStopping)
	case q.Kind == inspect.QueryRedrive, q.Kind == inspect.QueryPurge:
		n.continueRedrive(q, c)
	default:
		n.continueReset(q, c)
	}
	if !c.ended || c.inFlight > 0 {
		return false
	}
	if c.code == wire.CodeMetadataReadOnly && c.message == "" {
		c.code, c.message = source{n}.NotServing()
	}
	a.Refuse(c.code, c.message)
	a.Sequences, a.Purged = c.sequences, c.purged
	c.redrive.report(a)
	n.reportReset(c, a)
	a.Settings = c.settings
	a.Partitions = c.partitions
	return true
}

// end makes the change propose nothing more. Of several refusals it keeps the
// first, unless a later one says that the outcome is unknown.
func (c *change) end(code wire.Code, message string) {
	c.ended = true
	if c.code == wire.CodeOK || code == wire.CodeQuorumLost {
		c.code, c.message = code, message
	}
}

// propose puts one op of a change into the log.
func (n *Node) propose(c *change, o *op.Op) wire.Code {
	code := broker{n}.Propose(o, session.Ref{Kind: refChange, Arg: c.id})
	if code == wire.CodeOK {
		c.inFlight++
	}
	return code
}

// proposeOrEnd puts one op of a change into the log, or ends the change if the
// op is refused.
func (n *Node) proposeOrEnd(c *change, o *op.Op) bool {
	if code := n.propose(c, o); code != wire.CodeOK {
		c.end(code, "")
		return false
	}
	return true
}

// beginChange checks what can be checked before anything is read, and completes
// the changes that read nothing.
func (n *Node) beginChange(q *waitingQuery, c *change) {
	switch q.Kind {
	case inspect.QuerySet:
		c.proposeSet(n, &q.Query)
	case inspect.QueryPublish:
		c.proposePublish(n, &q.Query)
	case inspect.QueryBarrier:
		n.proposeOrEnd(c, barrier())
		c.ended = true
	case inspect.QueryRedrive, inspect.QueryPurge:
		t, ok := inspect.TwinOf(n.view, q.Topic)
		if !ok {
			c.end(wire.CodeUnknownTopic, inspect.TextNoTopic)
			return
		}
		if q.Kind == inspect.QueryPurge && !q.Letters.Some {
			n.purge(c, t)
			return
		}
		n.beginRedrive(q, c, t)
	default:
		g, ok := n.view.GroupByName([]byte(q.Group))
		switch {
		case !ok:
			c.end(wire.CodeUnknownGroup, inspect.TextNoGroup)
			return
		case len(g.Members) > 0 && !q.Reset.DryRun:
			c.end(wire.CodeGroupMemberLimit, "the group has members: stop its consumers first")
			return
		}
		c.group = g.ID
		if q.Kind == inspect.QueryGroupDelete {
			n.proposeOrEnd(c, &op.Op{Kind: op.KindGroupDelete, Group: g.ID})
			c.ended = true
			return
		}
		n.beginReset(q, c, g)
	}
}

// purge marks every dead letter that a twin has now as purged.
func (n *Node) purge(c *change, t machine.TopicView) {
	n.work.Visit(int(t.Partitions))
	for p := range t.Partitions {
		part := op.PartitionID(p)
		last := n.view.LastSeq(t.ID, part)
		if last > 0 && !n.proposeOrEnd(c, &op.Op{Kind: op.KindPurge, Topic: t.ID, Partition: part, Sequence: last}) {
			return
		}
	}
	c.ended = true
}

// changeApplied records the result of an applied op at the change that proposed
// it.
func (n *Node) changeApplied(id uint64, o *op.Op, res *machine.Result) {
	for i := range n.queries.waiting {
		c := n.queries.waiting[i].change
		if c == nil || c.id != id {
			continue
		}
		c.inFlight--
		if res.Code == wire.CodeQuorumLost { // invariant 2
			c.inFlight = 0
		}
		if o.Kind == op.KindForgetProducer && res.Code == wire.CodeSeqExpired {
			return // a barrier is committed
		}
		if res.Code != wire.CodeOK {
			c.end(res.Code, res.Message)
			return
		}
		switch o.Kind {
		case op.KindPublish:
			c.partitions = []uint16{uint16(o.Partition)}
			c.sequences = []uint64{uint64(res.Sequence)}
		case op.KindGroupReset: // with kept messages, Skips lead to a later one
			c.sequences[o.Partition] = max(c.sequences[o.Partition], uint64(res.Sequence))
		case op.KindSet:
			c.settings = n.inspector.Settings(o.Topic, o.Group)
		case op.KindPurge:
			c.purged += res.Count
		case op.KindRedrive:
			if res.Deduplicated {
				c.redrive.skipped++
			} else {
				c.redrive.redriven++
			}
		default:
		}
		return
	}
}

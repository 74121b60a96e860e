package node

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// search is a binary search for the first record of a partition that is not
// older than a time. The record lies in [low, high]. Timestamps of a partition
// never fall (machine, M3), so each record that is read halves the rest: at
// most 64 reads.
type search struct{ low, high op.Sequence }

func (n *Node) beginReset(q *waitingQuery, c *change, g machine.GroupView) {
	if !c.checkPartitions(q.Reset.Partitions, g.Partitions) {
		return
	}
	c.sequences = make([]uint64, g.Partitions)
	c.reset.partitions = make([]partitionPlan, g.Partitions)
	if q.Reset.To != inspect.ResetToTime {
		return
	}
	c.reset.since = int64(broker{n}.LogTime()) - (int64(n.now.Wall) - int64(min(q.Reset.Value, 1<<62)))
	for p := range g.Partitions {
		v, _ := n.view.Partition(g.Topic, op.PartitionID(p))
		s := search{1, v.LastSeq + 1}
		if v.LastTimestamp < q.Reset.Value || !q.Reset.Partitions.Has(p) {
			s.low = s.high
		}
		c.searches = append(c.searches, s)
	}
}

// continueSearches continues the searches as far as records are in memory and
// the turn may. It returns true when all of them are done.
func (n *Node) continueSearches(q *waitingQuery, c *change, g machine.GroupView) bool {
	done := true
	for p := range c.searches {
		s := &c.searches[p]
		s.low = max(s.low, n.view.FirstSeq(g.Topic, op.PartitionID(p)))
		for s.low < s.high {
			if n.work.Full(work.Queries) {
				q.wait.Next = n.now.Mono
				return false
			}
			middle := s.low + (s.high-s.low)/2
			rec, found := n.record(segment.ForChange, g.Topic, op.PartitionID(p), middle)
			if found == session.LookupPending {
				done = false
				break
			}
			if found != session.LookupHit {
				c.end(wire.CodeInternal, n.unreadable(g.Topic, op.PartitionID(p), middle)+"; reset to a sequence instead")
				return false
			}
			n.work.Visit(1)
			if rec.Timestamp < q.Reset.Value {
				s.low = middle + 1
			} else {
				s.high = middle
			}
		}
	}
	return done
}

// continueReset plans the reset, and then proposes it.
func (n *Node) continueReset(q *waitingQuery, c *change) {
	g, ok := n.view.Group(c.group)
	switch {
	case !ok || g.Name != q.Group:
		c.end(wire.CodeUnknownGroup, inspect.TextNoGroup)
	case c.reset.begun:
		if c.inFlight == 0 {
			n.proposeSkips(c)
		}
	case q.Reset.To == inspect.ResetToTime && !n.continueSearches(q, c, g): // the end of a read is a turn
	case n.planReset(q, c, g):
		n.proposeReset(q, c, g)
	}
}

// proposeReset proposes one op per partition, all of them in one turn. So no
// other op of the group comes between them in the log: when a member joins
// first, all of them are refused, not some.
func (n *Node) proposeReset(q *waitingQuery, c *change, g machine.GroupView) {
	n.work.Visit(int(g.Partitions))
	if !n.admitReset(q, c) {
		return
	}
	o := op.Op{Kind: op.KindGroupReset, Group: c.group}
	for p := range g.Partitions {
		if !q.Reset.Partitions.Has(p) {
			continue
		}
		plan := &c.reset.partitions[p]
		o.Partition, o.Sequence = op.PartitionID(p), plan.target
		if q.Reset.To == inspect.ResetToTime && fault.On("reset_to_time_one_late") {
			o.Sequence++
		}
		if q.Reset.DryRun || len(plan.kept) > 0 {
			c.sequences[p] = uint64(n.view.ResetSequence(g.Topic, o.Partition, o.Sequence))
		}
		if len(plan.kept) > 0 {
			o.Sequence = plan.kept[0]
		}
		if !q.Reset.DryRun && !n.proposeOrEnd(c, &o) {
			return
		}
	}
	c.reset.begun, c.ended = true, q.Reset.DryRun
	if !c.ended {
		n.proposeSkips(c)
	}
}

// admitReset ends the change unless there is memory for the cursors and for the
// kept messages.
func (n *Node) admitReset(q *waitingQuery, c *change) bool {
	kept := 0
	for i := 0; i < len(c.reset.partitions) && !q.Reset.DryRun; i++ {
		kept += len(c.reset.partitions[i].kept)
	}
	code, why := n.sessions.AdmitReset(c.group)
	if code == wire.CodeOK {
		code, why = n.sessions.ReserveKept(kept, c.reset.freed)
	}
	if code != wire.CodeOK {
		c.end(code, why)
		return false
	}
	c.reset.reserved = kept
	return true
}

package node

import (
	"math"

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
	if q.Reset.To != inspect.ResetToTime {
		return
	}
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

// continueReset proposes one op per partition, all of them in one turn. So no
// other op of the group comes between them in the log: when a member joins
// first, all of them are refused, not some.
func (n *Node) continueReset(q *waitingQuery, c *change) {
	g, ok := n.view.Group(c.group)
	if !ok || g.Name != q.Group {
		c.end(wire.CodeUnknownGroup, inspect.TextNoGroup)
		return
	}
	if q.Reset.To == inspect.ResetToTime && !n.continueSearches(q, c, g) {
		return // the end of a read is a turn
	}
	n.work.Visit(int(g.Partitions))
	if code, why := n.sessions.AdmitReset(c.group); code != wire.CodeOK {
		c.end(code, why)
		return
	}
	o := op.Op{Kind: op.KindGroupReset, Group: c.group}
	for p := range g.Partitions {
		if !q.Reset.Partitions.Has(p) {
			continue
		}
		o.Partition = op.PartitionID(p)
		switch q.Reset.To {
		case inspect.ResetToEarliest:
			o.Sequence = 1
		case inspect.ResetToLatest:
			o.Sequence = math.MaxUint64
		case inspect.ResetToSequence:
			o.Sequence = op.Sequence(q.Reset.Value)
		case inspect.ResetToTime:
			o.Sequence = c.searches[p].low
			if fault.On("reset_to_time_one_late") {
				o.Sequence++
			}
		}
		if q.Reset.DryRun {
			c.sequences[p] = uint64(n.view.ResetSequence(g.Topic, o.Partition, o.Sequence))
		} else if !n.proposeOrEnd(c, &o) {
			return
		}
	}
	c.ended = true
}

package retention

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/op"
)

// The values of a topic's workflows are one more partition, which is visited
// last. It is treated as that of a queue with one group, which has settled the
// records that no workflow needs. So a sleeper keeps only its own.

// valuesReader stands for that group. It is never looked up.
const valuesReader op.GroupID = 1

// beginValues is beginResults for the values.
func (p *Planner) beginValues() bool {
	r := &p.round
	r.inValues = !r.inValues && p.view.LastSeq(r.topic, op.StepsPartition) >= p.view.FirstSeq(r.topic, op.StepsPartition)
	if r.inValues {
		r.left = 1
	}
	return r.inValues
}

// unsettledIn returns a record of x that a group of the visit needs, or 0.
func (p *Planner) unsettledIn(group op.GroupID, x op.Gap) op.Sequence {
	r := &p.round
	if !r.inValues {
		return cmp.Or(p.view.UnsettledIn(group, r.visit.part, x), p.view.PinnedIn(r.topic, r.visit.part, x))
	}
	if live, ok := p.view.NextLiveValues(r.topic, x.First); ok && live.First <= x.Last {
		return max(live.First, x.First)
	}
	return 0
}

// isSettled reports whether a group of the visit no longer needs a record.
func (p *Planner) isSettled(group op.GroupID, seq op.Sequence) bool {
	if p.round.inValues {
		return p.unsettledIn(group, op.Gap{First: seq, Last: seq}) == 0
	}
	return p.view.Settled(group, p.round.visit.part, seq) && p.view.PinnedIn(p.round.topic, p.round.visit.part, op.Gap{First: seq, Last: seq}) == 0
}

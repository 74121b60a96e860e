package retention

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/internal/hidden"
	"github.com/mortarmq/mortarmq/node/op"
)

// A topic's hidden partitions are visited after those of its messages. One with
// an age is only trimmed, and no group holds it. One with a pin is treated like
// a queue with one group, which has settled each record that is not pinned. So
// a sleeping workflow keeps only its own records.

// pinReader stands for that group. It is never looked up.
const pinReader op.GroupID = 1

// goesByAge reports whether the round is at a hidden partition with an age.
func (r *round) goesByAge() bool { return r.hidden != nil && r.hidden.Age != 0 }

// goesByPin reports whether the round is at a hidden partition with a pin.
func (r *round) goesByPin() bool { return r.hidden != nil && r.hidden.Pin != nil }

// beginHidden turns the round to the next hidden partition that its topic uses.
// It reports false if none is left.
func (p *Planner) beginHidden() bool {
	r := &p.round
	for r.nextHidden < len(hidden.Table) {
		h := &hidden.Table[r.nextHidden]
		r.nextHidden++
		isUsed := p.view.LastSeq(r.topic, h.ID) >= p.view.FirstSeq(r.topic, h.ID)
		if h.Age == op.SettingHistory {
			isUsed = p.view.History(r.topic).IsOn
		}
		if isUsed {
			r.hidden, r.left = h, 1
			return true
		}
	}
	r.hidden, r.nextHidden = nil, 0
	return false
}

func (p *Planner) ruleOfHidden(id op.TopicID, h *hidden.Partition) rule {
	switch {
	case h.Pin != nil:
		return rule{settled: true}
	case h.Age == op.SettingKeepFinished:
		return p.ruleOfResults(id)
	}
	return rule{millis: p.setting(id, h.Age)}
}

// ruleOfResults keeps results for as long as any shared group of the topic
// wants its own. A lookup applies the time of its group.
func (p *Planner) ruleOfResults(id op.TopicID) rule {
	r, readers := rule{millis: 1}, p.view.Readers(id)
	p.view.Work().Visit(len(readers) / readersPerVisit)
	for _, id := range readers {
		if g, _ := p.view.Group(id); g.Shared {
			r.millis = max(r.millis, uint64(p.view.KeepFinished(id)))
		}
	}
	return r
}

const readersPerVisit = 16

// trimSome proposes a Trim of the first old records of a hidden partition, if
// they are too many for one. It reports whether it has.
func (p *Planner) trimSome() bool {
	r, v := &p.round, &p.round.visit
	next := max(v.proposed, p.view.FirstSeq(r.topic, v.part)-1) + r.hidden.TrimMax
	if r.hidden.TrimMax == 0 || next >= v.old {
		return false
	}
	v.proposed = next
	if !p.propose(op.Op{Kind: op.KindTrim, Topic: r.topic, Partition: v.part, Sequence: next}) {
		v.trimmed = true // the next round goes on
	}
	return true
}

// unsettledIn returns a record of x that a group of the visit needs, or 0.
func (p *Planner) unsettledIn(group op.GroupID, x op.Gap) op.Sequence {
	r := &p.round
	if !r.goesByPin() {
		return cmp.Or(p.view.UnsettledIn(group, r.visit.part, x), p.view.PinnedIn(r.topic, r.visit.part, x))
	}
	if live, ok := r.hidden.Pin(p.view, r.topic, x.First); ok && live.First <= x.Last {
		return max(live.First, x.First)
	}
	return 0
}

// isSettled reports whether a group of the visit no longer needs a record.
func (p *Planner) isSettled(group op.GroupID, seq op.Sequence) bool {
	if p.round.goesByPin() {
		return p.unsettledIn(group, op.Gap{First: seq, Last: seq}) == 0
	}
	return p.view.Settled(group, p.round.visit.part, seq) && p.view.PinnedIn(p.round.topic, p.round.visit.part, op.Gap{First: seq, Last: seq}) == 0
}

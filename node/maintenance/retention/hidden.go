package retention

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/machine/hidden"
	"github.com/mortarmq/mortarmq/node/op"
)

// Hidden partitions store a topic's results, history, steps and streams. They
// are visited after the topic's message partitions. A hidden partition whose
// records expire by age is only trimmed, and no group can block that. One whose
// records are pinned while they are needed is treated like a queue with a
// single group, which has settled every record that is not pinned. So a
// sleeping workflow keeps only its own records from being removed.

// pinReader is the id of a pretend group that reads a hidden partition, and has
// settled every record that is not pinned. The id is never looked up.
const pinReader op.GroupID = 1

// goesByAge reports whether the round is visiting a hidden partition whose
// records expire by age.
func (r *round) goesByAge() bool { return r.hidden != nil && r.hidden.Age != 0 }

// goesByPin reports whether the round is visiting a hidden partition whose
// records are kept for as long as they are pinned.
func (r *round) goesByPin() bool { return r.hidden != nil && r.hidden.Pin != nil }

// beginHidden advances the round to the next hidden partition that the current
// topic uses. It reports false if none is left.
func (p *Planner) beginHidden() bool {
	r := &p.round
	for r.nextHidden < len(hidden.Table) {
		h := &hidden.Table[r.nextHidden]
		r.nextHidden++
		isUsed := p.view.LastSeq(r.topic, h.ID) >= p.view.FirstSeq(r.topic, h.ID)
		if h.Age == op.SettingHistory {
			isUsed = p.view.History().Span(r.topic).IsOn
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

// ruleOfResults returns the retention rule for the job results of a topic. They
// are kept for the longest keep_finished_ms of any of its shared groups. A
// lookup applies its own group's period, which may be shorter.
func (p *Planner) ruleOfResults(id op.TopicID) rule {
	// Start at 1 ms, because 0 means no age limit. The results would then stay
	// forever once the last shared group is deleted.
	r, readers := rule{millis: 1}, p.view.Readers(id)
	p.view.Work().Visit(len(readers) / readersPerVisit)
	for _, id := range readers {
		if g, _ := p.view.Group(id); g.Shared {
			r.millis = max(r.millis, uint64(p.view.Results().KeepFinished(id)))
		}
	}
	return r
}

const readersPerVisit = 16

// trimSome proposes a Trim of the next TrimMax expired records of a hidden
// partition, if more have expired than one Trim may remove. It returns false if
// a single Trim is enough for the rest.
func (p *Planner) trimSome() bool {
	r, v := &p.round, &p.round.visit
	// FirstSeq does not show the Trims of this visit until they are applied.
	next := max(v.proposed, p.view.FirstSeq(r.topic, v.part)-1) + r.hidden.TrimMax
	if r.hidden.TrimMax == 0 || next >= v.old {
		return false
	}
	v.proposed = next
	if !p.propose(op.Op{Kind: op.KindTrim, Topic: r.topic, Partition: v.part, Sequence: next}) {
		v.trimmed = true // the proposal was rejected; the next round continues
	}
	return true
}

// unsettledIn returns the sequence of a record in x that group has not settled,
// or that is pinned. It returns 0 if there is none.
func (p *Planner) unsettledIn(group op.GroupID, x op.Gap) op.Sequence {
	r := &p.round
	if !r.goesByPin() {
		return cmp.Or(p.view.Retention().UnsettledIn(group, r.visit.part, x), p.view.Workflows().PinnedIn(r.topic, r.visit.part, x))
	}
	if live, ok := r.hidden.Pin(p.view.Workflows(), r.topic, x.First); ok && live.First <= x.Last {
		return max(live.First, x.First)
	}
	return 0
}

// isSettled reports whether group has settled the record seq of the visited
// partition, and nothing pins that record.
func (p *Planner) isSettled(group op.GroupID, seq op.Sequence) bool {
	if p.round.goesByPin() {
		return p.unsettledIn(group, op.Gap{First: seq, Last: seq}) == 0
	}
	return p.view.Settled(group, p.round.visit.part, seq) && p.view.Workflows().PinnedIn(p.round.topic, p.round.visit.part, op.Gap{First: seq, Last: seq}) == 0
}

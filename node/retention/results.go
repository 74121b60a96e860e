package retention

import "github.com/mortarmq/mortarmq/node/op"

// The results of a topic's jobs are one more partition, which is visited after
// the others. Its rule is an age, and no group holds it. The same goes for the
// topic's history, which comes next.

// beginResults turns the round to the results of its topic, or to its history.
// It reports false if there are none, or if they were visited.
func (p *Planner) beginResults() bool {
	r := &p.round
	resultsAreNext := !r.inResults && !r.inValues && p.view.Results(r.topic) > 0
	r.inHistory = !resultsAreNext && !r.inHistory && !r.inValues && p.view.History(r.topic).IsOn
	r.inResults = resultsAreNext || r.inHistory
	if r.inResults {
		r.left = 1
	}
	return r.inResults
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

// trimSomeResults proposes a Trim of the first old results, if they are too
// many for one. It reports whether it has.
func (p *Planner) trimSomeResults() bool {
	r, v := &p.round, &p.round.visit
	next := max(v.proposed, p.view.FirstSeq(r.topic, v.part)-1) + op.TrimResultsMax
	if next >= v.old || r.inHistory {
		return false
	}
	v.proposed = next
	if !p.propose(op.Op{Kind: op.KindTrim, Topic: r.topic, Partition: v.part, Sequence: next}) {
		v.trimmed = true // the next round goes on
	}
	return true
}

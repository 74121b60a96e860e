package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// forgetMax is how many producers are forgotten at once.
const forgetMax = 256

// forgetProducers proposes that the longest idle producers are forgotten, if
// the memory for their windows is nearly used (broker.md, "Producers"). The
// next ones follow when these are applied.
func (ts *topics) forgetProducers() {
	if ts.forgetting > 0 {
		return
	}
	for p := range ts.view.ForgetCandidates(ts.broker.LogTime()) {
		ts.proposal = op.Op{Kind: op.KindForgetProducer, Topic: p.Topic, Partition: p.Partition, ProducerID: p.ID}
		if ts.propose(Ref{}) != wire.CodeOK {
			return // a later turn tries again
		}
		ts.forgetting++
		if ts.forgetting == forgetMax {
			return
		}
	}
}

// A pass over all dedup windows checks shrinkLooks of them per turn.
// shrinkPause separates two passes.
const (
	shrinkLooks = 256
	shrinkPause = clock.Second
)

// shrinkWindows proposes that old sequences are dropped from dedup windows, if
// their memory is nearly used and no producer can be forgotten. It needs no
// timer, because publishes cause enough turns.
func (ts *topics) shrinkWindows() {
	if ts.forgetting > 0 || ts.now < ts.shrinkAt {
		return
	}
	const looksPerCall = 8
	for range shrinkLooks / looksPerCall {
		var found bool
		ts.shrinkCursor, found = ts.view.NextToShrink(ts.shrinkCursor, looksPerCall, ts.broker.LogTime(), &ts.proposal)
		if found && ts.propose(Ref{}) == wire.CodeOK { // otherwise the next pass finds it
			ts.forgetting++
		}
		if ts.shrinkCursor == 0 {
			ts.shrinkAt = ts.now.Add(shrinkPause)
			return
		}
	}
}

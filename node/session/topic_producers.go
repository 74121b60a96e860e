package session

import (
	"hash/crc32"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// shares keeps one user from taking all memory of the dedup windows (broker.md,
// "Producers").
type shares struct {
	proposed int // windows of users that ops in the log's queue will make

	// The last publish that was refused for lack of that memory.
	// TakeProducerRefusal clears it.
	refused     bool
	refusedUser string // over its share; "": the memory is used up
}

// shareID returns the number under which the log knows a user. It is never 0.
// Two names with the same number have one share.
func shareID(name string) uint32 { return max(1, crc32.Checksum([]byte(name), op.Castagnoli)) }

// shareOf returns the id of the share that a PUB counts against, or 0 for none.
func (ts *topics) shareOf(r request, m *wire.Pub) uint32 {
	if r.c.user == nil || m.ProducerID == 0 || ts.view.Settings().Version < feature.ProducerShares {
		return 0
	}
	return r.c.user.shareID
}

// onWindowOutcome is called with the outcome of a Publish that was to make a
// user's window, or that Apply has refused for lack of memory.
func (ts *topics) onWindowOutcome(o *op.Op, res *machine.Result) {
	if o.User != 0 && res.Code != wire.CodeQuorumLost { // another outcome follows that one
		ts.shares.proposed = max(0, ts.shares.proposed-1)
	}
	if res.LacksWindow {
		ts.onNoWindow("")
	}
}

func (ts *topics) onNoWindow(user string) {
	ts.shares.refused = true
	ts.shares.refusedUser = user
	ts.stats.ProducersRefused++
}

// TakeProducerRefusal reports whether a publish was refused for the memory of
// the dedup windows since the last call. user is over its share, or "" if the
// memory is used up.
func (s *Sessions) TakeProducerRefusal() (user string, ok bool) {
	k := &s.topics.shares
	ok = k.refused
	k.refused = false
	return k.refusedUser, ok
}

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

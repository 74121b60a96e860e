package session

import (
	"hash/crc32"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// shares keeps one user from taking all memory of the dedup windows (broker.md,
// "Producers").
type shares struct {
	proposed int // the dedup windows that pending ops will create for users

	// refused says that a publish was refused for lack of memory for dedup
	// windows. TakeProducerRefusal clears it.
	refused     bool
	refusedUser string // the user who exceeded their share, or "" if all the memory is used up
}

// shareID returns the hash that identifies a user in the log, for per-user
// memory limits, or 0 if those do not apply. Two names with the same hash share
// the limits.
func shareID(u *access.User) uint32 {
	if u.IsAlone {
		return 0
	}
	return max(1, crc32.Checksum([]byte(u.Name), op.Castagnoli))
}

// shareOf returns the shareID of the user whose memory for dedup windows a PUB
// counts against, or 0 for none.
func (ts *topics) shareOf(r request, m *wire.Pub) uint32 {
	if r.c.user == nil || m.ProducerID == 0 {
		return 0
	}
	return r.c.user.shareID
}

// onWindowOutcome is called with the outcome of a Publish that was meant to
// create a dedup window for a user, or that Apply has refused for lack of
// memory for dedup windows.
func (ts *topics) onWindowOutcome(o *op.Op, res *machine.Result) {
	if o.User != 0 && res.Code != wire.CodeQuorumLost { // after QUORUM_LOST another outcome follows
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

// TakeProducerRefusal reports whether a publish was refused for lack of memory
// for dedup windows since the last call. user names the user who exceeded their
// share, or is "" if all the memory is used up.
func (s *Sessions) TakeProducerRefusal() (user string, ok bool) {
	k := &s.topics.shares
	ok = k.refused
	k.refused = false
	return k.refusedUser, ok
}

// forgetMax limits the ForgetProducer ops that are proposed in one batch.
const forgetMax = 256

// forgetProducers proposes to drop the dedup windows of the producers that have
// been idle longest, if the memory for windows is nearly used up (broker.md,
// "Producers"). It proposes the next batch only after the previous one is
// applied.
func (ts *topics) forgetProducers() {
	if ts.forgetting > 0 {
		return
	}
	for p := range ts.view.Duplicates().ForgetCandidates(ts.broker.LogTime()) {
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
	if ts.forgetting > 0 || ts.now < ts.shrinkAt || ts.work.Full(work.Timers) {
		return
	}
	const looksPerCall = 8
	for range shrinkLooks / looksPerCall {
		var found bool
		ts.shrinkCursor, found = ts.view.Duplicates().NextToShrink(ts.shrinkCursor, looksPerCall, ts.broker.LogTime(), &ts.proposal)
		if found && ts.propose(Ref{}) == wire.CodeOK { // after a refusal, the next pass finds the window again
			ts.forgetting++
		}
		if ts.shrinkCursor == 0 {
			ts.shrinkAt = ts.now.Add(shrinkPause)
			return
		}
	}
}

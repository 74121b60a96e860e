package session

import (
	"hash/crc32"

	"github.com/mortarmq/mortarmq/node/format"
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
	if r.c.user == nil || m.ProducerID == 0 || ts.view.Settings().Version < format.VersionFourth {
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

package replica

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a follower rejects an Append that no correct leader sends, says why,
// and keeps its log.
func TestRejectedAppends(t *testing.T) {
	log := logOf(1, 2, 2) // two entries are committed
	next := func(epoch op.Epoch, at op.LogMillis, ops ...op.Op) Message {
		return log.with(epoch, at, ops...).append(1, 7, 3, 0)
	}
	damaged := func(damage func(raw []byte) []byte) Message {
		m := next(7, 1, op.Op{Kind: op.KindPublish, Value: []byte("text")})
		m.Entries[0] = damage(m.Entries[0])
		return m
	}
	after := func(h history) Message {
		m := h.append(1, 7, h.end().Number-1, 0)
		m.Prev = log.end()
		return m
	}
	shortHeader := damaged(func(raw []byte) []byte { return raw[:op.HeaderSize-1] })
	_, errHeader := op.DecodeHeader(shortHeader.Entries[0])
	for name, tt := range map[string]struct {
		m    Message
		want error
	}{
		"a second leader":             {log.append(2, 7, 3, 0), ErrMessage},
		"after another applied entry": {logOf(1, 7).append(1, 7, 2, 0), ErrDivergent},
		"replaces a committed entry":  {logOf(1, 7).append(1, 7, 1, 0), ErrDivergent},
		"replaces the leader's entry": {logOf(1, 2, 7).append(1, 7, 2, 0), ErrMessage},
		"the epoch falls":             {next(1, 1, publish), ErrMessage},
		"log time falls":              {next(7, 0, publish), ErrMessage},
		"an entry of a later epoch":   {next(8, 1, publish), ErrMessage},
		"a broken chain of hashes":    {after(logOf(1, 1, 1, 7)), ErrMessage},
		"a skipped number":            {after(append(logOf(1), log...).with(7, 1, publish)), ErrMessage},
		"a change with another op":    {next(7, 1, changeTo(twoNodes()), publish), ErrMessage},
		"a short header":              {shortHeader, errHeader},
		"a short body":                {damaged(func(raw []byte) []byte { return slices.Clip(raw[:len(raw)-1]) }), ErrMessage},
		"a damaged body":              {damaged(func(raw []byte) []byte { return append(raw[:len(raw)-1], '!') }), ErrMessage},
	} {
		s := soloFollower(t, log, 2)
		if err := s.Receive(s.now, &tt.m); !errors.Is(err, tt.want) || s.last != log.end() {
			t.Errorf("%s: error %v, want %v; the log ends at %d", name, err, tt.want, s.Last())
		}
	}
}

// Goal: an Append that repeats old entries takes nothing back.
func TestRepeatedAppend(t *testing.T) {
	log := logOf(7, 7, 7, 7)
	s := soloFollower(t, log[:2], 2)
	s.receive(log.append(1, 7, 2, 3))
	s.receive(log[:1].append(1, 7, 0, 0))
	s.receive(log[:2].append(1, 7, 0, 0))
	s.sync()
	s.require(s.Commit() == 3 && s.sent[len(s.sent)-1].flushed() == log.end(), "it commits entry 3, and reports entry 4")
}

// Goal: after a truncation, a node judges candidates by its new last entry.
func TestVoteAfterTruncation(t *testing.T) {
	s := soloFollower(t, logOf(1, 2, 7), 1)
	s.follow(logOf(1, 2, 8).append(2, 8, 2, 1))
	s.require(s.Last() == 2, "entry 3 is dropped")
	s.require(!s.grants(logOf(1, 1, 1).message(KindVote, 1, 13)), "a log without entry 2 is behind")
	s.require(s.grants(logOf(1, 2).message(KindVote, 1, 13)), "a log with entry 2 is not")
}

// Goal: entries that never went to the disk are dropped without a write.
func TestTruncationInMemory(t *testing.T) {
	s := soloFollower(t, logOf(7), 0)
	s.receive(logOf(7, 7).append(1, 7, 1, 0))
	s.receive(logOf(7, 7, 7).append(1, 7, 2, 0)) // waits for the write of entry 2
	log := logOf(7, 7, 8)
	for range 2 { // first the promise completes, and then that write
		s.receive(log.append(2, 8, 2, 0))
		s.completeRequest()
		s.endTurn()
	}
	s.require(!s.disk.cutting && len(s.sent) == 1 && s.sent[0].wantsResend(), "it only asks for the entries again")
	s.follow(log.append(2, 8, 2, 0))
	s.require(s.disk.has(log.end()), "it writes the new entry 3")
}

// Goal: a node asks for one truncation, also if the Log takes further requests
// before it has reported the end of the first.
func TestOneTruncation(t *testing.T) {
	s := soloFollower(t, logOf(1, 7), 0)
	s.follow(logOf(1, 8).append(2, 8, 2, 0))
	s.receive(logOf(1, 8).append(2, 8, 1, 0))
	s.require(s.disk.cutting, "it truncates")
	s.disk.cutting = false
	s.endTurn()
	s.require(!s.disk.cutting, "it waits for OnTruncated")
}

// Goal: the commit point of an earlier leader does not apply to the entries of
// the next one, until they are compared.
func TestCommitOfEarlierLeader(t *testing.T) {
	s := soloFollower(t, logOf(7), 1)
	s.receive(logOf(7, 7).append(1, 7, 1, 2))
	s.follow(logOf(7, 7, 8).append(2, 8, 3, 0))
	s.require(s.flushed == 2 && s.Commit() == 1, "entry 2 waits for the new leader")
}

// Goal: a node that has begun a pre-vote follows again when its leader returns.
func TestLeaderReturns(t *testing.T) {
	s := soloFollower(t, logOf(7), 1)
	s.expireTimer()
	s.receive(logOf(7).append(1, 7, 1, 1))
	s.receive(Message{Kind: KindPreVoted, From: 2, Epoch: 7, Yes: true})
	s.require(s.Epoch() == 7, "a late pre-vote starts no campaign")
}

// Goal: a follower with a slow disk does not look dead to its leader.
func TestResponsesWithSlowDisk(t *testing.T) {
	log := logOf(7, 7, 7, 7, 7)
	s := soloFollower(t, log[:1], 0)
	s.receive(log[:2].append(1, 7, 1, 0))
	s.tick(s.heartbeat())
	s.receive(log[:3].append(1, 7, 2, 0))
	s.require(s.hasSent(KindPreVoted), "it sends a keepalive while it writes entries")
	s.receive(log[:3].append(1, 7, 3, 0))
	s.require(s.hasSent(KindAppended), "it responds to a heartbeat")
	s.receive(log.append(1, 7, 4, 0))
	s.require(s.hasSent(KindAppended), "it reports a gap")
	s.receive(log.append(2, 8, 5, 0))
	s.tick(s.heartbeat())
	s.receive(log.append(2, 8, 5, 0))
	s.require(s.hasSent(KindPreVoted), "it sends a keepalive while it writes a promise")
}

// Goal: a learner counts again only when it has the leader's entries on its
// disk, and no member has promised more than it.
func TestLearnerRecovers(t *testing.T) {
	log := logOf(7, 7)
	start := func(own history, promisedByThird op.Epoch) *solo {
		s := startSolo(t, 3, testLog{entries: own, promised: 7, learner: true})
		s.receive(log.message(KindPreVoted, 1, 7))
		s.receive(log.message(KindPreVoted, 2, promisedByThird))
		return s
	}
	s := start(nil, 7)
	s.expireTimer()
	s.require(s.learner, "it needs a leader")
	s.receive(log.append(1, 7, 0, 0))
	s.expireTimer()
	s.require(s.learner, "entries in memory are not enough")
	s.completeRequest()
	s.require(!s.learner && !s.Votes(), "it has recovered, and writes its flag")
	s.sync()
	s.require(s.Votes() && s.NextDeadline() >= s.now.Add(lease), "it votes, and has a voter's timer")

	demand := withLearnerFlag(log.append(1, 7, 2, 0))
	s.receive(demand)
	s.require(!s.Votes() && s.NextDeadline() <= s.now.Add(s.heartbeat()), "the leader can make it a learner again")
	s.sync()
	s.receive(demand)
	s.require(s.disk.vote == nil, "it writes the flag once")

	s = start(logOf(1, 1), 7)
	s.receive(log.append(1, 7, 2, 0))
	s.expireTimer()
	s.require(s.learner, "the entries of another leader are not enough")

	s = start(nil, 8)
	s.follow(log.append(1, 7, 0, 0))
	s.require(s.learner && s.flushed == 2, "it follows, but may have forgotten a vote in epoch 8")
}

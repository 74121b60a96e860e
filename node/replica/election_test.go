package replica

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: only a voter's yes in the candidate's own epoch elects it.
func TestVotesThatDoNotElect(t *testing.T) {
	s := startSolo(t, 3, testLog{})
	s.expireTimer()
	s.receive(Message{Kind: KindPreVoted, From: 1, Yes: true, Learner: true})
	s.require(s.Epoch() == 0, "a learner's pre-vote does not count")
	s.receive(Message{Kind: KindPreVoted, From: 1, Yes: true, Epoch: 6})
	s.require(s.Epoch() == 12, "it skips an epoch that it may have led and forgotten")
	s.sync()
	for name, m := range map[string]Message{
		"a refusal":                  {Kind: KindVoted, From: 1, Epoch: 12},
		"a pre-vote":                 {Kind: KindPreVoted, From: 1, Epoch: 12, Yes: true},
		"a vote of an earlier epoch": {Kind: KindVoted, From: 1, Epoch: 6, Yes: true},
		"a learner's vote":           {Kind: KindVoted, From: 1, Epoch: 12, Yes: true, Learner: true},
	} {
		s.receive(m)
		s.require(!s.Leads(), name+" does not elect")
	}
	s.receive(Message{Kind: KindVoted, From: 1, Epoch: 12, Yes: true})
	s.require(s.Leads(), "a valid vote elects")
}

// Goal: a node supports one candidate in an epoch. There can be two, if one is
// a removed voter whose epochs another node has got.
func TestOneVoteInAnEpoch(t *testing.T) {
	request := func(from int, epoch op.Epoch) Message { return logOf(1).message(KindVote, from, epoch) }
	s := startSolo(t, 3, testLog{})
	s.require(s.grants(request(1, 7)), "the first candidate gets the vote")
	s.require(!s.grants(request(2, 7)), "the second does not")
	s.receive(request(1, 7))
	s.require(s.hasSent(KindVoted) && s.disk.vote == nil, "a repeated request needs no write")

	s.promise(8)
	s.sync()
	s.require(s.grants(request(2, 8)), "a promise that was no vote leaves the choice open")
	s.require(!s.grants(request(1, 8)), "it leaves it open only once")

	s = soloCandidate(t, 3)
	s.require(!s.grants(request(1, 6)), "a candidate has voted for itself")

	s = soloFollower(t, logOf(1), 0)
	s.require(!s.grants(request(2, 7)), "an epoch that has a leader has no election")
}

// Goal: a node votes only for a log that is not behind its own (invariant 2).
func TestVoteComparesLogs(t *testing.T) {
	for name, tt := range map[string]struct {
		log     history
		granted bool
	}{
		"equal":                       {logOf(1, 2, 2), true},
		"shorter":                     {logOf(1, 2), false},
		"shorter, of a later epoch":   {logOf(7), true},
		"longer, of an earlier epoch": {logOf(1, 1, 1, 1), false},
	} {
		if got := soloFollower(t, logOf(1, 2, 2), 0).grants(tt.log.message(KindVote, 2, 8)); got != tt.granted {
			t.Errorf("%s: granted is %v", name, got)
		}
	}
}

// Goal: a learner takes no part in elections.
func TestLearnerInElections(t *testing.T) {
	preVote := Message{Kind: KindPreVote, From: 1}
	s := startSolo(t, 3, testLog{learner: true})
	s.require(!s.grants(preVote), "a learner grants no pre-vote")
	s.require(!s.grants(Message{Kind: KindVote, From: 1, Epoch: 1}) && s.Epoch() == 0, "a learner promises a candidate nothing")

	s = startSolo(t, 3, testLog{})
	s.require(s.grants(preVote) && !s.grants(withLearnerFlag(preVote)), "a learner gets no pre-vote")
}

// Goal: a vote waits for its own promise, and not for an earlier one that was
// still being written (invariant 1).
func TestVoteWaitsForItsPromise(t *testing.T) {
	s := startSolo(t, 3, testLog{})
	s.receive(Message{Kind: KindVote, From: 1, Epoch: 1})
	s.receive(Message{Kind: KindVote, From: 2, Epoch: 2})
	s.OnVoteDurable(s.now, 1, false)
	s.expireTimer()
	s.require(len(s.sent) == 0, "it neither votes nor asks for pre-votes")
	s.receive(logOf(1).append(1, 1, 0, 0))
	s.require(len(s.sent) == 0, "a promise that is not durable deposes nobody")
	s.sync()
	s.require(len(s.sent) == 1 && s.sent[0].To == 2 && s.sent[0].Yes, "the second candidate gets the vote")
}

// Goal: a candidate keeps its epoch until another node has moved on.
func TestCandidateRetries(t *testing.T) {
	s := soloCandidate(t, 3)
	s.receive(Message{Kind: KindVoted, From: 1, Epoch: 6})
	s.expireTimer()
	s.require(s.hasSent(KindVote), "it repeats its request")
	s.receive(Message{Kind: KindVoted, From: 1, Epoch: 7})
	s.expireTimer()
	s.require(s.hasSent(KindPreVote), "it starts again")
}

// Goal: a follower gives up on its leader only after a real silence.
func TestElectionTimer(t *testing.T) {
	s := soloFollower(t, logOf(7), 0)
	s.tick(lease / 2)
	s.require(!s.hasSent(KindPreVote), "it waits for its timer")
	s.tick(10 * lease)
	s.require(!s.hasSent(KindPreVote), "it waits again after its own pause")
	s.expireTimer()
	s.require(s.hasSent(KindPreVote), "it waits again only once")
}

// Goal: a leader that hears no majority steps down after four leases.
func TestLeaderAlone(t *testing.T) {
	s := soloLeader(t, 3)
	s.tick(3 * lease)
	s.require(s.Leads() && !s.Quorate(s.now), "it leads without a lease")
	s.tick(2 * lease)
	s.require(!s.Leads(), "it has stepped down")
}

// Goal: a halted node does nothing (invariant 8), and epochs never wrap around.
func TestHalt(t *testing.T) {
	s := startSolo(t, 3, testLog{})
	s.receive(Message{Kind: KindVote, From: 1, Epoch: 1})
	s.Halt()
	s.sync()
	s.require(len(s.sent) == 0 && s.NextDeadline() == clock.Never, "it sends no vote, and has no timer")

	s = startSolo(t, 1, testLog{promised: op.EpochMax - 1})
	s.expireTimer()
	s.sync()
	s.require(s.Serving() && s.Epoch() == op.EpochMax, "a single node leads the last epoch")
	s.EndEpoch()
	s.endTurn()
	s.require(s.Ended(), "it halts after that")
}

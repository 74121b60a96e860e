package replica

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// restartedSolo returns one of three voters that has restarted with log.
func restartedSolo(t *testing.T, log history) *solo {
	return startSolo(t, 3, testLog{entries: log, promised: 7})
}

// Goal: a restarted node neither votes, follows nor campaigns while the third
// node may have entries that it has lost (invariant 12).
func TestVeto(t *testing.T) {
	log := logOf(1, 2)
	says := func(m Message) func(*solo) { return func(s *solo) { s.receive(m) } }
	report := func(h history) Message { return h.message(KindPreVoted, 2, 7) }
	thirds := map[string]struct {
		act    func(*solo)
		vetoes bool
	}{
		"is silent":                            {func(s *solo) { s.now = s.now.Add(lease - 1) }, true},
		"was silent for the whole wait":        {func(s *solo) { s.now = s.now.Add(lease) }, false},
		"was given up":                         {func(s *solo) { s.GiveUpOn(2) }, false},
		"has the same log":                     {says(report(log)), false},
		"has a longer log":                     {says(report(logOf(1, 2, 2))), true},
		"has a shorter log of a later epoch":   {says(report(logOf(7))), true},
		"has a longer log of an earlier epoch": {says(report(logOf(1, 1, 1))), false},
		"is a learner":                         {says(withLearnerFlag(report(logOf(7)))), false},
		"calls this node a learner":            {says(withLearnerFlag(logOf(1, 2, 2).append(2, 2, 3, 0))), true},
	}
	actions := map[string]func(*solo) bool{
		"votes": func(s *solo) bool { return s.grants(log.message(KindVote, 1, 13)) },
		"follows": func(s *solo) bool {
			s.receive(log.append(1, 7, 2, 0))
			return s.leader == 1
		},
		"campaigns": func(s *solo) bool {
			s.preVote(s.now)
			s.receive(Message{Kind: KindPreVoted, From: 1, Epoch: 7, Yes: true})
			return s.role == roleCandidate
		},
	}
	for name, third := range thirds {
		for action, does := range actions {
			s := restartedSolo(t, log)
			third.act(s)
			if got := does(s); got == third.vetoes {
				t.Errorf("the third node %s, and this one %s: %v", name, action, got)
			}
		}
	}
}

// Goal: the partner of a restarted node waits for the third too, but for at
// most a lease.
func TestVetoAtPartner(t *testing.T) {
	request := Message{Kind: KindVote, From: 1, Epoch: 1, Restarted: true}
	for _, wait := range []clock.Duration{lease / 2, clock.Hour} {
		s := startSolo(t, 3, testLog{})
		s.config.RestartWait = wait
		s.now = s.now.Add(min(wait, lease) - 1)
		s.require(!s.grants(request), "it waits")
		s.now++
		s.require(s.grants(request), "the wait has ended")
	}
}

// Goal: the veto is checked once for each epoch that a node begins to follow.
func TestVetoWhileCatchingUp(t *testing.T) {
	log := logOf(7, 7, 7)
	s := restartedSolo(t, log[:1])
	s.receive(log.message(KindPreVoted, 2, 7))
	s.receive(log.append(1, 7, 3, 0))
	s.receive(logOf(7, 8).message(KindPreVoted, 2, 8))
	s.receive(log.append(1, 7, 3, 0))
	s.require(s.restarted && s.hasSent(KindAppended), "it keeps its leader")
	_, waits := s.Awaited(s.now)
	s.reconnect(2)
	s.endTurn()
	s.require(!waits && !s.hasSent(KindPreVote), "it waits for nobody")
	s.receive(log.append(1, 13, 3, 0))
	s.require(s.Epoch() == 7, "the same leader is vetoed in its next epoch")
}

// Goal: only a restarted voter distrusts its disk (invariants 12 and 16).
func TestForgottenVote(t *testing.T) {
	laterEpoch, heartbeat := Message{Kind: KindPreVoted, From: 2, Epoch: 8}, logOf(7).append(1, 7, 1, 0)
	s := restartedSolo(t, nil)
	s.expireTimer()
	s.receive(laterEpoch)
	s.follow(heartbeat)
	s.require(s.disk.promised == 8 && s.role == roleFollower && s.leader == nobody, "it promises the epoch that it has heard of")

	s = startSolo(t, 3, testLog{})
	s.receive(laterEpoch)
	s.follow(heartbeat)
	s.require(s.leader == 1 && !s.restarted, "a node that has not restarted follows")

	s = startSolo(t, 3, testLog{promised: 7, learner: true})
	s.require(len(s.sent) == 0, "a learner sends no probes at its start")
	s.follow(heartbeat)
	s.require(s.leader == 1, "a learner follows without the third")
}

// Goal: the status names the third node only if nothing else prevents an
// election.
func TestAwaited(t *testing.T) {
	s := restartedSolo(t, logOf(1, 1))
	awaits := func(want int, when string) {
		t.Helper()
		if got, ok := s.Awaited(s.now); got != want || ok != (want != nobody) {
			t.Errorf("%s: it awaits %d, want %d", when, got, want)
		}
	}
	report := func(from, entries int) Message { return logOf(1, 1, 1)[:entries].message(KindPreVoted, from, 7) }
	awaits(nobody, "alone")
	s.receive(withLearnerFlag(report(1, 1)))
	awaits(nobody, "with a learner")
	s.receive(report(1, 1))
	awaits(2, "with a voter")
	s.receive(report(2, 2))
	s.OnPeer(s.now, 2, false)
	awaits(nobody, "the third left with the same log")
	s.receive(report(2, 3))
	awaits(2, "the third left with the best log")
	s.receive(report(1, 3))
	awaits(nobody, "the second has that log too")

	s = soloFollower(t, logOf(7), 0)
	awaits(nobody, "without a restart")
}

// Goal: the commit point that recovery has found does not fall (invariant 3),
// although a new leader may know only a lower one.
func TestCommitAfterRestart(t *testing.T) {
	log := logOf(1, 1, 7)
	s := restartedSolo(t, log[:2])
	s.SetApplied(s.last, &s.lastHeader)
	s.GiveUpOn(2)
	s.follow(log.append(1, 7, 2, 1))
	s.require(s.flushed == 3 && s.Commit() == 2, "entry 2 stays committed")
}

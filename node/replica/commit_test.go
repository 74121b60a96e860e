package replica

import "testing"

// Goal: only a voter's flush of this leader's entry, in this epoch, commits it.
func TestFlushesThatDoNotCommit(t *testing.T) {
	for name, spoil := range map[string]func(*Message){
		"earlier epoch":  func(m *Message) { m.Epoch-- },
		"learner":        func(m *Message) { m.Learner = true },
		"another entry":  func(m *Message) { m.Prev.Hash[0]++ },
		"beyond the log": func(m *Message) { m.Prev.Number++ },
	} {
		t.Run(name, func(t *testing.T) {
			s := soloLeader(t, 3)
			m := s.flushReport(1, 1)
			spoil(&m)
			s.receive(m)
			s.receive(s.flushReport(1, 0))
			s.require(s.Commit() == 0, "the report does not count, now or later")
			s.receive(s.flushReport(1, 1))
			s.require(s.Commit() == 1, "a valid report commits")
		})
	}
}

// Goal: a node that does not lead ignores the responses to its old Appends.
func TestLateFlushReports(t *testing.T) {
	s := soloLeader(t, 3)
	s.StepDown(s.now)
	s.receive(s.flushReport(1, 1))
	s.require(s.Commit() == 0, "a former leader commits nothing")

	s = soloFollower(t, logOf(7), 0)
	s.receive(Message{Kind: KindAppended, From: 2, Epoch: 8})
	s.require(s.leader == 1, "a follower keeps its leader")
}

// Goal: a flush that a follower has lost counts again only when it is repeated.
// With five voters, the loss can show before the entry is committed.
func TestLostFlush(t *testing.T) {
	s := soloLeader(t, 5)
	s.receive(s.flushReport(1, 1))
	s.reconnect(1)
	s.receive(s.flushReport(1, 0))
	s.require(s.Progress(1) == Progress{Flushed: 1, Lied: true}, "the leader reports the loss")
	s.receive(s.flushReport(2, 1))
	s.require(s.Commit() == 0, "two of five do not commit")
	s.receive(withLearnerFlag(s.flushReport(1, 0)))
	s.require(s.Followers() == 3, "a learner does not count")
	s.receive(s.flushReport(1, 0))
	s.require(s.Commit() == 0, "a former learner counts from zero")
	s.receive(s.flushReport(1, 1))
	s.require(s.Commit() == 1, "three of five commit")
}

// Goal: a flush counts as lost also if the follower returns with as many
// entries of an earlier leader.
func TestFlushReplacedByOldCopy(t *testing.T) {
	s := soloLeader(t, 5)
	s.receive(s.flushReport(1, 1))
	s.reconnect(1)
	s.receive(logOf(1).message(KindAppended, 1, s.Epoch()))
	s.receive(s.flushReport(2, 1))
	s.require(s.Progress(1).Lied && s.Commit() == 0, "two of five do not commit")
}

// Goal: a node that is elected while it truncates its log does not take the
// dropped entries for flushed ones of its own epoch.
func TestElectedWhileTruncating(t *testing.T) {
	s := soloFollower(t, logOf(1, 7, 7), 0)
	s.follow(logOf(1, 8).append(2, 8, 2, 0))
	s.receive(logOf(1, 8).append(2, 8, 1, 0))
	s.campaign(s.now)
	s.completeRequest()
	s.receive(Message{Kind: KindVoted, From: 1, Epoch: 12, Yes: true})
	s.receive(s.flushReport(1, 1))
	s.tick(lease / 2)
	s.require(s.Leads() && s.disk.cutting && s.Last() == 1 && s.Commit() == 0, "it leads, and waits for its disk")
	s.sync()
	s.receive(s.flushReport(1, 2))
	s.require(s.Serving() && s.Commit() == 2, "its epoch begins at entry 2")
}

// Goal: every node keeps the entries that a member has not applied, and only
// those.
func TestKeepFrom(t *testing.T) {
	c := grownCluster(t, 1, 3, 0)
	c.settle(lease)
	want := c.nodes[2].r.Applied() + 1
	c.cutOff(2)
	c.propose(0, 1)
	c.settle(lease)
	for i, n := range c.nodes[:2] {
		if got := n.r.KeepFrom(); got != want {
			t.Errorf("node %d keeps the entries from %d, want %d", i, got, want)
		}
	}
}

package replica

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// solo is node 0 alone, and the test plays all other nodes. So it can test a
// rule that matters only after a rare order of messages, or that another rule
// usually covers. Node i owns the epochs i, i+6 and so on.
type solo struct {
	*Replica
	t    failer
	disk *testLog
	now  clock.Instant
	sent []Message // since the last call of receive
}

// startSolo starts a node from a disk, and connects it to all other voters.
func startSolo(t failer, voters int, disk testLog) *solo {
	disk.entries = slices.Clone(disk.entries)
	s := &solo{Replica: New(Config{Nodes: voters, EpochStart: op.Op{Kind: op.KindEpochStart}}, &disk), t: t, disk: &disk, now: 1}
	for i := range disk.entries {
		e := disk.entries[i].entry()
		s.Restore(&e)
	}
	s.Start(s.now, disk.promised, disk.learner)
	for i := 1; i < voters; i++ {
		s.OnPeer(s.now, i, true)
	}
	s.endTurn()
	return s
}

// soloFollower returns one of three voters that has flushed log, and follows
// node 1 in epoch 7.
func soloFollower(t failer, log history, commit op.Number) *solo {
	s := startSolo(t, 3, testLog{})
	s.follow(log.append(1, 7, 0, commit))
	return s
}

// soloCandidate returns a voter that has asked for votes in epoch 6.
func soloCandidate(t failer, voters int) *solo {
	s := startSolo(t, voters, testLog{})
	s.campaign(s.now)
	s.sync()
	return s
}

// soloLeader returns the leader of epoch 6. Only it has flushed entry 1.
func soloLeader(t failer, voters int) *solo {
	s := soloCandidate(t, voters)
	for i := 1; i < voters; i++ {
		s.receive(Message{Kind: KindVoted, From: i, Epoch: 6, Yes: true})
	}
	s.sync()
	return s
}

// require fails the test unless a rule holds.
func (s *solo) require(holds bool, rule string) {
	s.t.Helper()
	if !holds {
		s.t.Fatalf("expected: %s", rule)
	}
}

func (s *solo) endTurn() {
	for _, ok := s.NextCommitted(); ok; _, ok = s.NextCommitted() {
	}
	s.Flush(s.now)
	s.sent = append(s.sent, s.TakeMessages()...)
}

func (s *solo) receive(m Message) {
	s.t.Helper()
	s.sent = nil
	if err := s.Receive(s.now, &m); err != nil {
		s.t.Fatalf("%s: %v", describe(&m), err)
	}
	s.endTurn()
}

// follow delivers an Append twice, because a node drops the entries while it
// writes its promise.
func (s *solo) follow(m Message) {
	s.t.Helper()
	for range 2 {
		s.receive(m)
		s.sync()
	}
}

// sync completes all requests of the disk.
func (s *solo) sync() {
	for s.completeRequest() {
		s.endTurn()
	}
}

func (s *solo) completeRequest() bool {
	switch l := s.disk; {
	case l.vote != nil:
		l.writeVote()
		s.OnVoteDurable(s.now, l.promised, l.learner)
	case l.batch != nil:
		l.write(l.batch.Entries())
		l.batch = nil
		s.OnFlushed(s.now, op.Number(len(l.entries)))
	case l.cutting:
		l.entries, l.cutting = l.entries[:l.cutTo], false
		s.OnTruncated()
	case l.reading:
		l.reading = false
		s.OnJournalRead(s.now, l.readFrom, l.read, true)
	default:
		return false
	}
	return true
}

func (s *solo) tick(d clock.Duration) {
	s.now = s.now.Add(d)
	s.Tick(s.now)
	s.endTurn()
}

func (s *solo) expireTimer() { s.tick(s.NextDeadline().Sub(s.now)) }

func (s *solo) reconnect(i int) {
	s.OnPeer(s.now, i, false)
	s.OnPeer(s.now, i, true)
}

func (s *solo) hasSent(kind Kind) bool {
	return slices.ContainsFunc(s.sent, func(m Message) bool { return m.Kind == kind })
}

// grants reports whether the node says yes to a request for a vote or pre-vote.
func (s *solo) grants(request Message) bool {
	s.receive(request)
	s.sync()
	return slices.ContainsFunc(s.sent, func(m Message) bool { return m.Yes && (m.Kind == KindVoted || m.Kind == KindPreVoted) })
}

// flushReport returns the response of a follower that has flushed the first n
// entries of this node.
func (s *solo) flushReport(from, n int) Message {
	m := history(s.disk.entries[:n]).message(KindAppended, from, s.Epoch())
	m.Prev = m.Last
	return m
}

// history is the log of a node that the test plays.
type history []logEntry

var publish = op.Op{Kind: op.KindPublish}

// logOf returns a log with an entry for each epoch. Logs that begin with the
// same epochs begin with the same entries.
func logOf(epochs ...op.Epoch) (h history) {
	for _, epoch := range epochs {
		h = h.with(epoch, 1, publish)
	}
	return h
}

// with returns a copy of h that has one more entry.
func (h history) with(epoch op.Epoch, at op.LogMillis, ops ...op.Op) history {
	var b op.Builder
	for i := range ops {
		b.Add(&ops[i])
	}
	_, hash := b.Seal(op.Header{Number: h.end().Number + 1, Epoch: epoch, PrevHash: h.end().Hash, LogTime: at})
	return append(slices.Clip(h), logEntry{b.EntryBytes(0), hash})
}

func (h history) end() Position {
	if len(h) == 0 {
		return Position{}
	}
	return Position{op.Number(len(h)), h[len(h)-1].hash}
}

// message returns a message of a node that has this log.
func (h history) message(kind Kind, from int, epoch op.Epoch) Message {
	m := Message{Kind: kind, From: from, Epoch: epoch, Last: h.end()}
	if len(h) > 0 {
		m.LastEpoch = h[len(h)-1].entry().Header.Epoch
	}
	return m
}

// append returns an Append with the entries above prev.
func (h history) append(from int, epoch op.Epoch, prev, commit op.Number) Message {
	m := h.message(KindAppend, from, epoch)
	m.Prev, m.Commit.Number = h[:prev].end(), commit
	for _, e := range h[prev:] {
		m.Entries = append(m.Entries, e.raw)
	}
	return m
}

func withLearnerFlag(m Message) Message {
	m.Learner = true
	return m
}

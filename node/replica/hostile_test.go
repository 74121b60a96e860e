package replica

import (
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: whatever the other nodes say, a replica neither panics nor asks its Log
// for anything that breaks the log. An error closes the connection.
func TestHostilePeers(t *testing.T) {
	rapid.Check(t, hostileCase)
}

// chance draws true once in n times.
func chance(t *rapid.T, n int, label string) bool { return rapid.IntRange(1, n).Draw(t, label) == n }

// hostileCase checks no agreement: liars can make a node commit what they like.
func hostileCase(t *rapid.T) {
	s := startSolo(t, 3, testLog{learner: rapid.Bool().Draw(t, "learner")})
	for range rapid.SampledFrom([]int{5, 50, 200}).Draw(t, "steps") {
		switch rapid.IntRange(0, 8).Draw(t, "what") {
		case 0:
			s.tick(lease / 5)
		case 1:
			s.Propose(&op.Op{Kind: op.KindPublish, Value: make([]byte, 10)})
		case 2, 3:
			s.sync()
		default:
			m := drawMessage(t, s.Replica, s.disk)
			if s.Receive(s.now, &m) != nil {
				s.reconnect(m.From)
			}
		}
		s.endTurn()
	}
	for _, m := range s.sent {
		m.Put(make([]byte, HeaderSize))
	}
}

var kinds = []Kind{
	KindAppend, KindAppend, KindAppend, KindAppend, KindAppended, KindAppended, KindAppended,
	KindVoted, KindPreVoted, KindVote, KindPreVote, KindCampaign,
}

// drawMessage draws a message that is partly right: numbers near the end of the
// log, hashes that are there, entries that follow.
func drawMessage(t *rapid.T, r *Replica, l *testLog) Message {
	position := func() (p Position) {
		p.Number = op.Number(rapid.SampledFrom([]int{0, 1, 2, 3, len(l.entries), len(l.entries) + 1, -1}).Draw(t, "number"))
		if n := int(p.Number); n > 0 && n <= len(l.entries) && !chance(t, 5, "wrong hash") {
			p.Hash = l.entries[n-1].hash
		}
		return p
	}
	from := int(r.promised) % 3
	if from == 0 || chance(t, 6, "another") {
		from = rapid.IntRange(1, 2).Draw(t, "from")
	}
	m := Message{
		Kind: rapid.SampledFrom(kinds).Draw(t, "kind"), From: from,
		Yes: rapid.Bool().Draw(t, "yes"), Learner: chance(t, 5, "learner"),
		Last: position(), Prev: position(), Commit: position(),
	}
	m.Epoch = r.promised + rapid.SampledFrom([]op.Epoch{0, 0, 0, 0, 0, 0, 1, 2}).Draw(t, "epoch")
	m.LastEpoch = m.Epoch
	if m.Kind != KindAppend || m.Epoch == 0 {
		return m
	}
	for int(m.Epoch)%3 != from && !chance(t, 20, "not the owner") {
		m.Epoch++
	}
	if rapid.Bool().Draw(t, "entries") {
		var b op.Builder
		for range rapid.IntRange(1, 3).Draw(t, "ops") {
			b.Add(&op.Op{Kind: op.KindPublish, Value: make([]byte, rapid.SampledFrom([]int{1, 1, 1, 1, 1, 1, 1 << 20}).Draw(t, "size"))})
		}
		b.Seal(op.Header{Number: m.Prev.Number + 1, Epoch: max(1, m.Epoch-1), PrevHash: m.Prev.Hash, Commit: 0, LogTime: 1})
		for i := range b.Entries() {
			m.Entries = append(m.Entries, append([]byte(nil), b.EntryBytes(i)...))
		}
		if e := m.Entries[0]; chance(t, 5, "broken") {
			e[rapid.IntRange(0, len(e)-1).Draw(t, "byte")]++
		}
	}
	return m
}

// Goal: a leader that sends and never commits does not fill a follower's
// memory.
func TestReceivedIsBounded(t *testing.T) {
	s := soloFollower(t, nil, 0)
	s.limits.received = 10000
	var log history
	for prev := range op.Number(100) {
		log = log.with(7, 1, op.Op{Kind: op.KindPublish, Value: make([]byte, 1000)})
		if err := s.Receive(s.now, new(log.append(1, 7, prev, 0))); err != nil {
			if bytes := s.Pending(); bytes < 10000 || bytes > 12000 {
				t.Fatalf("refused at %d bytes", bytes)
			}
			return
		}
		s.endTurn()
		s.sync()
	}
	t.Fatal("never refused")
}

// Goal: bytes that are no message are an error, and what decodes is encoded the
// same.
func FuzzDecode(f *testing.F) {
	m := Message{Kind: KindAppend, Epoch: 3, Yes: true, Last: Position{Number: 7}, LastEpoch: 3}
	b := make([]byte, HeaderSize+5)
	m.Put(b)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		var m Message
		if m.Decode(b, 1, 0) != nil {
			return
		}
		again := make([]byte, HeaderSize)
		m.Put(again)
		if string(again) != string(b[:HeaderSize]) {
			t.Fatalf("%x became %x", b, again)
		}
	})
}

// Goal: a follower that has applied more than a later leader has reports the
// divergence at once. It looked like one without any lag.
func TestLeaderWithShorterLog(t *testing.T) {
	c := newCluster(t, 3, 1, usual)
	c.settle(lease)
	l := c.leader()
	c.propose(l, 1)
	c.settle(lease)
	f := (l + 1) % 3
	r := c.nodes[f].r
	m := Message{Kind: KindAppend, From: l, To: f, Epoch: r.Epoch() + 3, Last: Position{Number: 1}}
	if err := r.Receive(c.now, &m); err != nil {
		t.Fatal(err)
	}
	r.OnVoteDurable(c.now, m.Epoch, false)
	if err := r.Receive(c.now, &m); err != ErrDivergent {
		t.Fatal(err)
	}
}

//go:build linux

package node

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// stage is a node on a nullDisk with many clients, which does what
// BenchmarkTurns measures. Its disk keeps nothing, so all records stay in
// memory.
type stage struct {
	t       testing.TB
	node    *Node
	disk    *nullDisk
	now     clock.Reading
	in      []Input
	out     Effects
	actors  map[net.ConnID]*actor
	lastID  net.ConnID
	answers int // to queries
	asked   uint64
	turns   *turnLog // nil while nothing is measured
}

// actor is a client: it confirms what is revoked from it, and gives back the
// credit that it takes.
type actor struct {
	s       *stage
	id      net.ConnID
	reader  wire.FrameReader
	results int // OK and ERR
	errs    int
	last    []byte // the result of the last OK
	sub     wire.SubResult
	epochs  map[uint16]uint64 // of the partitions that it owns
	notice  wire.Notice       // the last one
	taken   wire.Credit
	keeps   bool
	kept    []wire.Msg // if keeps is set
	got     int        // MSGs since the last PULL
}

func newStage(t testing.TB, changes ...func(*Config)) *stage {
	c := Config{
		NewClusterID: [16]byte{1},
		Settings:     op.Settings{DeliveryMaxAttempts: 1},
		Session:      session.Config{MaxConnections: 100_000, GroupsMaxBytes: 8 << 30, MaxPartitions: 1 << 20},
		Store:        store.Options{NodeID: 1, TailBytesMax: 8 << 30, JournalCapBytes: 8 << 30},
	}
	for _, change := range changes {
		change(&c)
	}
	n, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	s := &stage{t: t, node: n, disk: newNullDisk(), now: clock.Reading{Mono: 1, Wall: 1_700_000_000_000}, actors: map[net.ConnID]*actor{}}
	s.until("serving", n.Serving)
	return s
}

// turn runs one turn, executes its effects, and lets 200 µs pass, or less while
// a state is built, so that no client falls silent meanwhile.
func (s *stage) turn() {
	s.now.Mono += clock.Instant(10 * clock.Microsecond)
	if s.turns != nil {
		s.now.Mono += clock.Instant(190 * clock.Microsecond)
	}
	s.now.Wall = 1_700_000_000_000 + clock.WallMillis(s.now.Mono/clock.Instant(clock.Millisecond))
	s.out.Reset()
	in := s.in[:min(len(s.in), net.PollEventsMax)] // as from the real network
	begun := cpuTime()
	s.node.Turn(s.now, in, &s.out)
	if s.turns != nil {
		s.turns.add(cpuTime()-begun, s.node)
	}
	s.in = s.disk.execute(s.out.Disk, s.in[len(in):])
	s.answers += len(s.out.Answers)
	for i := range s.out.Net {
		r := &s.out.Net[i]
		a := s.actors[r.Conn]
		switch {
		case a == nil:
		case r.Kind == net.RequestSend:
			a.take(r.Data)
		case r.Kind == net.RequestClose || r.Kind == net.RequestAbort:
			a.drop()
		}
	}
	if s.out.Exit != nil {
		s.t.Fatal(s.out.Exit.Reason)
	}
}

func (s *stage) until(what string, done func() bool) {
	s.t.Helper()
	for range 3_000_000 {
		if done() {
			return
		}
		s.turn()
	}
	s.t.Fatalf("%s: never", what)
}

func (s *stage) event(ev net.Event) { s.in = append(s.in, Input{Kind: InputNet, Net: ev}) }

// ask sends a query.
func (s *stage) ask(q inspect.Query) {
	s.asked++
	q.ID = s.asked
	s.in = append(s.in, Input{Kind: InputQuery, Query: q})
}

func (s *stage) connect() *actor {
	s.lastID++
	a := &actor{s: s, id: net.FirstAccepted + s.lastID, epochs: map[uint16]uint64{}}
	s.actors[a.id] = a
	s.event(net.Event{Kind: net.EventOpened, Conn: a.id})
	a.call((&wire.Connect{ProtocolVersion: wire.Version}).Append(nil))
	return a
}

func (a *actor) send(b []byte) { a.s.event(net.Event{Kind: net.EventBytes, Conn: a.id, Data: b}) }

// call sends a request and waits for its answer.
func (a *actor) call(b []byte) {
	a.s.t.Helper()
	n, errs := a.results+1, a.errs
	a.send(b)
	a.s.until("an answer", func() bool { return a.results >= n })
	if a.errs > errs {
		a.s.t.Fatalf("a request is refused: %s", a.last)
	}
}

// drop breaks the connection.
func (a *actor) drop() {
	if a.s.actors[a.id] != nil {
		delete(a.s.actors, a.id)
		a.s.event(net.Event{Kind: net.EventClosed, Conn: a.id, Cause: net.CauseReset})
	}
}

func (a *actor) take(data []byte) {
	a.reader.Feed(slices.Clone(data))
	for {
		f, ok, err := a.reader.Next()
		if err != nil {
			a.s.t.Fatal(err)
		}
		if !ok {
			return
		}
		switch f.Op {
		case wire.OpOK:
			var m wire.OK
			if err := m.Decode(f.Payload); err != nil {
				a.s.t.Fatal(err)
			}
			a.results, a.last = a.results+1, m.Result
		case wire.OpErr:
			a.results, a.errs, a.last = a.results+1, a.errs+1, f.Payload
		case wire.OpNotice:
			a.onNotice(f.Payload)
		case wire.OpMsg:
			var m wire.Msg
			if err := m.Decode(f.Payload); err != nil {
				a.s.t.Fatal(err)
			}
			if a.keeps {
				a.kept = append(a.kept, m)
			}
			a.got++
			a.taken.CreditCount++
			a.taken.CreditBytes += uint32(len(m.Value))
		}
	}
}

func (a *actor) onNotice(payload []byte) {
	m := &a.notice
	if err := m.Decode(payload); err != nil {
		a.s.t.Fatal(err)
	}
	if m.Kind == wire.NoticeAssign {
		a.epochs[m.Partition] = m.OwnershipEpoch
		return
	}
	delete(a.epochs, m.Partition)
	ack := wire.ControlAck{
		NoticeID: m.NoticeID, NoticeKind: m.Kind, GroupID: m.GroupID, MembershipEpoch: m.MembershipEpoch,
		AssignmentEpoch: m.AssignmentEpoch, OwnershipEpoch: m.OwnershipEpoch,
	}
	a.results-- // nobody waits for the answer
	a.send(ack.Append(nil))
}

// declare makes a topic.
func (a *actor) declare(name string, partitions uint16) uint16 {
	a.s.t.Helper()
	a.call((&wire.Declare{Topic: []byte(name), PartitionCount: partitions}).Append(nil))
	var d wire.DeclareResult
	if err := d.Decode(a.last); err != nil {
		a.s.t.Fatal(err)
	}
	return d.TopicID
}

// publish publishes messages to each of a topic's partitions.
func (a *actor) publish(topic, partitions uint16, messages int) {
	a.s.t.Helper()
	const batch = 500
	for p := range partitions {
		for left := messages; left > 0; left -= batch {
			var b []byte
			n := min(left, batch)
			for range n {
				b = (&wire.Pub{TopicID: topic, Partition: p, Value: []byte("sixteen bytes...")}).Append(b)
			}
			want := a.results + n
			a.send(b)
			a.s.until("the answers", func() bool { return a.results >= want })
		}
	}
}

func (a *actor) join(topic uint16, group string) {
	a.s.t.Helper()
	m := wire.Sub{Group: []byte(group), TopicID: topic, Partition: wire.PartitionAny, CreditCount: 65535, CreditBytes: 1 << 31}
	a.call(m.Append(nil))
	if err := a.sub.Decode(a.last); err != nil {
		a.s.t.Fatal(err)
	}
}

func (a *actor) owns(partitions int) {
	a.s.t.Helper()
	a.s.until("the partitions", func() bool { return len(a.epochs) == partitions })
}

// leave ends the membership, which takes a while.
func (a *actor) leave() {
	a.call((&wire.Heartbeat{SubscriptionID: a.sub.SubscriptionID, MemberID: a.sub.MemberID, State: wire.HeartbeatLeave}).Append(nil))
	clear(a.epochs)
}

// pull gives back the credit that was taken, and sends a PULL.
func (a *actor) pull(n, waitMs uint16, minBytes uint32) {
	back := a.taken
	back.SubscriptionID, back.MembershipEpoch, back.Mode = a.sub.SubscriptionID, a.notice.MembershipEpoch, wire.CreditAdd
	a.taken, a.got = wire.Credit{}, 0
	var epochs []byte
	for p := range uint16(wire.MaxPartitions) {
		if e, ok := a.epochs[p]; ok {
			epochs = binary.BigEndian.AppendUint64(epochs, e)
		}
	}
	m := wire.Pull{
		SubscriptionID: a.sub.SubscriptionID, MemberID: a.sub.MemberID, MembershipEpoch: a.notice.MembershipEpoch,
		AssignmentEpoch: a.notice.AssignmentEpoch, OwnershipEpochs: epochs, MaxMsgs: n, MaxBytes: 1 << 24, WaitMs: waitMs, MinBytes: minBytes,
	}
	a.send(m.Append(back.Append(nil)))
}

// consume takes messages and settles none.
func (a *actor) consume(n int) {
	a.s.t.Helper()
	for n > 0 {
		want := a.results + 2
		a.pull(uint16(min(n, 1000)), 1000, 1)
		a.s.until("a PULL's answer", func() bool { return a.results >= want })
		if a.got == 0 {
			a.s.t.Fatalf("%d messages do not come: %s", n, a.last)
		}
		n -= a.got
	}
}

// pulls sends a PULL, and returns what says that it is answered.
func (a *actor) pulls(n uint16, minBytes uint32) func() bool {
	want := a.results + 2
	a.pull(n, 1000, minBytes)
	return func() bool { return a.results >= want }
}

// reject gives some of the kept messages back as failed.
func (a *actor) reject(n int) {
	var b []byte
	for _, m := range a.kept[:n] {
		b = (&wire.Nack{
			SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence,
			DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: wire.NackRetry,
		}).Append(b)
	}
	if a.kept = a.kept[n:]; n > 0 {
		a.send(b)
	}
}

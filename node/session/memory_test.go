package session

import (
	"math"
	"runtime"
	"testing"
	"unsafe"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// heap returns the bytes in use after a garbage collection.
func heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// discarder ends turns and discards what is sent.
type discarder struct {
	s    *Sessions
	now  clock.Reading
	reqs []net.Request
}

func (q *discarder) turn() { q.reqs = q.s.EndTurn(q.now, q.reqs[:0]) }

// Goal: an idle connection costs less than a kilobyte in this package, also
// after a burst of requests.
func TestIdleConnections(t *testing.T) {
	const n = 10_000
	w := newWorld(Config{})
	w.lead()
	q := &discarder{s: w.s, now: w.now}
	hello := (&wire.Connect{ProtocolVersion: 1}).Append(nil)
	var pings []byte
	for range 200 {
		pings = (&wire.Ping{}).Append(pings)
	}
	before := heap()
	for id := net.ConnID(1); id <= n; id++ {
		w.s.OnEvent(q.now, &net.Event{Kind: net.EventOpened, Conn: id})
		w.s.OnEvent(q.now, &net.Event{Kind: net.EventBytes, Conn: id, Data: hello})
		if id%10 == 0 {
			w.s.OnEvent(q.now, &net.Event{Kind: net.EventBytes, Conn: id, Data: pings})
		}
		q.turn()
	}
	for range 30 {
		q.now.Mono = q.now.Mono.Add(clock.Second)
		w.s.Tick(q.now)
		q.turn()
	}
	each := (heap() - before) / n
	t.Logf("%d bytes a connection, %d of them the slot", each, unsafe.Sizeof(clientConn{}))
	if each > 1024 || w.s.Stats().Connections != n {
		t.Fatalf("%d bytes a connection", each)
	}
	runtime.KeepAlive(w)
}

// Goal: a frame whose length is declared and whose payload does not arrive
// costs no memory.
func TestDeclaredFrames(t *testing.T) {
	const n = 1000
	w := newWorld(Config{})
	w.lead()
	q := &discarder{s: w.s, now: w.now}
	hello := (&wire.Connect{ProtocolVersion: 1}).Append(nil)
	for id := net.ConnID(1); id <= n; id++ {
		w.s.OnEvent(q.now, &net.Event{Kind: net.EventOpened, Conn: id})
		w.s.OnEvent(q.now, &net.Event{Kind: net.EventBytes, Conn: id, Data: hello})
	}
	q.turn()
	before := heap()
	for id := net.ConnID(1); id <= n; id++ {
		w.s.OnEvent(q.now, &net.Event{Kind: net.EventBytes, Conn: id, Data: []byte{1, 0, 0, 0, byte(wire.OpPub)}})
	}
	q.turn()
	if grown := heap() - before; grown > 1<<20 {
		t.Fatalf("%d bytes for %d frames that are not there", grown, n)
	}
	runtime.KeepAlive(w)
}

// Goal: at most 65 536 sequences of a partition are delivered and unsettled.
// Then first deliveries wait until one of them is settled.
func TestUnsettledBound(t *testing.T) {
	testtime.Heavy(t)
	k := newConsumer(t, 1, wire.MaxUnsettled+10)
	b := &reusingBroker{world: k.world}
	k.s.broker = b
	ask := func(frame []byte) []wire.Frame {
		k.send(k.p, frame)
		k.flush(b)
		return k.p.take()
	}
	got := uint64(0)
	var last wire.Msg
	pull := func() {
		n := uint16(0)
		for _, f := range ask(k.c.pullFrame(1, command{values: map[string]string{"max": "60000", "bytes": "100000000"}})) {
			if f.Op == wire.OpMsg {
				must(last.Decode(f.Payload))
				got++
				n++
			}
		}
		m := wire.Credit{SubscriptionID: 1, MembershipEpoch: k.c.subs[1].membership, Mode: wire.CreditAdd, CreditCount: n, CreditBytes: uint32(n)}
		ask(m.Append(nil))
	}
	for range wire.MaxUnsettled/pullMessagesMax + 1 {
		pull()
	}
	if x := k.s.Explain(1, 0); got != wire.MaxUnsettled || !x.Full {
		t.Fatalf("%d were delivered, full %v", got, x.Full)
	}
	// However large the next message is, no credit window is refused because of
	// it: it waits anyway.
	next := recordKey{op.TopicID(last.TopicID), 0, op.Sequence(got + 1)}
	small, large := k.records[next], k.records[next]
	large.Value = make([]byte, 1000)
	k.records[next] = large
	for _, m := range []wire.Credit{
		{Mode: wire.CreditSet, CreditCount: 1, CreditBytes: 100},
		{Mode: wire.CreditSet, CreditCount: math.MaxUint16, CreditBytes: math.MaxUint32},
		{Mode: wire.CreditAdd, CreditCount: math.MaxUint16, CreditBytes: math.MaxUint16},
	} {
		m.SubscriptionID, m.MembershipEpoch = 1, k.c.subs[1].membership
		if f := ask(m.Append(nil)); len(f) != 1 || f[0].Op != wire.OpOK {
			t.Fatalf("CREDIT %+v: %+v", m, f)
		}
	}
	k.records[next] = small
	ask(k.c.pullFrame(1, command{values: map[string]string{"max": "60000", "wait": "1000"}}))
	ask(ackOf(&last, 0))
	pull()
	if got != wire.MaxUnsettled+1 {
		t.Fatalf("%d after one was settled", got)
	}
	if err := check(k.world); err != nil {
		t.Fatal(err)
	}
}

// Goal: one PULL sends at most 32 MiB of MSG. A connection with much unwritten
// output is sent no more until that is written.
func TestPullBytes(t *testing.T) {
	k := newConsumer(t, 5<<20, 10)
	pull := k.c.pullFrame(1, command{values: map[string]string{"bytes": "4000000000"}})
	k.send(k.p, pull)
	k.endTurn()
	if n := len(k.p.take()); n != 7 { // 6 MSG and an OK
		t.Fatalf("%d frames", n)
	}
	k.event(net.Event{Kind: net.EventProgress, Conn: 1, Queued: 31 << 20})
	k.send(k.p, pull)
	k.pass(clock.Second)
	if n := len(k.p.take()); n != 0 {
		t.Fatalf("%d frames while 31 MiB are not written", n)
	}
	k.event(net.Event{Kind: net.EventProgress, Conn: 1, Queued: 100})
	k.endTurn()
	if n := len(k.p.take()); n != 5 {
		t.Fatalf("%d frames", n)
	}
}

// Goal: while the unwritten output of all connections is at its limit, small
// messages are sent a few at a time, and large ones wait.
func TestOutputTogether(t *testing.T) {
	for _, c := range []struct{ size, during, after int }{{30_000, 2 + 1, 0}, {100_000, 0, 5 + 1}} {
		k := newConsumer(t, c.size, 5)
		for id := net.ConnID(2); id < 6; id++ {
			k.connected(t, id)
			other := k.s.conns.byID[id]
			other.SendMessage(other.Reserve(0)) // its output is messages
			k.event(net.Event{Kind: net.EventProgress, Conn: id, Queued: conn.PullBytesMax})
			k.event(net.Event{Kind: net.EventProgress, Conn: id, Queued: 1})
		}
		k.send(k.p, k.c.pullFrame(1, command{values: map[string]string{"bytes": "1000000", "wait": "5000"}}))
		k.pass(clock.Second)
		during := len(k.p.take())
		k.drop(k.conns[2])
		k.pass(retryPause)
		bounds(t, k.world)
		if after := len(k.p.take()); during != c.during || after != c.after {
			t.Fatalf("%d frames and then %d, want %+v", during, after, c)
		}
	}
}

// Goal: dead letters under way are bounded in bytes, whether they were rejected
// or their attempts are used up. All are written in the end.
func TestDeadLetterBytes(t *testing.T) {
	const deadLetterBytesMax = 8 << 20
	const size, count = deadLetterBytesMax / 4, 6
	for reason := range 2 {
		k := newConsumerWith(t, op.Settings{DeliveryMaxAttempts: 1}, size, count)
		k.send(k.p, k.pull)
		k.endTurn()
		k.check = func(w *world) {
			bytes := 0
			for _, q := range w.queue {
				bytes += len(q.bytes)
			}
			if bytes > deadLetterBytesMax+size {
				t.Fatalf("reason %d: %d bytes are under way", reason, bytes)
			}
		}
		for _, f := range k.p.take()[:count] {
			var m wire.Msg
			must(m.Decode(f.Payload))
			k.send(k.p, (&wire.Nack{
				SubscriptionID: 1, TopicID: m.TopicID, Seq: m.Sequence, DeliveryID: m.DeliveryID,
				OwnershipEpoch: m.OwnershipEpoch, Reason: wire.NackReason(reason),
			}).Append(nil))
		}
		k.endTurn()
		if n := k.m.View().LastSeq(2, 0); n != count || len(k.p.take()) != count || k.s.deadLetters.bytes != 0 {
			t.Fatalf("reason %d: %d dead letters, %d bytes are still counted", reason, n, k.s.deadLetters.bytes)
		}
	}
}

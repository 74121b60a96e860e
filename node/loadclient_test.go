package node

import (
	"encoding/binary"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// loadTick is short, so that no client falls silent while a large state is
// built.
const loadTick = 10 * clock.Microsecond

// newLoadHarness returns a node with limits that allow a large state. Its disk
// keeps nothing, so all records stay in memory.
func newLoadHarness(t testing.TB, changes ...func(*Config)) *harness {
	return newNullHarness(t, loadTick, func(c *Config) {
		c.Session = session.Config{MaxConnections: 100_000, GroupsMaxBytes: 8 << 30, MaxPartitions: 1 << 20}
		c.Store.TailBytesMax, c.Store.JournalCapBytes = 8<<30, 8<<30
		for _, change := range changes {
			change(c)
		}
	})
}

// loadClient is a remote for tests with many clients or messages. It counts
// frames instead of keeping them, confirms each revoke, and returns the credit
// that it takes.
type loadClient struct {
	*remote
	results int // OK and ERR
	errs    int
	last    []byte            // the result of the last OK, or the last ERR
	owned   map[uint16]uint64 // the ownership epoch of each of its partitions
	taken   wire.Credit
	keeps   bool
	kept    []wire.Msg // if keeps is set; without key and value
	got     int        // MSGs since the last PULL
}

func (m *member) connectLoad() *loadClient { return m.connectLoadAs(0) }

func (m *member) connectLoadAs(flags uint16) *loadClient {
	a := &loadClient{remote: m.open(), owned: map[uint16]uint64{}}
	a.onFrame = a.count
	a.call((&wire.Connect{ProtocolVersion: wire.Version, ClientFlags: flags}).Append(nil))
	return a
}

// call sends a request and waits for its answer.
func (a *loadClient) call(b []byte) { a.callAll(b, 1) }

// callAll sends n requests and waits for their answers. None may be refused.
func (a *loadClient) callAll(b []byte, n int) {
	a.t.Helper()
	want, errs := a.results+n, a.errs
	a.send(b)
	a.m.until("the answers", func() bool { return a.results >= want || a.errs > errs })
	if a.errs > errs {
		a.t.Fatalf("a request is refused: %s", a.last)
	}
}

func (a *loadClient) count(f wire.Frame) {
	switch f.Op {
	case wire.OpOK:
		var m wire.OK
		a.check(m.Decode(f.Payload))
		a.results, a.last = a.results+1, append(a.last[:0], m.Result...)
	case wire.OpErr:
		a.results, a.errs, a.last = a.results+1, a.errs+1, append(a.last[:0], f.Payload...)
	case wire.OpNotice:
		a.onNotice(f.Payload)
	case wire.OpMsg:
		var m wire.Msg
		a.check(m.Decode(f.Payload))
		a.got++
		a.taken.CreditCount++
		a.taken.CreditBytes += uint32(m.CreditSize())
		if m.Key, m.Value, m.Headers = nil, nil, nil; a.keeps {
			a.kept = append(a.kept, m)
		}
	}
}

func (a *loadClient) onNotice(payload []byte) {
	m := &a.notice
	a.check(m.Decode(payload))
	if m.Kind == wire.NoticeAssign {
		a.owned[m.Partition] = m.OwnershipEpoch
		return
	}
	delete(a.owned, m.Partition)
	ack := wire.ControlAck{
		NoticeID: m.NoticeID, NoticeKind: m.Kind, GroupID: m.GroupID, MembershipEpoch: m.MembershipEpoch,
		AssignmentEpoch: m.AssignmentEpoch, OwnershipEpoch: m.OwnershipEpoch,
	}
	a.results-- // nobody waits for the answer
	a.send(ack.Append(nil))
}

// declare makes a topic.
func (a *loadClient) declare(name string, partitions uint16) uint16 {
	a.t.Helper()
	a.call((&wire.Declare{Topic: []byte(name), PartitionCount: partitions}).Append(nil))
	var d wire.DeclareResult
	a.check(d.Decode(a.last))
	return d.TopicID
}

// publish publishes messages to each of a topic's partitions.
func (a *loadClient) publish(topic, partitions uint16, messages int) {
	a.t.Helper()
	const batch = 500
	for p := range partitions {
		for left := messages; left > 0; left -= batch {
			var b []byte
			n := min(left, batch)
			for range n {
				b = (&wire.Pub{TopicID: topic, Partition: p, Value: []byte("sixteen bytes...")}).Append(b)
			}
			a.callAll(b, n)
		}
	}
}

func (a *loadClient) join(topic uint16, group string) {
	a.t.Helper()
	m := wire.Sub{Group: []byte(group), TopicID: topic, Partition: wire.PartitionAny, CreditCount: 65535, CreditBytes: 1 << 31}
	a.call(m.Append(nil))
	a.check(a.sub.Decode(a.last))
}

func (a *loadClient) owns(partitions int) {
	a.t.Helper()
	a.m.until("the partitions", func() bool { return len(a.owned) == partitions })
}

// leave ends the membership, which takes a while.
func (a *loadClient) leave() {
	a.call((&wire.Heartbeat{SubscriptionID: a.sub.SubscriptionID, MemberID: a.sub.MemberID, State: wire.HeartbeatLeave}).Append(nil))
	clear(a.owned)
}

// pull gives back the credit that was taken, and sends a PULL.
func (a *loadClient) pull(n, waitMs uint16, minBytes uint32) {
	a.send(a.appendCreditAndPull(nil, n, waitMs, minBytes))
}

func (a *loadClient) appendCreditAndPull(b []byte, n, waitMs uint16, minBytes uint32) []byte {
	back := a.taken
	back.SubscriptionID, back.MembershipEpoch, back.Mode = a.sub.SubscriptionID, a.notice.MembershipEpoch, wire.CreditAdd
	a.taken, a.got = wire.Credit{}, 0
	a.epochs = a.epochs[:0]
	for p := uint16(0); len(a.epochs) < 8*len(a.owned); p++ {
		if e, ok := a.owned[p]; ok {
			a.epochs = binary.BigEndian.AppendUint64(a.epochs, e)
		}
	}
	return a.appendPull(back.Append(b), n, waitMs, minBytes)
}

// consume takes messages and settles none.
func (a *loadClient) consume(n int) {
	a.t.Helper()
	for n > 0 {
		want := a.results + 2
		a.pull(uint16(min(n, 1000)), 1000, 1)
		a.m.until("a PULL's answer", func() bool { return a.results >= want })
		if a.got == 0 {
			a.t.Fatalf("%d messages do not come: %s", n, a.last)
		}
		n -= a.got
	}
}

// pulls sends a PULL, and returns a function that reports whether it is
// answered.
func (a *loadClient) pulls(n uint16, minBytes uint32) func() bool {
	want := a.results + 2
	a.pull(n, 1000, minBytes)
	return func() bool { return a.results >= want }
}

// reject gives some of the kept messages back as failed.
func (a *loadClient) reject(n int) {
	var b []byte
	for _, m := range a.kept[:n] {
		b = nackOf(&m, wire.NackRetry).Append(b)
	}
	if a.kept = a.kept[n:]; n > 0 {
		a.send(b)
	}
}

// ackKept acknowledges the kept messages. It encodes the requests into buf, and
// returns that for the next call.
func (a *loadClient) ackKept(buf []byte) []byte {
	a.t.Helper()
	buf = buf[:0]
	for i := range a.kept {
		buf = ackOf(&a.kept[i]).Append(buf)
	}
	a.callAll(buf, len(a.kept))
	a.kept = a.kept[:0]
	return buf
}
